//! Derives a node's [`Headroom`] from samples of its memory: whether it can take more replicas, only more
//! rows, or neither.
//!
//! The resident set size alone would keep a node full forever: the allocator reuses the memory of removed
//! rows, but returns only pages that are entirely free. So removed rows count as free memory until the
//! resident set size reflects them.

use embergrid_catalog::supervisor::{Headroom, MemoryUse};

/// The thresholds below are fractions of the memory limit, with this denominator.
const PARTS: u64 = 32;
/// A full node accepts rows again below this threshold. The hysteresis keeps it from flapping with every row.
const ROWS_AGAIN: u64 = 31;
/// No more replicas are placed on the node from this threshold on. The copies in flight, and the rows that
/// are written meanwhile, need the rest.
const NO_REPLICAS: u64 = 30;
/// Replicas are placed on it again below this threshold.
const REPLICAS_AGAIN: u64 = 28;
/// From this resident size on, which is beyond the limit, the memory of removed rows does not count as free.
/// It evidently lies in gaps that new rows do not fit into.
const FRAGMENTED: u64 = 34;

/// The memory of a process at one moment, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sample {
    /// The resident set size.
    pub resident: u64,
    /// The size of its rows.
    pub rows: u64,
}

/// Watches the memory of a node.
#[derive(Clone, Copy, Debug)]
pub struct MemoryGauge {
    limit: Option<u64>,
    /// The last sample in which all resident memory was in use. Removed rows are counted from there.
    baseline: Sample,
    headroom: Headroom,
}

impl MemoryGauge {
    /// A gauge for a node that may use `limit` bytes. Without a limit, the node is never full.
    pub fn new(limit: Option<u64>) -> Self {
        MemoryGauge { limit, baseline: Sample::default(), headroom: Headroom::Replicas }
    }

    /// Takes the next sample, and returns the node's memory use.
    pub fn update(&mut self, sample: Sample) -> MemoryUse {
        let used = self.used(sample);
        if let Some(limit) = self.limit {
            self.headroom = headroom(limit, used, self.headroom);
        }
        MemoryUse { used, limit: self.limit, headroom: self.headroom, ..MemoryUse::default() }
    }

    /// Estimates the bytes that are in use, which may be fewer than are resident.
    fn used(&mut self, sample: Sample) -> u64 {
        // With 322 MiB resident and 200 MiB of rows, removing 50 MiB of rows leaves 272 MiB in use. If the
        // resident size then falls to 300 MiB, the system has got back part of those 50 MiB. They must not be
        // subtracted twice, so the larger resident size counts.
        let removed = self.baseline.rows.saturating_sub(sample.rows);
        let used = sample.resident.max(self.baseline.resident).saturating_sub(removed);
        if used >= sample.resident {
            self.baseline = sample;
        }

        let is_fragmented = self.limit.is_some_and(|limit| sample.resident >= threshold(limit, FRAGMENTED));
        if is_fragmented { sample.resident } else { used.min(sample.resident) }
    }
}

/// A threshold in bytes.
fn threshold(limit: u64, parts: u64) -> u64 {
    (limit / PARTS).saturating_mul(parts)
}

/// The headroom with `used` bytes in use. It depends on the one `before`, for hysteresis.
fn headroom(limit: u64, used: u64, before: Headroom) -> Headroom {
    let stays_full = before == Headroom::Full && used >= threshold(limit, ROWS_AGAIN);
    if used >= limit || stays_full {
        return Headroom::Full;
    }

    let replicas_below = if before == Headroom::Replicas { NO_REPLICAS } else { REPLICAS_AGAIN };
    if used < threshold(limit, replicas_below) { Headroom::Replicas } else { Headroom::Rows }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn gauge() -> MemoryGauge {
        MemoryGauge::new(Some(320 * MIB))
    }

    /// Samples the resident size and the size of the rows, in MiB. Returns the MiB in use, and the headroom.
    fn update(gauge: &mut MemoryGauge, resident: u64, rows: u64) -> (u64, Headroom) {
        let MemoryUse { used, headroom, .. } =
            gauge.update(Sample { resident: resident * MIB, rows: rows * MIB });
        (used / MIB, headroom)
    }

    #[test]
    fn headroom_changes_in_steps_with_hysteresis() {
        use Headroom::{Full, Replicas, Rows};
        let mut gauge = gauge();
        let mut headroom = |resident| update(&mut gauge, resident, 0).1;
        assert_eq!([100, 299, 300, 319, 320].map(&mut headroom), [Replicas, Replicas, Rows, Rows, Full]);
        assert_eq!([310, 309, 320, 319, 300].map(&mut headroom), [Full, Rows, Full, Full, Rows]);
        assert_eq!([280, 279, 299].map(&mut headroom), [Rows, Replicas, Replicas]);
    }

    #[test]
    fn removed_rows_count_as_free_though_the_system_does_not_get_their_memory_back() {
        let mut gauge = gauge();
        assert_eq!(update(&mut gauge, 322, 200), (322, Headroom::Full));
        assert_eq!(update(&mut gauge, 322, 195), (317, Headroom::Full));
        assert_eq!(update(&mut gauge, 322, 150), (272, Headroom::Replicas));
        // New rows take the same memory, until all of it is taken.
        assert_eq!(update(&mut gauge, 323, 180), (303, Headroom::Rows));
        assert_eq!(update(&mut gauge, 322, 199), (321, Headroom::Full));
        // Memory that is returned to the system is counted once.
        assert_eq!(update(&mut gauge, 300, 150), (272, Headroom::Replicas));
        assert_eq!(update(&mut gauge, 270, 150), (270, Headroom::Replicas));
        assert_eq!(update(&mut gauge, 290, 170), (290, Headroom::Replicas));
    }

    #[test]
    fn memory_that_new_rows_do_not_fit_into_is_not_free() {
        let mut gauge = gauge();
        update(&mut gauge, 320, 200);
        assert_eq!(update(&mut gauge, 320, 100), (220, Headroom::Replicas));
        // Rows of another size are written, and each needs new memory.
        assert_eq!(update(&mut gauge, 335, 115), (250, Headroom::Replicas));
        assert_eq!(update(&mut gauge, 341, 121), (341, Headroom::Full));
        // Requests that took it for a moment have ended.
        assert_eq!(update(&mut gauge, 325, 115), (240, Headroom::Replicas));
    }

    #[test]
    fn rows_may_grow_by_half_of_what_is_left() {
        let mut gauge = gauge();
        assert_eq!(gauge.update(Sample { resident: 300 * MIB, rows: 0 }).row_budget(), Some(10 * MIB));
        assert_eq!(gauge.update(Sample { resident: 320 * MIB, rows: 0 }).row_budget(), None);
        // There is some left, but it is full still.
        assert_eq!(gauge.update(Sample { resident: 315 * MIB, rows: 0 }).row_budget(), None);
    }

    #[test]
    fn without_a_limit_there_is_always_headroom() {
        let mut gauge = MemoryGauge::new(None);
        let memory = gauge.update(Sample { resident: u64::MAX, rows: u64::MAX });
        assert_eq!((memory.headroom, memory.row_budget()), (Headroom::Replicas, Some(u64::MAX)));
    }
}
