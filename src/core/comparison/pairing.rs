//! The two sides of a comparison, and the result of one side for one row.
//!
//! A *binding* scores and decides the rows of a map with a model and rules. A [`Contender`] is one revision
//! of a binding, with everything that depends on its scores. A [`Pairing`] has one as its candidate, and as
//! its baseline either another one or the results that are stored in the rows. For each row, a [`Case`], the
//! runtime runs the models of a side, and [`Pairing::evaluate`] then applies its rules.
//!
//! Models can be chained: a *later* binding reads the score of an *earlier* one. The later bindings are run
//! as part of each side. The earlier ones are the same for both sides, and are run only if a row lacks their
//! scores.

use std::{borrow::Cow, sync::Arc};

use embergrid_base::row::{Kind, RowRef, Scalar, Schema, with_scores};
use embergrid_definitions::expr::Value;
use embergrid_types::{Error, KeyRef, Result};
use smallvec::SmallVec;

use crate::{
    binding::{Compiled, Decider, JudgedPair, RowLosses, Score},
    partition::{Cause, Decided, MapView},
    store::{Parts, Record},
};

/// The most score columns whose distributions are kept. A classifier may have thousands.
const MAX_SCORES: usize = 16;
/// Sums are kept as integers in millionths, so that they do not depend on the order of their terms.
pub(super) const MILLIONTHS: f64 = 1e6;
/// The name that stands for the rule of a served decision whose binding has no rule column.
const NOT_STORED: &str = "(not stored)";

/// A stored row to compare both sides on.
#[derive(Clone, Debug)]
pub struct Case {
    /// The row.
    pub record: Record,
    /// The row's label, if it is known. It is neither null, NaN nor infinite.
    pub label: Option<Value<'static>>,
    /// Whether the row is here only because its label has arrived. The write that it was served by has been
    /// compared already, so it counts in nothing but the quality.
    pub is_late_label: bool,
}

/// One side of a comparison: a revision of a binding, compiled with its map.
#[derive(Clone, Debug)]
pub struct Contender {
    /// The compiled model, or `None` if the binding has only rules.
    pub binding: Option<Arc<Compiled>>,
    /// The bindings that read its scores, directly or through others, in topological order.
    pub(super) later: Vec<Arc<Compiled>>,
    /// The number of the revision, or `None` if it is not in the catalog.
    pub(super) revision: Option<u32>,
    /// Its own rules, and those of other bindings that rest on its scores.
    pub(super) deciders: Vec<Arc<Decider>>,
    /// The map with all its bindings, as it is under this revision.
    pub(super) view: Arc<MapView>,
}

impl Contender {
    /// The side for the binding of this name in `view`, a map compiled with all its bindings.
    pub(super) fn new(view: &Arc<MapView>, name: &str) -> Self {
        let binding = view.binding_named(name).cloned();
        let later = match &binding {
            Some(binding) => binding.later_among(&view.bindings).into_iter().cloned().collect(),
            None => Vec::new(),
        };

        let is_own = |decider: &&Arc<Decider>| *decider.name == *name;
        let is_affected = |decider: &&Arc<Decider>| {
            is_own(decider) || binding.as_ref().is_some_and(|binding| decider.reads_scores_of(binding))
        };
        let deciders = view.deciders.iter().filter(is_affected).cloned().collect();

        // A binding has rules, a model or both, and each of them knows the revision.
        let revision = match view.deciders.iter().find(is_own) {
            Some(decider) => Some(decider.revision),
            None => binding.as_ref().map(|binding| binding.revision),
        };
        Contender { binding, later, revision, deciders, view: view.clone() }
    }

    /// Its model and the later ones, in the order in which they run. A candidate is judged by all the scores
    /// that it changes.
    pub fn models(&self) -> impl Iterator<Item = &Arc<Compiled>> {
        self.binding.iter().chain(&self.later)
    }

    /// Its model, as `name@version`.
    pub(super) fn model(&self) -> Option<String> {
        self.binding.as_ref().map(|binding| format!("{}@{}", binding.model.name, binding.model.version))
    }

    /// The numeric score columns of its [models](Self::models).
    pub(super) fn scores(&self) -> impl Iterator<Item = usize> {
        let outputs = self.models().flat_map(|binding| &binding.outputs);
        outputs
            .filter(|output| !matches!(output.kind, Kind::Str | Kind::Vector(_)))
            .map(|output| output.column)
    }
}

