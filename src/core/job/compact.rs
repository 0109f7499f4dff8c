//! Compaction: repacks the rows that still hold the values of dropped columns, which frees their memory.
//!
//! Readers never see those values, so nothing depends on when this happens. The rows keep their versions, and
//! subscribers get no events.

use embergrid_base::row::RowRef;
use embergrid_catalog::JobPart;
use embergrid_definitions::expr::StepBudget;
use embergrid_types::{Result, Timestamp};

use super::{pace::next_batch, pass::Target};
use crate::{
    partition::{Amendment, MapView, Rebase},
    store::{Parts, Record},
};

/// Compacts the rows of one partition, and returns its report.
pub(super) async fn compact(target: &Target<'_>) -> Result<JobPart> {
    // A write that was admitted before the drop stores a row of the old layout.
    target.pass.await_writes(&[target.partition]).await?;
    repack_rows(target).await
}

/// Repacks the committed rows that have dropped columns.
pub(super) async fn repack_rows(target: &Target<'_>) -> Result<JobPart> {
    let mut part = JobPart::new(target.partition);
    let mut rows = target.rows()?.into_iter();
    let mut select = |row: Record, _: &StepBudget| {
        let amendment = part.count(row.key(), amend(target.map, &row)).flatten();
        Ok(amendment.map(|amendment| (amendment.size(), amendment)))
    };
    while let Some(batch) = next_batch(&mut rows, target.pass.batch_rows(), &mut select).await? {
        target.amend(Compaction, batch).await?;
    }
    Ok(part)
}

/// The change that repacks one row, or `None` if its layout is up to date.
fn amend(view: &MapView, record: &Record) -> Result<Option<Amendment>> {
    let Some(schema) = view.map.schema() else { return Ok(None) };
    let Some(value) = view.repacked_if_moved(record.value())? else { return Ok(None) };

    let repacked = Record::new(&Parts { value: &value, ..record.parts() });
    let repacked = view.without_untraceable(RowRef::trusted(schema, record.value())?, repacked)?;
    Ok(Some(Amendment::new(record, repacked)))
}

/// The kind of *amendment*, a job's change to a stored row, that a compaction makes.
#[derive(Debug)]
struct Compaction;

impl Rebase for Compaction {
    fn rebase(&self, _: &Amendment, latest: &Record, map: &MapView, _: Timestamp) -> Option<Amendment> {
        amend(map, latest).ok().flatten()
    }

    /// Dropping a column is a way out for a node at its memory limit.
    fn needs_memory(&self) -> bool {
        false
    }

    fn changes_values(&self) -> bool {
        false
    }
}
