//! Partial updates of the rows that a frame names.

use embergrid_client::{Map, Patcher, Result, TimeUnit, Updated, Updater, uncounted_warning};
use pyo3::prelude::*;

use crate::{
    bulk::{Keys, Refusal},
    columns::{InputColumn, Packer},
};

/// The number of rows packed before yielding to the connections and sending the updates.
const BATCH_ROWS: usize = 2048;

/// The report of a frame of updates. Rows are named by their positions.
#[derive(Default, IntoPyObject)]
pub(crate) struct UpdateReport {
    updated: usize,
    absent: Vec<usize>,
    ambiguous: Vec<usize>,
    refusals: Vec<Refusal>,
    /// A warning for each changed column that windows have read.
    warnings: Vec<String>,
    /// The warning that replayed or served rows may lack the labels.
    recompute_note: Option<String>,
}

impl UpdateReport {
    fn note(&mut self, row: usize, result: Result<Updated>) {
        match result {
            Ok(Updated::Applied(_)) => self.updated += 1,
            Ok(Updated::Absent) => self.absent.push(row),
            Ok(Updated::Ambiguous) => self.ambiguous.push(row),
            Err(error) => self.refusals.push((row, error.class.name(), error.to_string())),
        }
    }
}

/// Sets these columns of the rows with these keys.
pub(crate) async fn update_all(
    map: Map,
    keys: Keys,
    columns: Vec<(String, InputColumn)>,
    time_unit: Option<TimeUnit>,
) -> Result<UpdateReport> {
    keys.check_empty()?;
    let patcher = Patcher::new(map.description().require_schema()?.clone())?;
    let assigned = Vec::from_iter(columns.iter().filter_map(|(name, _)| patcher.schema().column(name)));
    let packer = Packer::new(patcher.schema(), columns)?.with_time_unit(time_unit);
    let (mut updater, mut report) = (Updater::<usize>::new(map.clone())?, UpdateReport::default());
    for first in (0..keys.rows).step_by(BATCH_ROWS) {
        let end = keys.rows.min(first + BATCH_ROWS);
        for row in first..end {
            match keys.get(row).and_then(|key| patcher.patch(key, &assigned, packer.pack(row)?.into())) {
                Ok((key, patch)) => updater.push(row, key, patch),
                Err(error) => report.note(row, Err(error)),
            }
        }
        tokio::task::yield_now().await;
        if end == keys.rows {
            updater.close();
        }
        while let Some(answers) = updater.next_batch().await? {
            answers.into_iter().for_each(|answer| report.note(answer.tag, answer.result));
        }
    }
    report.warnings = updater.uncounted().iter().map(|column| uncounted_warning(column)).collect();
    report.recompute_note = map.check_past_events(updater.past_events()).await;
    Ok(report)
}
