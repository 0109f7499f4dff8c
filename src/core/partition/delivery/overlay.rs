//! A cache of an entity's window state with its announced events folded in.
//!
//! A *window state* summarizes the recent events of one entity, and to *fold* an event is to add it to that
//! summary. A write in another partition *announces* its event when it reads the state, and delivers it only
//! after its commit. Later reads count the announced events too. Folding them all for each read would make a
//! burst of writes to one entity quadratic. The [`Overlay`] keeps the result, so that each event costs one
//! fold.
//!
//! If an announced event is withdrawn, the overlay has to be rebuilt from the committed state. The
//! [`FoldBudget`] limits the work for that.

use embergrid_definitions::rolling::{Event, Layout, WindowState};

/// The most folds that a partition spends on rebuilding overlays within [`PERIOD_US`]. More could keep the
/// primary busy until its lease runs out.
const FOLDS_PER_PERIOD: usize = 2_048;
/// The period of the [`FoldBudget`], in microseconds.
const PERIOD_US: u64 = 100_000;

/// The committed window state of an entity, with a prefix of its announced events folded in. The default has
/// an empty prefix, and stands for the committed state itself.
#[derive(Debug, Default)]
pub(super) struct Overlay {
    /// The packed window state. It is unused while the prefix is empty.
    state: Vec<u8>,
    /// The number of events in the prefix.
    len: usize,
}

impl Overlay {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The window state that consists of `committed` and the prefix.
    pub(super) fn over<'a>(&'a self, committed: WindowState<'a>) -> WindowState<'a> {
        if self.len == 0 { committed } else { WindowState(&self.state) }
    }

    /// Appends `events` to the prefix. Returns false if the budget runs out first. The events that were
    /// folded until then stay in the prefix.
    pub(super) fn extend<'a>(
        &mut self,
        committed: WindowState<'_>,
        layout: &Layout,
        events: impl Iterator<Item = Event<'a>>,
        budget: &mut FoldBudget,
    ) -> bool {
        for (index, event) in events.enumerate() {
            // The first event is free: in a burst, each read has to fold the event of the read before it.
            if index > 0 && !budget.take() {
                return false;
            }
            self.state = self.over(committed).fold(layout, event);
            self.len += 1;
        }
        true
    }

    /// Keeps the overlay valid when the announced event at `index` becomes part of the committed state.
    pub(super) fn commit(&mut self, index: usize, layout: &Layout, event: Event<'_>) {
        if index < self.len {
            // The cached state has the event already, so only the prefix gets shorter.
            self.len -= 1;
        } else if self.len > 0 {
            // The cached state was built on a committed state that lacked the event.
            self.state = WindowState(&self.state).fold(layout, event);
        }
    }
}

/// A fixed-window rate limit for folds.
#[derive(Debug, Default)]
pub(super) struct FoldBudget {
    /// The folds that are left in the present period.
    left: usize,
    /// The end of that period, on the monotonic clock.
    until_us: u64,
}

impl FoldBudget {
    /// Begins a new period if the last one is over.
    pub(super) fn refill(&mut self, now_us: u64) {
        if now_us >= self.until_us {
            *self = FoldBudget { left: FOLDS_PER_PERIOD, until_us: now_us + PERIOD_US };
        }
    }

    /// Spends one fold. Returns false if none is left.
    fn take(&mut self) -> bool {
        if self.left == 0 {
            return false;
        }
        self.left -= 1;
        true
    }
}
