//! Stores the results of a replay in the rows of one partition. A *replay* is the stage of a backfill that
//! computes the features which old rows lack.
//!
//! The replay has computed the windows that each row would have been served. Still missing are the *static
//! lookups*: copies of columns from other maps, whose present values also hold for old rows. This module
//! reads those, one batch of rows at a time. It then submits an *amendment*, the change of a stored row, for
//! each row that is complete.

use std::mem;

use embergrid_base::row::{Scalar, with_known};
use embergrid_catalog::JobPart;
use embergrid_definitions::{
    enrich::Section,
    expr::{RowInput, StepBudget},
};
use embergrid_types::{Error, KeyRef, Result, SchemaId, Timestamp};

use super::{
    completion::{self, Gaps},
    windows::ReplayedRow,
};
use crate::{
    job::{Sources, WantedRow, pace::next_batch, pass::Target},
    partition::{MapView, ReplayMode},
    store::Record,
};

/// Completes the replayed `rows` of one partition and stores them. Returns the partition's report.
pub(crate) async fn store(
    target: &Target<'_>,
    mode: ReplayMode,
    mut rows: Vec<ReplayedRow>,
) -> Result<JobPart> {
    // A row without values takes nothing from the replay, and counts as done.
    let total = rows.len();
    let mut part = JobPart::new(target.partition);
    rows.retain(|row| row.values.is_some());
    part.tally.done = (total - rows.len()) as u64;

    let sources = target.pass.sources();
    let mut rows = rows.into_iter();
    let with_size = |row: ReplayedRow, _: &StepBudget| Ok(Some((row.record.size(), row)));
    while let Some(batch) = next_batch(&mut rows, target.pass.batch_rows(), with_size).await? {
        let mut batch = Batch::new(target.map, mode, batch);
        while !batch.is_empty() {
            let complete = batch.look_up(&sources, target.map).await?;

            let mut amendments = Vec::new();
            for ReplayedRow { record, values } in complete {
                let amended = match values {
                    Some(Ok(values)) => completion::amend(target.map, mode, &record, &values),
                    Some(Err(rejection)) => Err(*rejection),
                    None => continue,
                };
                if let Some(amendment) = part.count(record.key(), amended).flatten() {
                    amendments.push(amendment);
                }
            }
            target.amend(mode, amendments).await?;
        }
    }
    Ok(part)
}

/// Rows that wait for their static lookups.
///
/// Short rows may look up long ones, so the values for a whole batch need not fit into memory. It is
/// therefore completed and stored in several steps.
pub(super) struct Batch<'a> {
    rows: Vec<ReplayedRow>,
    /// The rows of other maps that are yet to be read, in the order of `rows`.
    wanted: Vec<WantedRow>,
    /// For each entry of `wanted`, the index of the row that needs it, and the definition of that lookup.
    readers: Vec<(usize, &'a Section)>,
}

impl<'a> Batch<'a> {
    /// Lists the lookups of the rows. A row whose keys cannot be computed is rejected.
    pub(super) fn new(view: &'a MapView, mode: ReplayMode, mut rows: Vec<ReplayedRow>) -> Self {
        let mut wanted = Vec::new();
        let mut readers = Vec::new();
        for (index, row) in rows.iter_mut().enumerate() {
            match lookups(view, mode, &row.record) {
                Ok(lookups) => {
                    for (section, other_row) in lookups {
                        readers.push((index, section));
                        wanted.push(other_row);
                    }
                }
                Err(error) => row.reject(error),
            }
        }
        Batch { rows, wanted, readers }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Reads the next wanted rows, and adds their values to the rows that need them. Removes the rows that
    /// are then complete from the batch, and returns them.
    pub(super) async fn look_up(&mut self, sources: &Sources, view: &MapView) -> Result<Vec<ReplayedRow>> {
        let Some(enricher) = &view.enricher else { return Ok(mem::take(&mut self.rows)) };

        // The host returns only as many rows as fit into a bounded amount of memory.
        let found = sources.retry(|| sources.host.read_rows(&self.wanted)).await?;
        let count = found.len().min(self.wanted.len());
        self.wanted.drain(..count);

        for ((index, section), record) in self.readers.drain(..count).zip(found) {
            // The last three arguments matter only for sections of windows.
            let copies = section.read(record.as_ref().map(Record::value), Timestamp(0), SchemaId(0), None);
            let Some(copies) = copies else {
                return Err(Error::conflict("the schema of a map that is looked up has changed"));
            };
            if let Some(Ok(values)) = &self.rows[index].values {
                let values = with_known(&enricher.schema, values, section.columns(), &copies.values());
                self.rows[index].values = Some(values.map_err(Box::new));
            }
        }

        // The lookups are in the order of the rows, so all rows before the first open lookup are complete.
        // Removing them shifts the indices of the others.
        let complete = match self.readers.first() {
            Some((index, _)) => *index,
            None => self.rows.len(),
        };
        for (index, _) in &mut self.readers {
            *index -= complete;
        }
        Ok(self.rows.drain(..complete).collect())
    }
}

/// Returns the rows of other maps that a row needs, each with the section that looks it up.
fn lookups<'a>(view: &'a MapView, mode: ReplayMode, row: &Record) -> Result<Vec<(&'a Section, WantedRow)>> {
    let Some(gaps) = Gaps::of(view, mode, row)? else { return Ok(Vec::new()) };
    let steps = StepBudget::for_row();
    let row_input = RowInput::row(gaps.row, KeyRef::from_packed(row.key())?, &steps);

    let mut wanted = Vec::new();
    for (section, lookup) in gaps.lookups() {
        // A lookup that has found nothing for this row stays so, even if the other map has the key by now.
        if gaps.row.value(lookup.found) == Scalar::Bool(false) {
            continue;
        }
        let Some(key) = section.key(&row_input)? else { continue };
        let columns = lookup.columns.iter().map(|(column, _)| *column).collect();
        let schema = lookup.schema.as_ref().map(|schema| schema.id());

        // The section from `gaps` is borrowed only as long as the row, so it is taken from the view again.
        if let Some(enricher) = &view.enricher
            && let Some(section) = enricher.section(section.number)
        {
            wanted.push((section, WantedRow { map: lookup.map, key, columns, schema }));
        }
    }
    Ok(wanted)
}