/// A baseline and a candidate that fill the same columns.
#[derive(Debug)]
pub struct Pairing {
    /// The schema that reads the rows.
    pub schema: Arc<Schema>,
    /// The baseline, or `None` to compare with what was *served*: the scores and decisions that are stored in
    /// the rows.
    pub baseline: Option<Contender>,
    /// The candidate.
    pub candidate: Contender,
    /// The binding's name.
    pub(super) name: String,
    /// Whether the rows are live writes, and not stored rows.
    pub(super) is_live: bool,
    /// The numeric column that is summed for each pair of outcomes.
    pub(super) sum: Option<usize>,
    /// The scores that are judged as numbers or classes, if there is such a label.
    pub(super) judged: Option<JudgedPair>,
}

impl Pairing {
    /// Pairs the candidate of a map with its stable revision, for live writes. Returns `None` if the map has
    /// no candidate.
    pub fn live(map: &Arc<MapView>) -> Option<Pairing> {
        let candidate = map.candidate.as_ref()?;
        Some(Pairing {
            schema: map.map.schema()?.clone(),
            baseline: Some(Contender::new(map, &candidate.name)),
            candidate: Contender::new(&candidate.view, &candidate.name),
            name: candidate.name.to_string(),
            is_live: true,
            sum: None,
            judged: candidate.label.as_ref().map(|label| label.judged.clone()),
        })
    }

    /// The bindings whose scores a side reads and does not compute, directly or through others, in
    /// topological order.
    pub fn earlier(&self) -> Vec<&Arc<Compiled>> {
        let tested = || self.baseline.iter().chain([&self.candidate]).flat_map(|side| side.models());

        // Walking from the later bindings to the earlier ones follows a chain of any length in one pass.
        let mut earlier: Vec<&Arc<Compiled>> = Vec::new();
        for binding in self.candidate.view.bindings.iter().rev() {
            if tested().any(|model| model.name == binding.name) {
                continue;
            }
            let is_read =
                tested().chain(earlier.iter().copied()).any(|later| later.score_from(binding).is_some());
            if is_read {
                earlier.insert(0, binding);
            }
        }
        earlier
    }

    /// Whether an [earlier](Self::earlier) binding has to score a case before the sides can.
    ///
    /// That is so if its score is pending, as that of an `async` binding is at every write, or if it is a
    /// vector that an outdated model version has computed.
    pub fn awaits(&self, case: &Case, earlier: &Compiled) -> bool {
        let view = &self.candidate.view;
        let is_pending = view
            .unscored(&case.record)
            .any(|unscored| unscored.binding.id == earlier.id && unscored.cause == Cause::Pending);
        is_pending
            || earlier.outputs.iter().any(|output| view.has_outdated_vector(&case.record, output.column))
    }

    /// Adds the scores of an earlier binding to a case. A row that cannot hold them stays as it is.
    pub fn complete(&self, case: &mut Case, scores: &[Score]) {
        if let Ok(value) = self.with_scores(case, scores).map(Cow::into_owned) {
            let completed = Record::new(&Parts { value: &value, ..case.record.parts() });
            case.record = completed;
        }
    }

