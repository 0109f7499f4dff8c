//! The admission time of a new event, in whose order a backfill replays the events of all partitions
//! (protocol rule 67).

use embergrid_base::row::{ADMITTED, RowRef};
use embergrid_definitions::{enrich::check_admission, rolling::Plan};
use embergrid_types::Result;

use super::operation::Operation;
use crate::partition::commit::log_writer::LogWriter;

/// The greatest distance between the time of a batch and the clock of a primary that accepts it, in
/// microseconds.
const MAX_BATCH_SKEW_US: u64 = 60_000_000;

/// Cluster time in microseconds. Unlike partition time, it compares across partitions. A node that does not
/// know it admits no event that windows count.
#[inline]
pub(super) fn now_us(log: &LogWriter<'_>) -> i64 {
    log.env.now.cluster_us().unwrap_or_else(|| log.partition_time().as_micros())
}

/// The admission time of a new row, in microseconds of cluster time.
///
/// # Errors
/// `invalid` if a row of history states one that is in the future, or long before its event time.
#[inline]
pub(super) fn admission_time(
    op: &Operation,
    log: &LogWriter<'_>,
    plan: &Plan,
    row: RowRef<'_>,
) -> Result<i64> {
    let now_us = now_us(log);
    if op.policy.defers_context {
        let stated_us = plan.admitted_us(row);
        check_admission(ADMITTED, stated_us, plan.stated_time(row), now_us)?;
        return Ok(stated_us);
    }

    // A writer must not be able to put a live row into the past, where later backfills would let other rows
    // see it.
    match op.request.precedence.batch_time_us {
        Some(batch_us) if batch_us.get().abs_diff(now_us) <= MAX_BATCH_SKEW_US => Ok(batch_us.get()),
        _ => Ok(now_us),
    }
}
