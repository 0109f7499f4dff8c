//! The first phase of a query, on the primaries: turns a page of stored rows into a partial result.
//!
//! For most queries, the caller passes each row to [`Plan::add`]. That tests the `WHERE` condition, and then
//! projects the row, sorts it or adds it to its group.
//!
//! A scan for groups or for the top rows first offers whole batches to [`Plan::add_batch`], which uses up
//! most rows. Only the others reach [`Plan::add`].
//!
//! A query that calls `predict` for each row needs more calls, because models run in batches and outside this
//! module. The caller collects the rows that [match](Plan::matches), runs each [`Predictor`] on them, and
//! passes the rows with their predictions to [`Plan::add_candidate`].
//!
//! With a [`Join`], the caller first passes each stored row through that, and these calls take the joined
//! row.
//!
//! An *attachment* is a value that expressions read although it is no column of the row: a prediction, or the
//! model version that has scored the row (`__model.BINDING`, where a *binding* ties a model to the map).
//!
//! Work is counted in *steps*, and charged to a [`StepBudget`] of the caller, which bounds the time for a
//! page.

use std::{collections::VecDeque, sync::Arc};

use embergrid_base::row::Schema;
use embergrid_catalog::Map;
use embergrid_definitions::expr::{
    AggregateFunction, Attachment, Expr, LaneMask, ParsedSelect, RowInput, Scope, Select, SelectContext,
    Staged, StepBudget, Value,
};
use embergrid_types::{Error, Key, KeyRef, Result};
use serde::{Deserialize, Serialize};

use super::{
    Arguments, Batch, Context, Join, Predictor,
    groups::{self, PartialGroups},
    join,
    sorter::{Sorter, TieBreak},
    values::project,
};
use crate::{
    binding::{Compiled, Scores},
    filter::{Matches, scanned_source},
    store::Record,
};

/// The steps that are charged to a [`StepBudget`] for reading a row, in addition to those of the expressions.
const READ_STEPS: u64 = 50;

/// A query, compiled for one schema of its map.
#[derive(Clone, Debug)]
pub struct Plan {
    select: Arc<Select>,
    /// The schema that reads the rows, or `None` for a plain map, whose values are bytes.
    schema: Option<Arc<Schema>>,
    /// If present, the plan takes joined rows, and `schema` is theirs.
    join: Option<Arc<Join>>,
    /// One for each of the attachments of `select`, in the same order.
    attachments: Vec<Attacher>,
    /// The features of its predictions that are neither columns nor constants.
    computed_features: Vec<Expr>,
}

/// The means to get the value of one attachment for a row.
#[derive(Clone, Debug)]
enum Attacher {
    /// The model and version that have scored the row under this binding.
    ModelVersion(Arc<Compiled>),
    /// The result of a call of `predict`.
    Prediction(Predictor),
    /// The row's packed key.
    PackedKey,
}

/// The result of a query for some of the rows. A plan fills only one of the three parts.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Partial {
    /// The rows of a query that neither groups nor sorts.
    pub(super) rows: Batch,
    /// The rows of a query that sorts, but does not group.
    pub(super) sorted: Sorter,
    /// The groups of a query that groups.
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
    /// Pairs rows with their predictions. `scores` has a list for each predictor, with a result for each row.
    ///
    /// # Errors
    /// The error of the first row that a model cannot take, with the row's key.
    pub fn all(records: &[Record], scores: Vec<Vec<Result<Scores>>>) -> Result<VecDeque<Candidate>> {
        let mut candidates: VecDeque<Candidate> = records
            .iter()
            .map(|record| Candidate { record: record.clone(), predictions: Vec::new() })
            .collect();

        for predictor_results in scores {
            for (candidate, result) in candidates.iter_mut().zip(predictor_results) {
                let key = KeyRef::from_packed(candidate.record.key())?;
                let row_scores = result.map_err(|error| in_row(key, error))?;
                candidate.predictions.push(Predictor::value(&row_scores));
            }
        }
        Ok(candidates)
    }
}

