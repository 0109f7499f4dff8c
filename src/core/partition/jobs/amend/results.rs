//! The results of a replay for one partition: adds the static lookups to the windows, and makes the steps for the primary.

use std::sync::Arc;

use embergrid_base::{
    row::{Scalar, with_known},
    types::{Error, Key, KeyRef, MapId, Result, SchemaId, Timestamp},
};

use super::{
    AmendStep, ReplayMode, RowCounts, STEP_BYTES, STEP_ROWS,
    completion::{self, Gaps},
    replay::ReplayedRow,
};
use crate::{
    expr::{Source, StepBudget},
    partition::MapView,
    store::Record,
};

/// The replayed rows of one partition. Calls of [`next_lookups`](Self::next_lookups) and [`step`](Self::step) alternate.
#[derive(Debug)]
pub struct ReplayResults {
    view: Arc<MapView>,
    mode: ReplayMode,
    rows: Vec<ReplayedRow>,
    /// The rows of the next step.
    batch: Vec<ReplayedRow>,
    /// For each of its lookups, the index of the row in the batch and the number of the section.
    lookups: Vec<(usize, u8)>,
    /// The rows that were handled so far.
    pub counts: RowCounts,
}

impl ReplayResults {
    pub(super) fn new(view: Arc<MapView>, mode: ReplayMode, mut rows: Vec<ReplayedRow>) -> Self {
        let (total, mut counts) = (rows.len(), RowCounts::default());
        rows.retain(|row| row.values.is_some());
        counts.tally.done = (total - rows.len()) as u64;
        ReplayResults { view, mode, rows, batch: Vec::new(), lookups: Vec::new(), counts }
    }

    /// Begins the next step, and returns the rows of other maps that it needs; none after the last step.
    pub fn next_lookups(&mut self) -> Option<Vec<(MapId, Key)>> {
        let (mut wanted, mut bytes) = (Vec::new(), 0);
        while self.batch.len() < STEP_ROWS
            && bytes < STEP_BYTES
            && let Some(mut row) = self.rows.pop()
        {
            if let Err(error) = self.add_lookups(&row.record, &mut wanted) {
                row.refuse(error);
            }
            bytes += row.record.size();
            self.batch.push(row);
        }
        (!self.batch.is_empty()).then_some(wanted)
    }

    fn add_lookups(&mut self, record: &Record, wanted: &mut Vec<(MapId, Key)>) -> Result<()> {
        let Some(gaps) = Gaps::of(&self.view, self.mode, record)? else { return Ok(()) };
        let steps = StepBudget::for_row();
        let source = Source::row(gaps.row, KeyRef::from_packed(record.key())?, &steps);
        // A lookup that has found nothing stays so.
        for (section, lookup) in
            gaps.lookups().filter(|(_, lookup)| gaps.row.value(lookup.found) != Scalar::Bool(false))
        {
            if let Some(key) = section.key(&source)? {
                wanted.push((lookup.map, key));
                self.lookups.push((self.batch.len(), section.number));
            }
        }
        Ok(())
    }

    /// Ends the step, given the rows that it needs, in their order.
    ///
    /// # Errors
    /// `unavailable` if one of them was written under a schema that the job does not know.
    pub fn step(&mut self, found: &[Option<Record>]) -> Result<AmendStep> {
        let changed = || Error::unavailable("the schema of a map that is looked up has changed");
        for ((index, number), record) in self.lookups.drain(..).zip(found) {
            let (row, enricher) = (&mut self.batch[index], self.view.enricher.as_ref().ok_or_else(changed)?);
            let (section, record) =
                (enricher.section(number).ok_or_else(changed)?, record.as_ref().map(Record::value));
            let copies = section.read(record, Timestamp(0), SchemaId(0), None).ok_or_else(changed)?;
            if let Some(Ok(values)) = &row.values {
                row.values =
                    Some(with_known(&enricher.schema, values, section.columns(), &copies).map_err(Box::new));
            }
        }
        let amendments = self.batch.drain(..).filter_map(|ReplayedRow { record, values }| {
            let amend = |values: Vec<u8>| completion::amend(&self.view, self.mode, &record, &values);
            self.counts.count(&record, values?.map_err(|error| *error).and_then(amend))
        });
        Ok(AmendStep::Rows(amendments.collect()))
    }
}
