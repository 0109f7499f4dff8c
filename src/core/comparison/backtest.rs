//! A compiled backtest: its sides, the stored rows that it takes, and their labels.

use std::sync::Arc;

use embergrid_api::{
    admin,
    report::comparison::{Baseline, Comparison},
    resource::{Json, rollout::CandidateSource},
};
use embergrid_base::row::{Kind, RowRef, Schema};
use embergrid_catalog::{Binding, Catalog, Map};
use embergrid_definitions::expr::{Predicate, Source, StepBudget};
use embergrid_types::{Error, KeyRef, Result, Timestamp, shown_name};

use super::{Case, Contender, Evaluated, Pairing, Point, Sample, Summary, quality, summary::Exclusion};
use crate::{
    binding::preview,
    filter::{RowFilter, read_scanned},
    partition::MapView,
    store::Record,
};

const DEFAULT_THRESHOLD: f64 = 0.5;

/// A backtest, compiled for one version of the catalog.
#[derive(Debug)]
pub struct Backtest {
    /// Its sides.
    pub pairing: Pairing,
    /// The stable revision, which owns the stored scores.
    stable: Contender,
    /// The binding's candidate, if it [matches](matches_canary) the revision under test.
    canary: Option<Contender>,
    filter: RowFilter,
    label: Option<Label>,
    /// The column of the rows' time, and the time before which they may be training data.
    trained: Option<(usize, Timestamp)>,
    warnings: Vec<String>,
}

/// The ground truth, and the score that it judges.
#[derive(Debug)]
struct Label {
    is_positive: Predicate,
    score: Option<usize>,
    threshold: f64,
}

impl Backtest {
    /// Compiles a backtest, with this value for `now()`.
    ///
    /// # Errors
    /// `not_found` for an unknown binding or model; `invalid` for options that do not fit each other or the
    /// map.
    pub fn compile(catalog: &Catalog, options: &admin::Backtest, now: Timestamp) -> Result<Backtest> {
        let name = options.binding.as_str();
        let map = catalog.map(&catalog.binding(name)?.spec.map)?;
        let view = Arc::new(MapView::compile(catalog, map)?);
        let stable = Contender::new(&view, name);
        let (candidate, is_canary) = candidate(catalog, &view, name, options)?;
        let schema = map.schema().ok_or_else(|| Error::internal("a plain map has a binding"))?;
        let sum = options.sum.as_deref().map(|name| summed_column(schema, &candidate, name)).transpose();
        let pairing = Pairing {
            schema: schema.clone(),
            sum: sum.map_err(|error| error.within("sum"))?,
            baseline: (options.baseline == Baseline::Stable).then(|| stable.clone()),
            candidate,
            name: name.to_owned(),
            is_live: false,
        };
        let filter = RowFilter::compile_at(map, options.condition.as_deref(), now)
            .map_err(|error| error.within("where"))?;
        let label = Label::compile(&pairing, map, options, now)?;
        let canary = Pairing::live(&view).filter(|_| is_canary).map(|live| live.candidate);
        let mut backtest =
            Backtest { pairing, stable, canary, filter, label, trained: None, warnings: Vec::new() };
        if backtest.pairing.candidate.revision == backtest.stable.revision {
            backtest.warnings.push("the binding has no candidate: its stable revision was tested".to_owned());
        }
        backtest.exclude_training_rows(catalog, map)?;
        Ok(backtest)
    }

    /// Leaves out the rows that either model may have seen, because they would flatter it.
    fn exclude_training_rows(&mut self, catalog: &Catalog, map: &Map) -> Result<()> {
        let mut latest = None;
        for binding in self.stable.binding.iter().chain(&self.pairing.candidate.binding) {
            let version = catalog.model_version(&binding.model.name, binding.model.version)?;
            let end = version.training.end()?;
            latest = latest.max(end);
            if end.is_none() {
                let model = format!("{}@{}", version.name, version.version);
                self.warnings
                    .push(format!("{model} has no `trained_until`: the rows may include its training data"));
            }
        }
        self.warnings.dedup();
        self.trained = map.time_column().zip(latest);
        if let (None, Some(until)) = (self.trained, latest) {
            self.warnings.push(format!(
                "the map has neither an event time nor exactly one timestamp column, so `trained_until` was not applied: \
                 select the rows from {until} on with `where`"
            ));
        }
        Ok(())
    }

    /// The map, the revisions and the models that its options have resolved to. All its parts must agree on
    /// them.
    pub fn identity(&self) -> String {
        let sides = [&self.stable, &self.pairing.candidate].map(|side| (side.revision, side.model()));
        Json::of(&(self.filter.map(), sides)).to_string()
    }