impl Plan {
    /// Compiles a `SELECT` for the present schema of its map.
    ///
    /// A call of `predict` that reads no column is a constant of the query. If its value is not among the
    /// `arguments` yet, this returns [`Staged::Needs`]. The caller then runs that predictor, adds its value,
    /// and compiles again.
    ///
    /// # Errors
    /// Those of [`Select::compile`], and `invalid` if a feature does not fit its model, or the map does not
    /// fit the windows that it is joined with.
    pub fn compile(
        parsed: &ParsedSelect,
        context: &Context<'_>,
        arguments: &Arguments,
    ) -> Result<Staged<Plan, Predictor>> {
        let Arguments { now, began_under, parameters, predicted, seed } = arguments;
        if let (Some(schema), Some(began_under)) = (context.map.and_then(Map::schema), began_under)
            && schema.has_moved_since(*began_under)
        {
            // Its earlier rows would have other columns or types than the later ones.
            return Err(Error::conflict("a column of the map was dropped or widened during the query")
                .hint("run it again"));
        }

        let scope = context.map.map_or(Scope::plain(None), Map::scope).with_now(Some(*now));
        let features = match context.map {
            Some(map) => join::features_of(map, &parsed.joins, context.joined)?,
            None => Vec::new(),
        };
        let statement = SelectContext {
            began_under: *began_under,
            models: context,
            predicted,
            seed: *seed,
            joined: &features,
        };
        let select = match Select::compile(parsed, &scope.with_parameters(parameters), &statement)? {
            Staged::Ready(select) => Arc::new(select),
            Staged::Needs(site, prediction) => {
                return Ok(Staged::Needs(site, Predictor::new(&prediction, context, None)?));
            }
        };

        let stored = context.map.and_then(Map::schema);
        let join = match stored {
            Some(stored) if !select.joined.is_empty() => {
                Some(Arc::new(Join::new(&select, stored, context.joined, *now)?))
            }
            _ => None,
        };
        let schema = join.as_ref().map(|join| &join.schema).or(stored);

        let mut attachments = Vec::new();
        for attachment in &select.attachments {
            attachments.push(match attachment {
                Attachment::ModelVersion(binding) => {
                    Attacher::ModelVersion(context.binding(binding)?.clone())
                }
                Attachment::Prediction(prediction) => {
                    Attacher::Prediction(Predictor::new(prediction, context, schema)?)
                }
                Attachment::PackedKey => Attacher::PackedKey,
            });
        }
        let computed_features =
            select.attachments.iter().flat_map(Attachment::computed_features).cloned().collect();

        Ok(Staged::Ready(Plan { computed_features, select, schema: schema.cloned(), join, attachments }))
    }

    /// The clauses of the query.
    pub fn select(&self) -> &Select {
        &self.select
    }

    /// The join through which the stored rows must pass first, if the plan reads joined features.
    pub fn join(&self) -> Option<&Join> {
        self.join.as_deref()
    }

    /// The calls of `predict` that run for each row.
    pub fn predictors(&self) -> impl Iterator<Item = &Predictor> {
        self.attachments.iter().filter_map(|attacher| match attacher {
            Attacher::Prediction(predictor) => Some(predictor),
            Attacher::ModelVersion(_) | Attacher::PackedKey => None,
        })
    }

    /// Whether the query must see all rows before it returns any: it groups or sorts.
    pub fn is_blocking(&self) -> bool {
        self.select.grouping.is_some() || !self.select.order.is_empty()
    }

    /// Whether a primary may add the rows of a partition in the order of its own table.
    ///
    /// A query that returns rows as it finds them, or that scores them, ends its pages anywhere in a
    /// partition, and needs an order in which to continue. A variance and an approximate quantile depend on
    /// the order of their values, and should not differ from one replica to the next.
    pub fn takes_any_order(&self) -> bool {
        let mut aggregates = self.select.grouping.iter().flat_map(|grouping| &grouping.aggregates);
        let depends_on_order = aggregates.any(|aggregate| {
            matches!(
                aggregate.function,
                AggregateFunction::Variance { .. } | AggregateFunction::ApproxQuantile(_)
            )
        });
        self.is_blocking() && self.predictors().next().is_none() && !depends_on_order
    }

    /// The values that [`add_batch`](Self::add_batch) needs of each row. Returns `None` if the plan takes its
    /// rows only one by one.
    pub fn batch_values(&self) -> Option<Vec<&Expr>> {
        let select = &*self.select;

        // A batch has the stored rows, and not the joined ones.
        if self.join.is_some() {
            return None;
        }

        // The rows of a batch have no attachments. The packed key is needed only for the few that are kept.
        if !self.attachments.iter().all(|attacher| matches!(attacher, Attacher::PackedKey)) {
            return None;
        }
        match &select.grouping {
            Some(grouping) => groups::batch_values(grouping),
            None if select.order.is_empty() || select.limit.is_none() => None,
            None => Some(select.order.iter().map(|(term, _)| term).collect()),
        }
    }

    /// Uses up the rows of a batch that take little work: adds those whose groups exist, or drops those that
    /// cannot be among the top rows. Returns their lanes. The other rows must be passed to
    /// [`add`](Self::add). The batch must have the [`batch_values`](Self::batch_values).
    ///
    /// # Errors
    /// `internal` if the batch is of another plan.
    pub fn add_batch(&self, partial: &mut Partial, batch: &Matches<'_>) -> Result<LaneMask> {
        match &self.select.grouping {
            Some(grouping) => partial.groups.add_batch(grouping, batch.evaluation),
            None => partial.sorted.beyond_limit(&self.select, batch),
        }
    }

    /// Adds a row to `partial`, if it satisfies the condition. The plan must have no predictors.
    ///
    /// # Errors
    /// `invalid`, with the row's key, if an expression fails or the steps are exhausted. `unavailable` if the
    /// row has a later schema than the plan.
    pub fn add(&self, partial: &mut Partial, record: &Record, steps: &StepBudget) -> Result<()> {
        self.with_row(record, &[], steps, |row| self.filter_and_accept(partial, row, record.key()))
    }

