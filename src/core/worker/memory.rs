//! Whether a node has room for more rows and replicas, by samples of its memory.
//!
//! The system's figure alone would keep a node full for ever: the allocator reuses the memory of removed rows, but gives back only
//! pages on which nothing is left. So what was removed counts as free until the system's figure shows it.

use crate::catalog::supervisor::{MemoryUse, Room};

/// Thresholds are counted in parts of the limit.
const PARTS: u64 = 32;
/// A full node takes rows again below this part: less than a whole, so that it does not change its mind with every row.
const ROWS_AGAIN: u64 = 31;
/// No more replicas are placed from this part on: the copies under way, and the rows written meanwhile, need the rest.
const NO_REPLICAS: u64 = 30;
/// And again below this part.
const REPLICAS_AGAIN: u64 = 28;
/// Above this part the memory of removed rows does not count as free: it lies between others, where new rows do not fit.
const FRAGMENTED: u64 = 34;

/// The memory of a process at one moment, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sample {
    /// What the process holds, as the system says.
    pub resident: u64,
    /// What its rows take.
    pub rows: u64,
}

/// Watches the memory of a node.
#[derive(Clone, Copy, Debug)]
pub struct MemoryGauge {
    limit: Option<u64>,
    /// The last sample of which all resident memory was in use.
    mark: Sample,
    room: Room,
}

impl MemoryGauge {
    /// For a node that may use so many bytes, or as many as there are.
    pub fn new(limit: Option<u64>) -> Self {
        MemoryGauge { limit, mark: Sample::default(), room: Room::Replicas }
    }

    /// Takes the next sample.
    pub fn update(&mut self, sample: Sample) -> MemoryUse {
        let used = self.used(sample);
        if let Some(limit) = self.limit {
            self.room = room(limit, used, self.room);
        }
        MemoryUse { used, limit: self.limit, room: self.room, ..MemoryUse::default() }
    }

    fn used(&mut self, sample: Sample) -> u64 {
        let removed = self.mark.rows.saturating_sub(sample.rows);
        let used = sample.resident.max(self.mark.resident).saturating_sub(removed);
        if used >= sample.resident {
            self.mark = sample;
        }
        let is_fragmented = self.limit.is_some_and(|limit| sample.resident >= part(limit, FRAGMENTED));
        if is_fragmented { sample.resident } else { used.min(sample.resident) }
    }
}

fn part(limit: u64, parts: u64) -> u64 {
    (limit / PARTS).saturating_mul(parts)
}

fn room(limit: u64, used: u64, before: Room) -> Room {
    let is_full = used >= limit || (before == Room::Full && used >= part(limit, ROWS_AGAIN));
    let replicas_until = if before == Room::Replicas { NO_REPLICAS } else { REPLICAS_AGAIN };
    match used {
        _ if is_full => Room::Full,
        _ if used < part(limit, replicas_until) => Room::Replicas,
        _ => Room::Rows,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn gauge() -> MemoryGauge {
        MemoryGauge::new(Some(320 * MIB))
    }

    /// Megabytes that are resident, and those of the rows: megabytes in use, and what there is room for.
    fn update(gauge: &mut MemoryGauge, resident: u64, rows: u64) -> (u64, Room) {
        let MemoryUse { used, room, .. } =
            gauge.update(Sample { resident: resident * MIB, rows: rows * MIB });
        (used / MIB, room)
    }

    #[test]
    fn room_ends_in_steps_and_comes_back_later_than_it_went() {
        use Room::{Full, Replicas, Rows};
        let mut gauge = gauge();
        let mut room = |resident| update(&mut gauge, resident, 0).1;
        assert_eq!([100, 299, 300, 319, 320].map(&mut room), [Replicas, Replicas, Rows, Rows, Full]);
        assert_eq!([310, 309, 320, 319, 300].map(&mut room), [Full, Rows, Full, Full, Rows]);
        assert_eq!([280, 279, 299].map(&mut room), [Rows, Replicas, Replicas]);
    }

    #[test]
    fn removed_rows_make_room_though_the_system_does_not_get_their_memory_back() {
        let mut gauge = gauge();
        assert_eq!(update(&mut gauge, 322, 200), (322, Room::Full));
        assert_eq!(update(&mut gauge, 322, 195), (317, Room::Full));
        assert_eq!(update(&mut gauge, 322, 150), (272, Room::Replicas));
        // New rows take the same memory, until all of it is taken.
        assert_eq!(update(&mut gauge, 323, 180), (303, Room::Rows));
        assert_eq!(update(&mut gauge, 322, 199), (321, Room::Full));
        // What the system gets back counts once.
        assert_eq!(update(&mut gauge, 300, 150), (272, Room::Replicas));
        assert_eq!(update(&mut gauge, 270, 150), (270, Room::Replicas));
        assert_eq!(update(&mut gauge, 290, 170), (290, Room::Replicas));
    }

    #[test]
    fn memory_that_new_rows_do_not_fit_into_is_not_free() {
        let mut gauge = gauge();
        update(&mut gauge, 320, 200);
        assert_eq!(update(&mut gauge, 320, 100), (220, Room::Replicas));
        // Rows of another size are written, and each takes memory anew.
        assert_eq!(update(&mut gauge, 335, 115), (250, Room::Replicas));
        assert_eq!(update(&mut gauge, 341, 121), (341, Room::Full));
        // Requests that took it for a moment have ended.
        assert_eq!(update(&mut gauge, 325, 115), (240, Room::Replicas));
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
    fn without_a_limit_there_is_always_room() {
        let mut gauge = MemoryGauge::new(None);
        let memory = gauge.update(Sample { resident: u64::MAX, rows: u64::MAX });
        assert_eq!((memory.room, memory.row_budget()), (Room::Replicas, Some(u64::MAX)));
    }
}
