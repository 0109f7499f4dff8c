//! A cache of an entity's window state with its pending events, so that a burst costs one fold for each
//! event.

use embergrid_definitions::rolling::{Event, Layout, WindowState};

/// The folds that a partition spends on rebuilding overlays within [`PERIOD_US`]. More could outlast its
/// lease.
const FOLDS_PER_PERIOD: usize = 2_048;
const PERIOD_US: u64 = 100_000;

/// The committed window state with a prefix of the pending events. The default has none, and stands for the
/// committed state itself.
#[derive(Debug, Default)]
pub(super) struct Overlay {
    state: Vec<u8>,
    /// The length of the prefix.
    len: usize,
}

impl Overlay {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn over<'a>(&'a self, committed: WindowState<'a>) -> WindowState<'a> {
        if self.len == 0 { committed } else { WindowState(&self.state) }
    }

    /// Extends the prefix. Returns false if the budget runs out first. One event is free, as each read of a
    /// burst brings one.
    pub(super) fn extend<'a>(
        &mut self,
        (committed, layout): (WindowState<'_>, &Layout),
        events: impl Iterator<Item = Event<'a>>,
        budget: &mut FoldBudget,
    ) -> bool {
        for (index, event) in events.enumerate() {
            if index > 0 && !budget.take() {
                return false;
            }
            self.state = self.over(committed).fold(layout, event);
            self.len += 1;
        }
        true
    }

    /// Follows the move of the pending event at `index` into the committed state.
    pub(super) fn commit(&mut self, index: usize, layout: &Layout, event: Event<'_>) {
        if index < self.len {
            self.len -= 1;
        } else if self.len > 0 {
            self.state = WindowState(&self.state).fold(layout, event);
        }
    }
}

/// A fixed-window rate limit for folds.
#[derive(Debug, Default)]
pub(super) struct FoldBudget {
    left: usize,
    until_us: u64,
}

impl FoldBudget {
    pub(super) fn refill(&mut self, now_us: u64) {
        if now_us >= self.until_us {
            *self = FoldBudget { left: FOLDS_PER_PERIOD, until_us: now_us + PERIOD_US };
        }
    }

    fn take(&mut self) -> bool {
        self.left.checked_sub(1).inspect(|left| self.left = *left).is_some()
    }
}
