//! The results of a replay for one partition: adds the static lookups to the windows, and amends the rows.

use std::mem;

use embergrid_base::row::{Scalar, with_known};
use embergrid_catalog::JobPart;
use embergrid_definitions::{
    enrich::Section,
    expr::{Source, StepBudget},
};
use embergrid_types::{Error, KeyRef, Result, SchemaId, Timestamp};

use super::{
    completion::{self, Gaps},
    windows::ReplayedRow,
};
use crate::{
    job::{WantedRow, pace::next_batch, pass::Target},
    partition::{MapView, ReplayMode},
    store::Record,
};

pub(crate) async fn store(
    target: &Target<'_>,
    mode: ReplayMode,
    mut rows: Vec<ReplayedRow>,
) -> Result<JobPart> {
    let total = rows.len();
    let mut part = JobPart::new(target.partition);
    rows.retain(|row| row.values.is_some());
    part.tally.done = (total - rows.len()) as u64;
    let mut rows = rows.into_iter();
    let sized = |row: ReplayedRow, _: &StepBudget| Ok(Some((row.record.size(), row)));
    while let Some(batch) = next_batch(&mut rows, target.pass.batch_rows, sized).await? {
        let mut batch = Batch::new(target.map, mode, batch);
        while !batch.rows.is_empty() {
            let complete = batch.look_up(target).await?;
            let amendments =
                Vec::from_iter(complete.into_iter().filter_map(|ReplayedRow { record, values }| {
                    let amend = |values: Vec<u8>| completion::amend(target.map, mode, &record, &values);
                    part.count(record.key(), values?.map_err(|error| *error).and_then(amend))?
                }));
            target.amend(mode, amendments).await?;
        }
    }
    Ok(part)
}

/// Rows that wait for their static lookups. Short rows may look up long ones, so they are completed and
/// stored in several steps.
struct Batch<'a> {
    rows: Vec<ReplayedRow>,
    /// The rows of other maps that are yet to be read, in the order of `rows`.
    wanted: Vec<WantedRow>,
    /// For each of those, the index of the row that needs it, and its section.
    readers: Vec<(usize, &'a Section)>,
}

impl<'a> Batch<'a> {
    fn new(view: &'a MapView, mode: ReplayMode, mut rows: Vec<ReplayedRow>) -> Self {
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
                Err(error) => row.refuse(error),
            }
        }
        Batch { rows, wanted, readers }
    }

    /// Adds the next looked-up values to their rows. Takes out the rows that are complete then.
    async fn look_up(&mut self, target: &Target<'_>) -> Result<Vec<ReplayedRow>> {
        let Some(enricher) = &target.map.enricher else { return Ok(mem::take(&mut self.rows)) };

        let found = target.pass.retry(|| target.pass.host.read_rows(&self.wanted)).await?;
        let count = found.len().min(self.wanted.len());
        self.wanted.drain(..count);
        for ((index, section), record) in self.readers.drain(..count).zip(found) {
            let copies = section.read(record.as_ref().map(Record::value), Timestamp(0), SchemaId(0), None);
            let copies =
                copies.ok_or_else(|| Error::conflict("the schema of a map that is looked up has changed"))?;
            if let Some(Ok(values)) = &self.rows[index].values {
                let values = with_known(&enricher.schema, values, section.columns(), &copies.values());
                self.rows[index].values = Some(values.map_err(Box::new));
            }
        }

        let complete = self.readers.first().map_or(self.rows.len(), |(index, _)| *index);
        for (index, _) in &mut self.readers {
            *index -= complete;
        }
        Ok(self.rows.drain(..complete).collect())
    }
}

/// The rows of other maps that a row needs, each with its section. A lookup that has found nothing stays so.
fn lookups<'a>(view: &'a MapView, mode: ReplayMode, row: &Record) -> Result<Vec<(&'a Section, WantedRow)>> {
    let Some(gaps) = Gaps::of(view, mode, row)? else { return Ok(Vec::new()) };
    let steps = StepBudget::for_row();
    let mut wanted = Vec::new();
    let source = Source::row(gaps.row, KeyRef::from_packed(row.key())?, &steps);
    for (section, lookup) in gaps.lookups().filter(|(_, of)| gaps.row.value(of.found) != Scalar::Bool(false))
    {
        let columns = lookup.columns.iter().map(|(column, _)| *column).collect();
        let other_row = section.key(&source)?.map(|key| WantedRow { map: lookup.map, key, columns });
        wanted.extend(
            view.enricher.as_ref().and_then(|enricher| enricher.section(section.number)).zip(other_row),
        );
    }
    Ok(wanted)
}
