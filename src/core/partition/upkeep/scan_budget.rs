//! The limit of the background searches through stored rows, which keeps a tick short.

/// Limits the rows that a search visits in one tick. The budget is checked only between shards, because a
/// shard is scanned as a whole. So a large shard has a tick to itself.
#[derive(Debug, Default)]
pub(super) struct ScanBudget {
    /// The cost of the scans so far, in rows.
    visited: usize,
}

impl ScanBudget {
    const ROWS_PER_TICK: usize = 4_096;
    /// The fixed cost of a scan, in rows.
    const ROWS_PER_SCAN: usize = 64;

    /// Charges for the scan of a shard with this many rows.
    pub(super) fn spend(&mut self, rows: usize) {
        self.visited += rows + Self::ROWS_PER_SCAN;
    }

    pub(super) fn is_spent(&self) -> bool {
        self.visited >= Self::ROWS_PER_TICK
    }
}
