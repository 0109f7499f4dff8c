//! A number of bytes for each *unit* of a worker, that is, for each of its partitions. The sum is kept up to
//! date, because the worker compares it with a limit in every tick.

use std::cmp::Reverse;

/// Bytes by unit.
pub(super) struct BytesPerUnit {
    each: Vec<u64>,
    total: u64,
}

impl BytesPerUnit {
    pub(super) fn new(units: usize) -> Self {
        BytesPerUnit { each: vec![0; units], total: 0 }
    }

    /// Sets the bytes of a unit.
    pub(super) fn note(&mut self, unit: usize, bytes: u64) {
        if let Some(known) = self.each.get_mut(unit) {
            self.total = self.total - *known + bytes;
            *known = bytes;
        }
    }

    /// The sum over all units.
    pub(super) fn total(&self) -> u64 {
        self.total
    }

    /// The unit with the most bytes; among equal ones, the first.
    pub(super) fn largest(&self) -> Option<usize> {
        (0..self.each.len()).min_by_key(|unit| Reverse(self.each[*unit]))
    }
}