    /// The case of a stored row, unless it is left out. `summary` counts every row that satisfies the
    /// condition.
    ///
    /// # Errors
    /// `invalid` if the label or the condition fails on the row; `unavailable` if the row has a later schema.
    pub fn select(&self, record: Record, summary: &mut Summary) -> Result<Option<Case>> {
        let row = read_scanned(&self.pairing.schema, &record)?;
        let steps = StepBudget::for_row();
        if !self.filter.matches(&record, &steps)? {
            return Ok(None);
        }
        summary.traffic.rows += 1;
        if let Some(cause) = self.exclusion(&record, row) {
            *summary.excluded.entry(cause).or_default() += 1;
            return Ok(None);
        }
        let key = KeyRef::from_packed(record.key())?;
        let label = self
            .label
            .as_ref()
            .map_or(Ok(None), |label| label.is_positive.test(&Source::row(row, key, &steps)));
        let label = label.map_err(|error| error.within(format_args!("the label of row {key}")))?;
        Ok(Some(Case { label, record }))
    }

    fn exclusion(&self, record: &Record, row: RowRef<'_>) -> Option<Exclusion> {
        if self.trained.is_some_and(|(time, until)| row.i64(time).is_none_or(|at| at < until.0)) {
            Some(Exclusion::Trained)
        } else if self.stable.view.is_pending(record) {
            Some(Exclusion::Pending)
        } else if self.pairing.baseline.is_some() {
            None
        } else if !self.was_served(record, row) {
            Some(Exclusion::Unserved)
        } else if self.stable.deciders.iter().any(|decider| row.is_stale(decider.column)) {
            Some(Exclusion::Stale)
        } else if self.was_late(record, row) {
            Some(Exclusion::Late)
        } else {
            self.was_served_by_candidate(record, row).then_some(Exclusion::Canary)
        }
    }

    /// A binding without a model leaves its revision only in the rule column, if it has one.
    fn was_served_by_candidate(&self, record: &Record, row: RowRef<'_>) -> bool {
        let Some(candidate) = &self.canary else { return false };
        match &candidate.binding {
            Some(binding) => record
                .lineage()
                .any(|from| from.binding == binding.id && Some(from.revision) == candidate.revision),
            None => candidate.deciders.iter().any(|decider| {
                let stored = decider.rule_column.and_then(|column| row.value(column).as_str());
                decider.decisions.iter().any(|decision| stored == Some(decision.rule.as_str()))
            }),
        }
    }

    /// Whether the rules have fallen back for a score that has come since.
    fn was_late(&self, record: &Record, row: RowRef<'_>) -> bool {
        let unread = || {
            record
                .lineage()
                .filter(|from| !from.is_decisive && !from.is_refused())
                .filter_map(|from| self.stable.view.owner(from.binding))
        };
        self.stable.deciders.iter().any(|decider| {
            decider.has_fallen_back(row) && unread().any(|binding| decider.reads_scores_of(binding))
        })
    }

    fn was_served(&self, record: &Record, row: RowRef<'_>) -> bool {
        match &self.stable.binding {
            Some(binding) => record.lineage().any(|from| binding.has_had(from.binding) && from.job.is_none()),
            None => self.stable.deciders.iter().all(|decider| !row.is_null(decider.column)),
        }
    }

