//! The two sides of a comparison, and the result of one side for one row.

use std::{borrow::Cow, sync::Arc};

use embergrid_base::row::{Kind, RowRef, Scalar, Schema, with_scores};
use embergrid_types::{Error, KeyRef, Result};
use smallvec::SmallVec;

use crate::{
    binding::{Compiled, Decider, Score},
    partition::{Cause, Decided, MapView},
    store::{Parts, Record},
};

/// The most score columns whose distributions are kept. A classifier may have thousands.
const MAX_SCORES: usize = 16;
/// The scale of sums.
pub(super) const MILLIONTHS: f64 = 1e6;
/// Stands for the rule of a served decision whose binding has no rule column.
const NOT_STORED: &str = "(not stored)";

/// A stored row to compare both sides on.
#[derive(Clone, Debug)]
pub struct Case {
    /// The row.
    pub record: Record,
    /// Whether it is of the positive class, if that is known.
    pub label: Option<bool>,
}

/// One revision of a binding, compiled with its map.
#[derive(Clone, Debug)]
pub struct Contender {
    /// Its model; none for rules alone.
    pub binding: Option<Arc<Compiled>>,
    /// The bindings that read its scores, directly or through others, in topological order.
    pub(super) later: Vec<Arc<Compiled>>,
    /// Its number; none if it is not in the catalog.
    pub(super) revision: Option<u32>,
    /// Its own rules, and those of other bindings that rest on its scores.
    pub(super) deciders: Vec<Arc<Decider>>,
    pub(super) view: Arc<MapView>,
}

impl Contender {
    /// The binding of this name in a view.
    pub(super) fn new(view: &Arc<MapView>, name: &str) -> Self {
        let binding = view.binding_named(name).cloned();
        let outputs = binding.as_ref().map_or(&[][..], |binding| &binding.outputs);
        let is_own = |decider: &&Arc<Decider>| *decider.name == *name;
        let is_affected = |decider: &&Arc<Decider>| {
            is_own(decider) || outputs.iter().any(|output| decider.scores.contains(&output.column))
        };
        let deciders = view.deciders.iter().filter(is_affected).cloned().collect();
        let of_rules = view.deciders.iter().find(is_own).map(|decider| decider.revision);
        let revision = of_rules.or(binding.as_ref().map(|binding| binding.revision));
        let later = binding.iter().flat_map(|binding| binding.later_among(&view.bindings)).cloned().collect();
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
    /// The baseline; none for the values that were served, which the rows have.
    pub baseline: Option<Contender>,
    /// The candidate.
    pub candidate: Contender,
    /// The binding's name.
    pub(super) name: String,
    /// Whether the rows are live writes, and not stored rows.
    pub(super) is_live: bool,
    /// The numeric column that is summed for each pair of outcomes.
    pub(super) sum: Option<usize>,
}

impl Pairing {
    /// The stable revision and the candidate of a map; none without a candidate.
    pub fn live(map: &Arc<MapView>) -> Option<Pairing> {
        let candidate = map.candidate.as_ref()?;
        Some(Pairing {
            schema: map.map.schema()?.clone(),
            baseline: Some(Contender::new(map, &candidate.name)),
            candidate: Contender::new(&candidate.view, &candidate.name),
            name: candidate.name.to_string(),
            is_live: true,
            sum: None,
        })
    }

    /// The bindings whose scores a side reads and does not compute, directly or through others, in
    /// topological order.
    pub fn earlier(&self) -> Vec<&Arc<Compiled>> {
        let tested = || self.baseline.iter().chain([&self.candidate]).flat_map(|side| side.models());
        let mut earlier: Vec<&Arc<Compiled>> = Vec::new();
        for binding in self.candidate.view.bindings.iter().rev() {
            if tested().all(|it| it.name != binding.name)
                && tested().chain(earlier.iter().copied()).any(|later| later.score_from(binding).is_some())
            {
                earlier.insert(0, binding);
            }
        }
        earlier
    }

