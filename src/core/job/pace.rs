//! Cooperative scheduling: the pool cannot preempt a job, so it cuts its work into time slices.

use std::{future::poll_fn, mem, task::Poll};

use embergrid_definitions::expr::{StepBudget, TURN_STEPS};
use embergrid_types::Result;

/// The work of one row or event beside its expressions, in the unit of a [`StepBudget`].
const ITEM_STEPS: u64 = 1_000;
/// The bytes at which a batch is full.
pub(super) const BATCH_BYTES: usize = 256 << 10;

/// Gives the thread to other tasks.
pub(super) async fn yield_now() {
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

/// The work since the last yield.
#[derive(Debug, Default)]
pub(super) struct TimeSlice(u64);

impl TimeSlice {
    /// Counts one item that has taken `steps`, and yields every few milliseconds.
    pub(super) async fn spend(&mut self, steps: u64) {
        self.0 += ITEM_STEPS + steps;
        if self.0 >= 4 * TURN_STEPS {
            self.0 = 0;
            yield_now().await;
        }
    }
}

/// Takes rows until `select` has filled a batch with items, each given with its bytes. None if no item is
/// left.
pub(super) async fn next_batch<R, T>(
    rows: &mut impl Iterator<Item = R>,
    max_items: usize,
    mut select: impl FnMut(R, &StepBudget) -> Result<Option<(usize, T)>>,
) -> Result<Option<Vec<T>>> {
    yield_now().await;
    let mut batch = Vec::new();
    let mut bytes = 0;
    let mut spent = 0;
    let mut slice = TimeSlice::default();
    for row in rows {
        let steps = StepBudget::for_row();
        if let Some((size, item)) = select(row, &steps)? {
            batch.push(item);
            // The primary may evaluate the expressions again, without a pause.
            (bytes, spent) = (bytes + size, spent + steps.spent());
            if batch.len() >= max_items || bytes >= BATCH_BYTES || spent >= TURN_STEPS {
                break;
            }
        }
        slice.spend(steps.spent()).await;
    }
    Ok((!batch.is_empty()).then_some(batch))
}
