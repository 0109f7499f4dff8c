//! The first phase of a query, on the primaries: rows in, a partial result out.

use std::{collections::VecDeque, sync::Arc};

use embergrid_base::row::Schema;
use embergrid_catalog::Map;
use embergrid_definitions::expr::{
    Attachment, Expr, ParsedSelect, Scope, Select, SelectContext, Source, Staged, StepBudget, Value,
};
use embergrid_types::{Error, KeyRef, Result};
use serde::{Deserialize, Serialize};

use super::{Arguments, Batch, Context, Predictor, groups::PartialGroups, sorter::Sorter, values::project};
use crate::{
    binding::{Compiled, Scores},
    filter::scanned_source,
    store::Record,
};

/// The steps to read a row, beside those of the expressions.
const READ_STEPS: u64 = 50;

/// A query, compiled for one schema of its map.
#[derive(Clone, Debug)]
pub struct Plan {
    select: Arc<Select>,
    /// None for a plain map.
    schema: Option<Arc<Schema>>,
    /// The source of each of the attachments.
    attachments: Vec<Attacher>,
    /// The features of its predictions that are neither columns nor constants.
    computed_features: Vec<Expr>,
}

#[derive(Clone, Debug)]
enum Attacher {
    ModelVersion(Arc<Compiled>),
    Prediction(Predictor),
}

/// The result of a query for some of the rows. A plan fills one of the parts.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Partial {
    pub(super) rows: Batch,
    pub(super) sorted: Sorter,
    pub(super) groups: PartialGroups,
}

impl Partial {
    /// The number of rows that go to the client as they are.
    pub fn rows(&self) -> u64 {
        self.rows.rows()
    }

    /// An estimate of its memory, in bytes.
    pub fn bytes(&self) -> usize {
        self.rows.bytes() + self.sorted.bytes() + self.groups.bytes()
    }
}

/// A row that satisfies the condition, with its predictions.
#[derive(Debug)]
pub struct Candidate {
    record: Record,
    /// One for each of the plan's [predictors](Plan::predictors).
    predictions: Vec<Value<'static>>,
}

impl Candidate {
    /// Pairs rows with their scores, of which `scores` has a list for each predictor.
    ///
    /// # Errors
    /// That of the first row that a model cannot take, with its key.
    pub fn all(records: &[Record], scores: Vec<Vec<Result<Scores>>>) -> Result<VecDeque<Candidate>> {
        let new = |record: &Record| Candidate { record: record.clone(), predictions: Vec::new() };
        let mut candidates = VecDeque::from_iter(records.iter().map(new));
        for scores in scores {
            for (candidate, scores) in candidates.iter_mut().zip(scores) {
                let key = KeyRef::from_packed(candidate.record.key())?;
                candidate.predictions.push(Predictor::value(&scores.map_err(|error| in_row(key, error))?));
            }
        }
        Ok(candidates)
    }
}

impl Plan {
    /// Compiles a `SELECT` for the present schema of its map.
    ///
    /// # Errors
    /// Those of [`Select::compile`], and `invalid` if a feature does not fit its model.
    pub fn compile(
        parsed: &ParsedSelect,
        context: &Context<'_>,
        Arguments { now, began_under, parameters, predicted }: &Arguments,
    ) -> Result<Staged<Plan, Predictor>> {
        let scope = context.map.map_or(Scope::plain(None), Map::scope).with_now(Some(*now));
        let statement = SelectContext { began_under: *began_under, models: context, predicted };
        let staged = Select::compile(parsed, &scope.with_parameters(parameters), &statement)?;
        let schema = context.map.and_then(Map::schema);
        let select = match staged {
            Staged::Ready(select) => select,
            Staged::Needs(site, prediction) => {
                return Ok(Staged::Needs(site, Predictor::new(&prediction, context, None)?));
            }
        };
        let attacher = |attachment: &Attachment| match attachment {
            Attachment::ModelVersion(binding) => {
                context.binding(binding).cloned().map(Attacher::ModelVersion)
            }
            Attachment::Prediction(prediction) => {
                Predictor::new(prediction, context, schema).map(Attacher::Prediction)
            }
        };
        let attachments = select.attachments.iter().map(attacher).collect::<Result<_>>()?;
        let computed_features =
            select.attachments.iter().flat_map(Attachment::computed_features).cloned().collect();
        Ok(Staged::Ready(Plan {
            computed_features,
            select: Arc::new(select),
            schema: schema.cloned(),
            attachments,
        }))
    }

    /// Its clauses.
    pub fn select(&self) -> &Select {
        &self.select
    }

