//! Cooperative scheduling for jobs.
//!
//! A job shares its threads with client requests, and the pool cannot preempt it. So it cuts its work into
//! time slices, and yields between them. A job reads no clock for this. It counts *steps*, the unit in which
//! a [`StepBudget`] measures the evaluation of expressions: [`SLICE_STEPS`] of them take about a millisecond.

use std::{future::poll_fn, mem, task::Poll};

use embergrid_definitions::expr::{SLICE_STEPS, StepBudget};
use embergrid_types::Result;

/// The steps that are charged for each row or event, in addition to those of its expressions.
const ITEM_STEPS: u64 = 1_000;
/// The bytes at which a batch is full.
pub(super) const BATCH_BYTES: usize = 256 << 10;

/// Gives the thread to other tasks: returns `Poll::Pending` once, and asks to be polled again.
pub(crate) async fn yield_now() {
    let mut has_yielded = false;
    poll_fn(|cx| {
        if mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await
}

/// The steps that a loop has spent since it last yielded.
#[derive(Debug, Default)]
pub struct TimeSlice(u64);

impl TimeSlice {
    /// Counts one item that has taken `steps`, and yields about once a millisecond.
    pub async fn spend(&mut self, steps: u64) {
        self.0 += ITEM_STEPS + steps;
        if self.0 >= SLICE_STEPS {
            self.0 = 0;
            yield_now().await;
        }
    }
}

/// Takes rows from `rows` until it has a full batch for the primary. Returns `None` if no row yields an item
/// any more.
///
/// `select` gets each row with a budget for its expressions. It returns `None` to skip the row, or else a
/// size in bytes and the item for the batch. The batch is full at `max_items`, at [`BATCH_BYTES`], or when
/// its items have taken [`SLICE_STEPS`].
///
/// # Errors
/// The first error of `select`. The items that were collected by then are dropped.
pub(super) async fn next_batch<R, T>(
    rows: &mut impl Iterator<Item = R>,
    max_items: usize,
    mut select: impl FnMut(R, &StepBudget) -> Result<Option<(usize, T)>>,
) -> Result<Option<Vec<T>>> {
    yield_now().await;

    let mut batch = Vec::new();
    let mut batch_bytes = 0;
    let mut batch_steps = 0;
    let mut slice = TimeSlice::default();
    for row in rows {
        let steps = StepBudget::for_row();
        if let Some((bytes, item)) = select(row, &steps)? {
            batch.push(item);
            batch_bytes += bytes;
            // The steps are limited too, because the primary may evaluate the expressions of the whole batch
            // again, without a pause.
            batch_steps += steps.spent();
            if batch.len() >= max_items || batch_bytes >= BATCH_BYTES || batch_steps >= SLICE_STEPS {
                break;
            }
        }
        slice.spend(steps.spent()).await;
    }

    if batch.is_empty() { Ok(None) } else { Ok(Some(batch)) }
}