    /// The packed row of a case, with these scores in place of the stored ones.
    ///
    /// # Errors
    /// `invalid` if the row cannot hold them.
    pub fn with_scores<'a>(&self, case: &'a Case, scores: &[Score]) -> Result<Cow<'a, [u8]>> {
        if scores.is_empty() {
            return Ok(case.record.value().into());
        }
        let values: SmallVec<_, 2> =
            scores.iter().map(|score| (score.column, score.value.scalar())).collect();
        Ok(with_scores(&self.schema, case.record.value(), &values)?.into())
    }

    /// Decides a row under one side, with the scores that its models have given.
    ///
    /// # Errors
    /// `invalid` if a score is not finite, or the row cannot hold it.
    pub fn evaluate(&self, side: &Contender, case: &Case, scores: &[Score]) -> Result<Evaluated<'static>> {
        let row = self.with_scores(case, scores)?.into_owned();
        self.check_finite(&row, side.models())?;
        let row = side.view.with_computed_from_scores(case.record.key(), &row, drop).unwrap_or(row);

        let key = KeyRef::from_packed(case.record.key())?;
        let scored = RowRef::trusted(&self.schema, &row)?;
        let decided = Decided::all(side.deciders.iter(), key, scored, None);
        Ok(Evaluated { row: row.into(), decided })
    }

    /// The scores and decisions that are stored in a row, as the result of the baseline.
    ///
    /// # Errors
    /// `invalid` if a score is not finite, or is null because the model has rejected the row.
    pub fn served<'a>(&self, case: &'a Case) -> Result<Evaluated<'a>> {
        let row = case.record.value();
        self.check_finite(row, self.candidate.binding.iter())?;
        Ok(Evaluated { row: row.into(), decided: SmallVec::new() })
    }

    /// Fails if a score of these models is null, NaN or infinite in a packed row. Such a row counts as a
    /// failure of its side.
    fn check_finite<'a>(&self, row: &[u8], models: impl Iterator<Item = &'a Arc<Compiled>>) -> Result<()> {
        let row = RowRef::trusted(&self.schema, row)?;
        let outputs = models.flat_map(|binding| &binding.outputs);
        let mut columns = outputs.filter(|output| output.kind != Kind::Str).map(|output| output.column);
        let Some(column) = columns.find(|column| row.is_null(*column) || !row.value(*column).is_finite())
        else {
            return Ok(());
        };

        Err(Error::invalid(match row.value(column) {
            Scalar::Vector(_) => format!("the score `{}` has NaN or an infinity", self.column_name(column)),
            value => format!("the score `{}` is {value}", self.column_name(column)),
        }))
    }

    /// The losses of both sides on a row, if it has a label that is a number or a class.
    pub(super) fn losses(
        &self,
        case: &Case,
        [baseline, candidate]: [&Evaluated<'_>; 2],
    ) -> Option<RowLosses> {
        let judged = self.judged.as_ref()?;
        let label = case.label.as_ref()?;
        let baseline = RowRef::trusted(&self.schema, &baseline.row).ok()?;
        let candidate = RowRef::trusted(&self.schema, &candidate.row).ok()?;
        judged.losses([baseline, candidate], label.scalar())
    }

    /// The value of the summed column in a row, in [millionths](MILLIONTHS). It is 0 if there is no such
    /// column, or its value is null or not finite.
    pub(super) fn summand(&self, case: &Case) -> i128 {
        let Some(column) = self.sum else { return 0 };
        let Ok(row) = RowRef::trusted(&self.schema, case.record.value()) else { return 0 };
        match row.value(column) {
            Scalar::I32(number) => i128::from(number) * MILLIONTHS as i128,
            Scalar::I64(number) => i128::from(number) * MILLIONTHS as i128,
            Scalar::F32(number) if number.is_finite() => (f64::from(number) * MILLIONTHS).round() as i128,
            Scalar::F64(number) if number.is_finite() => (number * MILLIONTHS).round() as i128,
            _ => 0,
        }
    }

    /// The number of erasures (removals of all data of an entity) that the map has had. Example rows from
    /// before the latest one must not be shown.
    pub(super) fn erasures(&self) -> u32 {
        self.candidate.view.map.erasures
    }

    /// The score columns whose distributions are kept.
    pub(super) fn scores(&self) -> impl Iterator<Item = usize> {
        self.candidate.scores().take(MAX_SCORES)
    }

    pub(super) fn column_name(&self, column: usize) -> &str {
        &self.schema.columns()[column].name
    }
}

/// The result of one side for one row.
#[derive(Debug)]
pub struct Evaluated<'a> {
    /// The packed row, with the side's scores in it.
    row: Cow<'a, [u8]>,
    /// The side's decisions. This is empty for a [served](Pairing::served) row, which has them in its
    /// columns.
    pub(super) decided: SmallVec<Decided, 1>,
}

impl Evaluated<'_> {
    /// The outcomes of the decisions that were made for the comparison.
    pub(super) fn outcomes(&self) -> impl Iterator<Item = &str> {
        self.decided.iter().map(|decided| decided.decider.decisions[decided.index].outcome.as_str())
    }

    pub(super) fn score(&self, schema: &Schema, column: usize) -> Option<f64> {
        RowRef::trusted(schema, &self.row).ok()?.f64(column)
    }

    /// The outcome and the rule that this side has for the columns of `decider`. Returns `None` for a served
    /// row without a decision.
    pub(super) fn decision<'a>(
        &'a self,
        schema: &'a Schema,
        decider: &Decider,
    ) -> Option<(&'a str, &'a str)> {
        // The sides have deciders of their own, so they are matched by their column.
        if let Some(decided) = self.decided.iter().find(|decided| decided.decider.column == decider.column) {
            let decision = &decided.decider.decisions[decided.index];
            return Some((&decision.outcome, &decision.rule));
        }

        let row = RowRef::trusted(schema, &self.row).ok()?;
        let outcome = row.value(decider.column).as_str()?;
        let rule = decider.rule_column.and_then(|column| row.value(column).as_str());
        Some((outcome, rule.unwrap_or(NOT_STORED)))
    }
}