    /// Its calls of `predict` that run for each row.
    pub fn predictors(&self) -> impl Iterator<Item = &Predictor> {
        self.attachments.iter().filter_map(|attacher| match attacher {
            Attacher::Prediction(predictor) => Some(predictor),
            Attacher::ModelVersion(_) => None,
        })
    }

    /// Whether it must see all rows before it returns any: it groups or sorts.
    pub fn is_blocking(&self) -> bool {
        self.select.grouping.is_some() || !self.select.order.is_empty()
    }

    /// Adds a row to `partial`, if it satisfies the condition. The plan has no predictors.
    ///
    /// # Errors
    /// `invalid`, with the row's key, if an expression fails or the steps are exhausted. `unavailable` if the
    /// row has a later schema than the plan.
    pub fn add(&self, partial: &mut Partial, record: &Record, steps: &StepBudget) -> Result<()> {
        self.with_row(record, &[], steps, |row| self.filter_and_accept(partial, row))
    }

    /// Whether a row satisfies the condition, and so becomes a [`Candidate`]. Fails as [`add`](Self::add)
    /// does.
    pub fn matches(&self, record: &Record, steps: &StepBudget) -> Result<bool> {
        self.with_row(record, &[], steps, |row| self.filter(row))
    }

    /// Spends the steps of a row's computed features, by evaluating them. They are gathered within a model's
    /// run, which cannot be preempted, so the steps of a page must bound them beforehand. Their errors are
    /// left to that run.
    pub fn charge_features(&self, record: &Record, steps: &StepBudget) -> Result<()> {
        if self.computed_features.is_empty() {
            return Ok(());
        }
        self.with_row(record, &[], steps, |row| {
            self.computed_features.iter().for_each(|feature| drop(feature.eval(row)));
            Ok(())
        })
    }

    /// Adds a scored row to `partial`. Fails as [`add`](Self::add) does.
    pub fn add_candidate(
        &self,
        partial: &mut Partial,
        candidate: &Candidate,
        steps: &StepBudget,
    ) -> Result<()> {
        self.with_row(&candidate.record, &candidate.predictions, steps, |row| self.accept(partial, row))
    }

    /// The only partial result of a `SELECT` without `FROM`, which reads one row without columns.
    pub(super) fn without_map(&self) -> Result<Partial> {
        let mut partial = Partial::default();
        let steps = StepBudget::for_row();
        self.filter_and_accept(&mut partial, &Source::plain(&[], KeyRef::I64(0), &steps)).map(|()| partial)
    }

    #[inline]
    fn with_row<T>(
        &self,
        record: &Record,
        predictions: &[Value<'static>],
        steps: &StepBudget,
        read: impl FnOnce(&Source<'_>) -> Result<T>,
    ) -> Result<T> {
        steps.spend(READ_STEPS);
        let key = KeyRef::from_packed(record.key())?;
        let row = scanned_source(self.schema.as_deref(), record, key, steps)?;
        let attached =
            if self.attachments.is_empty() { Vec::new() } else { self.attached(record, predictions) };
        read(&row.with_attached(&attached)).map_err(|error| in_row(key, error))
    }

    /// The values of a row's attachments. Predictions that it does not have yet are null.
    fn attached<'v>(&self, record: &Record, predictions: &'v [Value<'static>]) -> Vec<Value<'v>> {
        let mut predictions = predictions.iter().map(|value| Value::from(value.scalar()));
        let value = |attacher: &Attacher| match attacher {
            Attacher::ModelVersion(binding) => {
                let from =
                    record.lineage().find(|from| binding.has_had(from.binding) && !from.is_refused())?;
                Some(Value::Str(
                    format!("{}@{}", binding.model_under(from.binding), from.model_version).into(),
                ))
            }
            Attacher::Prediction(_) => predictions.next(),
        };
        self.attachments.iter().map(value).map(|value| value.unwrap_or(Value::Null)).collect()
    }

    #[inline]
    fn filter(&self, row: &Source<'_>) -> Result<bool> {
        self.select.filter.as_ref().map_or(Ok(true), |filter| filter.matches(row))
    }

    #[inline]
    fn filter_and_accept(&self, partial: &mut Partial, row: &Source<'_>) -> Result<()> {
        if self.filter(row)? { self.accept(partial, row) } else { Ok(()) }
    }

    fn accept(&self, partial: &mut Partial, row: &Source<'_>) -> Result<()> {
        let select = &*self.select;
        match &select.grouping {
            Some(grouping) => partial.groups.add(grouping, row),
            None if select.order.is_empty() => project(select, row).map(|row| partial.rows.push(&row)),
            None => partial.sorted.add(select, row),
        }
    }
}

fn in_row(key: KeyRef<'_>, error: Error) -> Error {
    error.within(format_args!("row {key}"))
}
