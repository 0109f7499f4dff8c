//! The first phase of a query, on the primaries: rows in, a partial result out.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Batch, groups::PartialGroups, sorter::Sorter, values::project};
use crate::{
    catalog::Map,
    expr::{Select, Source, Statement, StepBudget},
    filter::scanned_source,
    store::Record,
};
use embergrid_base::{
    row::Schema,
    types::{KeyRef, Result, SchemaId, Timestamp},
};

/// The steps to read a row, beside those of the expressions.
const READ_STEPS: u64 = 50;

/// A query, compiled for one schema of its map.
#[derive(Clone, Debug)]
pub struct Plan {
    select: Arc<Select>,
    /// None for a plain map.
    schema: Option<Arc<Schema>>,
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

impl Plan {
    /// Compiles a statement for the present schema of `map`. All nodes of a query pass the same `now` and `began_under`.
    ///
    /// # Errors
    /// Those of [`Select::compile`].
    pub fn compile(
        statement: &Statement,
        map: &Map,
        now: Timestamp,
        began_under: Option<SchemaId>,
    ) -> Result<Plan> {
        let select = Select::compile(statement, &map.scope().with_now(Some(now)), began_under)?;
        Ok(Plan { select: Arc::new(select), schema: map.schema().cloned() })
    }

    /// Its clauses.
    pub fn select(&self) -> &Select {
        &self.select
    }

    /// Whether it must see all rows before it returns any: it groups or sorts.
    pub fn is_blocking(&self) -> bool {
        self.select.grouping.is_some() || !self.select.order.is_empty()
    }

    /// Adds a row to `partial`, if it satisfies the condition.
    ///
    /// # Errors
    /// `invalid`, with the row's key, if an expression outside of the condition fails or the steps are exhausted. `unavailable` if
    /// the row has a later schema than the plan.
    pub fn add(&self, partial: &mut Partial, record: &Record, steps: &StepBudget) -> Result<()> {
        steps.spend(READ_STEPS);
        let key = KeyRef::from_packed(record.key())?;
        let row = scanned_source(self.schema.as_deref(), record, key, steps)?;
        add(&self.select, partial, &row).map_err(|error| error.within(format_args!("row {key}")))
    }
}

fn add(select: &Select, partial: &mut Partial, row: &Source<'_>) -> Result<()> {
    if let Some(filter) = &select.filter
        && !filter.matches(row)?
    {
        return Ok(());
    }
    match &select.grouping {
        Some(grouping) => partial.groups.add(grouping, row),
        None if select.order.is_empty() => project(select, row).map(|row| partial.rows.push(&row)),
        None => partial.sorted.add(select, row),
    }
}
