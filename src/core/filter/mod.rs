//! PURE: row filter: the rows of one map that satisfy a SQL condition.

mod equalities;

use std::sync::Arc;

use embergrid_base::row::{RowRef, Schema};
use embergrid_catalog::Map;
use embergrid_definitions::expr::{Predicate, Source, StepBudget};
use embergrid_types::{Error, KeyRef, MapId, Result, Timestamp};
pub(crate) use equalities::{Equalities, Subjects};

use crate::store::Record;

/// The steps to read a row, beside those of the condition.
const READ_STEPS: u64 = 100;

/// Selects rows of one map by a SQL condition. Queries, jobs and subscriptions share it.
#[derive(Clone, Debug)]
pub struct RowFilter {
    map: MapId,
    /// The schema that reads the rows; none for a plain map.
    schema: Option<Arc<Schema>>,
    /// None selects every row.
    predicate: Option<Arc<Predicate>>,
    /// The value of `now()`; none where it is refused.
    now: Option<Timestamp>,
    equalities: Arc<Equalities>,
}

impl RowFilter {
    /// A filter for the rows that satisfy `condition`, or for all rows. It refuses `now()`, as a subscription
    /// must.
    pub fn compile(map: &Map, condition: Option<&str>) -> Result<RowFilter> {
        RowFilter::new(map, condition, None)
    }

    /// The same for a query or a job, in which `now()` has this value.
    pub fn compile_at(map: &Map, condition: Option<&str>, now: Timestamp) -> Result<RowFilter> {
        RowFilter::new(map, condition, Some(now))
    }

    fn new(map: &Map, condition: Option<&str>, now: Option<Timestamp>) -> Result<RowFilter> {
        let schema = map.schema().cloned();
        let scope = map.scope().with_now(now);
        let predicate = condition.map(|text| Predicate::parse(text, &scope).map(Arc::new)).transpose()?;
        let equalities = Arc::new(Equalities::of(map.id, schema.as_deref(), predicate.as_deref()));
        Ok(RowFilter { map: map.id, schema, predicate, now, equalities })
    }

    /// The map.
    pub fn map(&self) -> MapId {
        self.map
    }

    /// The condition; none if it selects every row.
    pub fn predicate(&self) -> Option<&Predicate> {
        self.predicate.as_deref()
    }

    /// The values that the condition requires of the key and of columns.
    pub(crate) fn equalities(&self) -> &Equalities {
        &self.equalities
    }

    /// The hash by which a row is compared with the [`equalities`](Self::equalities); `None` if it may
    /// satisfy any of them.
    pub(crate) fn hash_row(&self, record: &Record) -> Option<u64> {
        self.equalities.hash_row(self.schema.as_deref(), record)
    }

    /// Compiles the condition again if the map has a later schema, which reads the rows of all earlier ones.
    pub fn upgrade(&mut self, map: &Map) -> Result<()> {
        let id = |schema: Option<&Arc<Schema>>| schema.map(|schema| schema.id());
        if id(map.schema()) > id(self.schema.as_ref()) {
            let condition = self.predicate.as_ref().map(|predicate| predicate.text().to_owned());
            *self = RowFilter::new(map, condition.as_deref(), self.now)?;
        }
        Ok(())
    }

    /// Whether the filter selects the row. It does not if the condition is null.
    ///
    /// # Errors
    /// `invalid`, with the row's key, if the condition fails on it; `unavailable` if the row has a later
    /// schema than the filter.
    pub fn matches(&self, record: &Record, steps: &StepBudget) -> Result<bool> {
        self.evaluate(record, steps)?.or_else(|error| {
            let key = KeyRef::from_packed(record.key())?;
            Err(error.within(format_args!("row {key}")))
        })
    }

    /// Like [`matches`](Self::matches), but the inner error is that of the condition, without the key.
    #[inline]
    pub(crate) fn evaluate(&self, record: &Record, steps: &StepBudget) -> Result<Result<bool>> {
        steps.spend(READ_STEPS);
        let Some(predicate) = &self.predicate else { return Ok(Ok(true)) };
        let key = KeyRef::from_packed(record.key())?;
        Ok(predicate.matches(&scanned_source(self.schema.as_deref(), record, key, steps)?))
    }
}

/// A row that a scan has found, as expressions read it. `schema` is `None` for a plain map. Fails as
/// [`read_scanned`] does.
#[inline]
pub(crate) fn scanned_source<'a>(
    schema: Option<&'a Schema>,
    record: &'a Record,
    key: KeyRef<'a>,
    steps: &'a StepBudget,
) -> Result<Source<'a>> {
    Ok(match schema {
        Some(schema) => Source::row(read_scanned(schema, record)?, key, steps),
        None => Source::plain(record.value(), key, steps),
    })
}

/// Reads a row that a scan has found.
///
/// # Errors
/// `unavailable` if it has a later schema: the scan must be compiled again.
pub fn read_scanned<'a>(schema: &'a Schema, record: &'a Record) -> Result<RowRef<'a>> {
    RowRef::trusted(schema, record.value()).map_err(|error| Error::unavailable(error.message))
}
