//! The limit of the background searches through stored rows, which keeps a tick short.

/// Limits the rows that a search visits in one tick. A shard is scanned as a whole, so a large one has a tick
/// to itself.
#[derive(Debug, Default)]
pub(super) struct ScanBudget {
    visited: usize,
}

impl ScanBudget {
    const ROWS_PER_TICK: usize = 4_096;
    /// The fixed cost of a scan, in rows.
    const ROWS_PER_SCAN: usize = 64;

    pub(super) fn spend(&mut self, rows: usize) {
        self.visited += rows + Self::ROWS_PER_SCAN;
    }

    pub(super) fn is_spent(&self) -> bool {
        self.visited >= Self::ROWS_PER_TICK
    }
}
