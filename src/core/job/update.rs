//! The stage of an update job: finds the keys after its position, which the primary then writes (protocol
//! rule 83).

use embergrid_catalog::JobPart;
use embergrid_types::{Key, Result};

use super::{
    pace::next_batch,
    pass::{Target, condition_failed},
};
use crate::{
    partition::{Barrier, JobPosition, JobWork},
    query::ScanCursor,
};

/// The worker updates the rows of a batch without a pause, so a row counts as so many amendments.
const ROW_COST: usize = 2;
const BYTE_COST: usize = 4;

pub(super) async fn update(target: &Target<'_>) -> Result<JobPart> {
    let pass = target.pass;
    let job = target.pass.job.id;
    let position = || JobPosition::read(&target.reader, job, || target.now_us());
    target.barrier(Barrier::Idle(job)).await?;
    let plan = pass.view.update_plan(job)?;
    let rows = target.rows()?;
    let row_count = rows.len() as u64;
    let mut rows = ScanCursor::new(rows, position()?.last_key.as_ref());
    let failure = loop {
        // The partition evaluates the condition again, as a row may change meanwhile.
        let keys = next_batch(&mut rows, pass.batch_rows / ROW_COST, |row, steps| {
            let key = plan.filter.matches(&row, steps)?.then(|| Key::from_packed(row.key())).transpose()?;
            Ok(key.map(|key| (BYTE_COST * plan.weight(&row), key)))
        });
        match keys.await {
            Ok(Some(keys)) => target.submit(JobWork::Update(job, keys)).await?,
            end => break end.err(),
        };
    };
    let JobPosition { tally, refusal, .. } = position()?;
    let mut part = JobPart { tally, refusal, ..JobPart::new(target.partition) };
    if let Some(error) = failure {
        return condition_failed(part, error);
    }
    part.tally.passed = row_count.saturating_sub(tally.done + tally.refused);
    Ok(part)
}