    /// Whether an [earlier](Self::earlier) binding has to score a case first: its score is pending, as that
    /// of an `async` binding is at every write, or an outdated vector.
    pub fn awaits(&self, case: &Case, earlier: &Compiled) -> bool {
        let view = &self.candidate.view;
        view.unscored(&case.record).any(|it| it.binding.id == earlier.id && it.cause == Cause::Pending)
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
        let values: SmallVec<[_; 2]> =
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
        let key = KeyRef::from_packed(case.record.key())?;
        let scored = RowRef::trusted(&self.schema, &row)?;
        let decided = Decided::all(side.deciders.iter(), key, scored, None);
        Ok(Evaluated { row: row.into(), decided })
    }

    /// The scores and decisions that a row has.
    ///
    /// # Errors
    /// `invalid` if a score is not finite, as after a refusal.
    pub fn served<'a>(&self, case: &'a Case) -> Result<Evaluated<'a>> {
        let row = case.record.value();
        self.check_finite(row, self.candidate.binding.iter())
            .map(|()| Evaluated { row: row.into(), decided: SmallVec::new() })
    }

    fn check_finite<'a>(&self, row: &[u8], models: impl Iterator<Item = &'a Arc<Compiled>>) -> Result<()> {
        let row = RowRef::trusted(&self.schema, row)?;
        let outputs = models.flat_map(|binding| &binding.outputs);
        let mut columns = outputs.filter(|output| output.kind != Kind::Str).map(|output| output.column);
        let Some(at) = columns.find(|at| row.is_null(*at) || !row.value(*at).is_finite()) else {
            return Ok(());
        };
        Err(Error::invalid(match row.value(at) {
            Scalar::Vector(_) => format!("the score `{}` has NaN or an infinity", self.column_name(at)),
            value => format!("the score `{}` is {value}", self.column_name(at)),
        }))
    }

    /// The value of the summed column in a row, in millionths; 0 if it has no finite one. Integers add up in
    /// any order.
    pub(super) fn summand(&self, case: &Case) -> i128 {
        let value =
            self.sum.and_then(|at| Some(RowRef::trusted(&self.schema, case.record.value()).ok()?.value(at)));
        match value {
            Some(Scalar::I32(number)) => i128::from(number) * MILLIONTHS as i128,
            Some(Scalar::I64(number)) => i128::from(number) * MILLIONTHS as i128,
            Some(Scalar::F32(number)) if number.is_finite() => {
                (f64::from(number) * MILLIONTHS).round() as i128
            }
            Some(Scalar::F64(number)) if number.is_finite() => (number * MILLIONTHS).round() as i128,
            _ => 0,
        }
    }

    /// The erasures that the map has had.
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

/// A packed row with the scores of one side, and its decisions.
#[derive(Debug)]
pub struct Evaluated<'a> {
    row: Cow<'a, [u8]>,
    /// Empty for a served row, which has them in its columns.
    pub(super) decided: SmallVec<[Decided; 1]>,
}

impl Evaluated<'_> {
    pub(super) fn outcomes(&self) -> impl Iterator<Item = &str> {
        self.decided.iter().map(|made| made.decider.decisions[made.index].outcome.as_str())
    }

    pub(super) fn score(&self, schema: &Schema, column: usize) -> Option<f64> {
        RowRef::trusted(schema, &self.row).ok()?.f64(column)
    }

    /// The outcome and the rule in the columns of `decider`; none for a served row without a decision.
    pub(super) fn decision<'a>(
        &'a self,
        schema: &'a Schema,
        decider: &Decider,
    ) -> Option<(&'a str, &'a str)> {
        if let Some(made) = self.decided.iter().find(|made| made.decider.column == decider.column) {
            let decision = &made.decider.decisions[made.index];
            return Some((&decision.outcome, &decision.rule));
        }
        let row = RowRef::trusted(schema, &self.row).ok()?;
        let rule = decider.rule_column.and_then(|column| row.value(column).as_str());
        Some((row.value(decider.column).as_str()?, rule.unwrap_or(NOT_STORED)))
    }
}
