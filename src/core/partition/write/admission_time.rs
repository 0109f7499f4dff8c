//! The admission time of a new event: the moment at which the grid came to know it (protocol rule 67).
//!
//! A live event counts the events that were admitted before it, whatever their event times. A *backfill*, the
//! job that computes features for stored rows, has to give an old row the features that it would have got
//! live. So it replays the events of all partitions in the order of their admission times. Each row stores
//! that time in a hidden column.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_base::row::{ADMITTED, RowRef};
use embergrid_definitions::{enrich::check_admission, rolling::Plan};
use embergrid_types::Result;

use super::operation::Operation;
use crate::partition::commit::log_writer::LogWriter;

/// The greatest distance between the time of a batch and the clock of a primary that accepts it, in
/// microseconds.
const MAX_BATCH_SKEW_US: u64 = 60_000_000;

/// Cluster time in microseconds. Unlike partition time, it can be compared across partitions.
///
/// A node that does not know cluster time falls back to partition time. It admits no event that windows count
/// meanwhile.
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

    // A row of history (old data that is loaded) states when it became known. If it does not, it counts as
    // known from its event time on.
    if op.policy.defers_context {
        let stated_us = plan.admitted_us(row);
        check_admission(ADMITTED, stated_us, plan.stated_time(row), now_us)?;
        return Ok(stated_us);
    }

    // The partitions admit the rows of a batch in any order, so its sender dates them. That time must be
    // close to the present: a writer must not be able to put a live row into the past, where later backfills
    // would let other rows see it.
    match op.request.precedence.batch_time_us {
        Some(batch_us) if batch_us.get().abs_diff(now_us) <= MAX_BATCH_SKEW_US => Ok(batch_us.get()),
        _ => Ok(now_us),
    }
}