    /// The point of a labelled row that both sides have scored.
    pub fn point(&self, case: &Case, results: &[Result<Evaluated<'_>>; 2]) -> Option<Point> {
        let column = self.label.as_ref()?.score?;
        let score = |side: usize| results[side].as_ref().ok()?.score(&self.pairing.schema, column);
        Some(Point::new(case.record.key(), [score(0)?, score(1)?], case.label?))
    }

    /// The report of all partitions. It sorts the sample twice, and passes over it about 40 times.
    ///
    /// # Errors
    /// `invalid` if no row was left to compare, or the label is null in all of them.
    pub fn report(&self, summary: &Summary, sample: Sample) -> Result<Comparison> {
        let mut report = Comparison { canary: None, ..self.pairing.report(summary) };
        let excluded = std::mem::replace(&mut report.warnings, self.warnings.clone());
        if report.skipped == report.rows {
            let hint = if excluded.is_empty() {
                "the map is empty, or `where` selects no row".to_owned()
            } else {
                excluded.join("; ")
            };
            return Err(Error::invalid("the backtest has no rows").hint(hint));
        }
        report.warnings.extend(excluded);
        if summary.undecided > 0 {
            let rows = summary.undecided;
            report.warnings.push(format!(
                "{rows} row(s) have no served decision to compare: the baseline `stable` decides them"
            ));
        }
        // If a side fails on every row, the report has its error instead of a quality.
        let Some(label) = self.label.as_ref().filter(|_| summary.paired.rows > 0) else { return Ok(report) };
        if summary.paired.labelled == 0 {
            return Err(Error::invalid(format!(
                "the label `{}` is null in every row",
                shown_name(label.is_positive.text())
            ))
            .hint("write the labels first, or select older rows"));
        }
        let score = label.score.map(|column| &self.pairing.schema.columns()[column]);
        let quality = quality::quality(summary, sample, score, label.threshold);
        report.warnings.extend(quality::warnings(&quality));
        Ok(Comparison { quality: Some(quality), ..report })
    }
}

impl Label {
    fn compile(
        pairing: &Pairing,
        map: &Map,
        options: &admin::Backtest,
        now: Timestamp,
    ) -> Result<Option<Label>> {
        let judges_score = options.score.is_some() || options.threshold.is_some();
        if judges_score && (options.label.is_none() || pairing.candidate.scores().next().is_none()) {
            return Err(Error::invalid(
                "`score` and `threshold` need a label, and a binding with a numeric score",
            )
            .hint("add a label such as `is_fraud is true`, or leave them out"));
        }
        let Some(text) = &options.label else { return Ok(None) };
        let is_positive = Predicate::parse(text, &map.scope().with_now(Some(now)))
            .map_err(|error| error.within("label"))?;
        let threshold = options.threshold.unwrap_or(DEFAULT_THRESHOLD);

        Ok(Some(Label { is_positive, score: judged_score(pairing, options.score.as_deref())?, threshold }))
    }
}

fn summed_column(schema: &Schema, candidate: &Contender, name: &str) -> Result<usize> {
    let column = schema.require(name)?;
    match schema.columns()[column].kind {
        _ if candidate.deciders.is_empty() => {
            Err(Error::invalid("the binding has no rules, and so no outcomes to sum by"))
        }
        Kind::I32 | Kind::I64 | Kind::F32 | Kind::F64 => Ok(column),
        kind => Err(Error::invalid(format!("the column `{name}` is {kind}"))
            .hint("name a numeric column, such as an amount")),
    }
}

/// The numeric score column of this name, or else the only one.
fn judged_score(pairing: &Pairing, name: Option<&str>) -> Result<Option<usize>> {
    let names: Vec<&str> = pairing.candidate.scores().map(|column| pairing.column_name(column)).collect();
    let fault = match name {
        Some(name) if !names.contains(&name) => {
            format!("the binding has no numeric score `{}`", shown_name(name))
        }
        None if names.len() > 1 => "the binding has several scores".to_owned(),
        _ => return Ok(name.or(names.first().copied()).and_then(|name| pairing.schema.column(name))),
    };
    Err(Error::invalid(fault)
        .hint(format!("set `score` to that of the positive class: {}", shown_name(&names.join(", ")))))
}

/// The revision that the options name, or else the binding's candidate, or else its stable revision. Also
/// returns whether the rows that the binding's candidate has served have the results under test.
fn candidate(
    catalog: &Catalog,
    view: &Arc<MapView>,
    name: &str,
    options: &admin::Backtest,
) -> Result<(Contender, bool)> {
    let Some(source) = CandidateSource::from_parts(options.model.as_deref(), options.file.clone())? else {
        let candidate = view.candidate.as_ref().filter(|candidate| *candidate.name == *name);
        return Ok((
            Contender::new(candidate.map_or(view, |candidate| &candidate.view), name),
            candidate.is_some(),
        ));
    };
    let previewed = preview(catalog, name, &source)?;
    let is_canary = matches_canary(previewed.binding(name)?, catalog.binding(name)?);
    let view = Arc::new(MapView::compile(&previewed, &view.map)?);
    Ok((Contender { revision: None, ..Contender::new(&view, name) }, is_canary))
}

/// Whether `tested` has what sets the candidate of `stable` apart: its scores, or else its rules.
fn matches_canary(tested: &Binding, stable: &Binding) -> bool {
    let Some(live) = stable.candidate.as_ref().map(|candidate| &candidate.binding) else { return false };
    let scores_alike = |other @ Binding { spec, .. }: &Binding| {
        other.model() == live.model()
            && (&spec.features, &spec.outputs, spec.nan)
                == (&live.spec.features, &live.spec.outputs, live.spec.nan)
    };
    scores_alike(tested) && (!scores_alike(stable) || tested.spec.decision == live.spec.decision)
}