    /// Whether a row satisfies the condition, and so becomes a [`Candidate`]. Fails as [`add`](Self::add)
    /// does.
    pub fn matches(&self, record: &Record, steps: &StepBudget) -> Result<bool> {
        self.with_row(record, &[], steps, |row| self.filter(row))
    }

    /// Charges `steps` for the computed features of a row's predictions, by evaluating them.
    ///
    /// The features are evaluated again within the model's run, which cannot be preempted. So their work must
    /// be bounded beforehand, by the budget of the page.
    pub fn charge_features(&self, record: &Record, steps: &StepBudget) -> Result<()> {
        if self.computed_features.is_empty() {
            return Ok(());
        }
        self.with_row(record, &[], steps, |row| {
            for feature in &self.computed_features {
                // Only the steps matter here. The model's run reports any error.
                drop(feature.eval(row));
            }
            Ok(())
        })
    }

    /// Adds a scored row to `partial`, unless a condition on its predictions excludes it. Fails as
    /// [`add`](Self::add) does.
    pub fn add_candidate(
        &self,
        partial: &mut Partial,
        candidate: &Candidate,
        steps: &StepBudget,
    ) -> Result<()> {
        let Candidate { record, predictions } = candidate;
        self.with_row(record, predictions, steps, |row| match &self.select.scored_filter {
            Some(filter) if !filter.matches(row)? => Ok(()),
            _ => self.accept(partial, row, record.key()),
        })
    }

    /// The only partial result of a `SELECT` without `FROM`, which reads one row without columns.
    pub(super) fn without_map(&self) -> Result<Partial> {
        let steps = StepBudget::for_row();
        let row = RowInput::plain(&[], KeyRef::I64(0), &steps);

        let mut partial = Partial::default();
        self.filter_and_accept(&mut partial, &row, Key::from(0).packed())?;
        Ok(partial)
    }

    /// Calls `read` with a stored row and its attachments, as expressions read them. An error of `read` gets
    /// the row's key.
    #[inline]
    fn with_row<T>(
        &self,
        record: &Record,
        predictions: &[Value<'static>],
        steps: &StepBudget,
        read: impl FnOnce(&RowInput<'_>) -> Result<T>,
    ) -> Result<T> {
        steps.spend(READ_STEPS);
        let key = KeyRef::from_packed(record.key())?;
        let row = scanned_source(self.schema.as_deref(), record, key, steps)?;
        let attached =
            if self.attachments.is_empty() { Vec::new() } else { self.attached(record, predictions) };
        read(&row.with_attached(&attached)).map_err(|error| in_row(key, error))
    }

    /// The values of a row's attachments. Its predictions are null until the models have run, which does no
    /// harm because `WHERE` cannot read them.
    fn attached<'v>(&self, record: &'v Record, predictions: &'v [Value<'static>]) -> Vec<Value<'v>> {
        let mut predictions = predictions.iter();
        let mut values = Vec::with_capacity(self.attachments.len());
        for attacher in &self.attachments {
            values.push(match attacher {
                Attacher::ModelVersion(binding) => scoring_version(record, binding),
                Attacher::Prediction(_) => {
                    predictions.next().map_or(Value::Null, |value| Value::from(value.scalar()))
                }
                Attacher::PackedKey => Value::Bytes(record.key().into()),
            });
        }
        values
    }

    /// Whether a row satisfies `WHERE`. A joined row has already passed the terms that read no feature.
    #[inline]
    fn filter(&self, row: &RowInput<'_>) -> Result<bool> {
        let filter = if self.join.is_some() { &self.select.joined_filter } else { &self.select.filter };
        match filter {
            Some(filter) => filter.matches(row),
            None => Ok(true),
        }
    }

    #[inline]
    fn filter_and_accept(&self, partial: &mut Partial, row: &RowInput<'_>, packed_key: &[u8]) -> Result<()> {
        if self.filter(row)? { self.accept(partial, row, packed_key) } else { Ok(()) }
    }

    /// Adds a row that satisfies `WHERE` to the part of `partial` that this query fills.
    fn accept(&self, partial: &mut Partial, row: &RowInput<'_>, packed_key: &[u8]) -> Result<()> {
        let select = &*self.select;
        if let Some(grouping) = &select.grouping {
            return partial.groups.add(grouping, row);
        }
        if !select.order.is_empty() {
            return partial.sorted.add(select, row, TieBreak::Row(packed_key));
        }

        let projected = project(select, row)?;
        partial.rows.push(&projected);
        Ok(())
    }
}

/// The model version that has scored a row under a binding, such as `fraud@2`, or null if the row has no such
/// score.
fn scoring_version<'v>(record: &Record, binding: &Compiled) -> Value<'v> {
    let Some(score) = record.lineage().find(|score| binding.has_had(score.binding) && !score.is_rejected())
    else {
        return Value::Null;
    };
    Value::Str(format!("{}@{}", binding.model_under(score.binding), score.model_version).into())
}

/// Adds the key of a row to an error.
pub(super) fn in_row(key: KeyRef<'_>, error: Error) -> Error {
    error.within(format_args!("row {key}"))
}
