//! Per-key FIFO locks.
//!
//! An operation enters the queues of all its keys in one step, and runs when it is first in each of them. So
//! all queues agree on the order of any two operations, and there are no deadlocks.

use embergrid_base::types::MapId;
use smallvec::SmallVec;

use crate::{partition::int_map::IntMap, store::KeyHash};

/// Names an operation that cannot be completed at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct OpId(pub(crate) u64);

/// The hash of a key and its map. Two keys that collide share a lock, which costs time and nothing else.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct MapKeyHash(u64);

/// The keys of one operation.
pub(crate) type KeyList = SmallVec<[MapKeyHash; 1]>;

impl MapKeyHash {
    pub(crate) fn of(map: MapId, hash: KeyHash) -> MapKeyHash {
        MapKeyHash(hash.number() ^ u64::from(map.0).wrapping_mul(0xD6E8_FEB8_6659_FD93))
    }
}

/// The locks that are held or waited for.
#[derive(Debug, Default)]
pub(crate) struct KeyLocks {
    /// The first operation of a queue holds the lock. No queue is empty.
    queues: IntMap<MapKeyHash, SmallVec<[OpId; 2]>>,
    keys: IntMap<OpId, KeyList>,
}

impl KeyLocks {
    /// Whether no operation holds the lock of a key.
    pub(crate) fn is_free(&self, key: MapKeyHash) -> bool {
        self.queues.is_empty() || !self.queues.contains_key(&key)
    }

    /// Enters the queues of all these keys. True if the operation holds their locks now.
    pub(crate) fn acquire(&mut self, op: OpId, keys: KeyList) -> bool {
        for key in &keys {
            let queue = self.queues.entry(*key).or_default();
            if !queue.contains(&op) {
                queue.push(op);
            }
        }
        let holds = self.holds(op, &keys);
        self.keys.insert(op, keys);
        holds
    }

    /// Leaves all queues, whether the operation held its locks or waited for them. Operations that hold all
    /// their locks from now on are added to `runnable`, in order of arrival.
    pub(crate) fn release(&mut self, op: OpId, runnable: &mut Vec<OpId>) {
        let Some(keys) = self.keys.remove(&op) else { return };
        let mut heads: SmallVec<[OpId; 2]> = SmallVec::new();
        for key in keys {
            let Some(queue) = self.queues.get_mut(&key) else { continue };
            let was_first = queue.first() == Some(&op);
            queue.retain(|waiting| *waiting != op);
            match queue.first() {
                None => drop(self.queues.remove(&key)),
                Some(next) if was_first => heads.push(*next),
                Some(_) => {}
            }
        }
        heads.sort_unstable();
        heads.dedup();
        runnable.extend(heads.into_iter().filter(|head| {
            let keys = self.keys.get(head);
            keys.is_some_and(|keys| self.holds(*head, keys))
        }));
    }

    fn holds(&self, op: OpId, keys: &[MapKeyHash]) -> bool {
        keys.iter().all(|key| self.queues.get(key).and_then(|queue| queue.first()) == Some(&op))
    }
}

#[cfg(test)]
mod tests {
    use smallvec::smallvec;

    use super::*;

    const A: MapKeyHash = MapKeyHash(1);
    const B: MapKeyHash = MapKeyHash(2);
    const C: MapKeyHash = MapKeyHash(3);
    const NOBODY: [u64; 0] = [];

    fn released(locks: &mut KeyLocks, op: u64) -> Vec<u64> {
        let mut runnable = Vec::new();
        locks.release(OpId(op), &mut runnable);
        runnable.into_iter().map(|op| op.0).collect()
    }

    #[test]
    fn one_key_is_first_in_first_out() {
        let mut locks = KeyLocks::default();
        assert!(locks.is_free(A));
        assert!(locks.acquire(OpId(1), smallvec![A]));
        assert!(!locks.acquire(OpId(2), smallvec![A]));
        assert!(!locks.acquire(OpId(3), smallvec![A]));
        assert!(!locks.is_free(A));
        assert_eq!(released(&mut locks, 1), [2]);
        assert_eq!(released(&mut locks, 2), [3]);
        assert_eq!(released(&mut locks, 3), NOBODY);
        assert!(locks.is_free(A));
    }

    #[test]
    fn keys_do_not_block_each_other() {
        let mut locks = KeyLocks::default();
        assert!(locks.acquire(OpId(1), smallvec![A]));
        assert!(locks.is_free(B));
        assert!(locks.acquire(OpId(2), smallvec![B]));
    }

    #[test]
    fn several_locks_are_held_at_once_or_not_at_all() {
        let mut locks = KeyLocks::default();
        assert!(locks.acquire(OpId(1), smallvec![A]));
        assert!(!locks.acquire(OpId(2), smallvec![A, B]));
        // B is promised to 2, which came first.
        assert!(!locks.acquire(OpId(3), smallvec![B]));
        assert!(!locks.acquire(OpId(4), smallvec![C, B]));
        assert_eq!(released(&mut locks, 1), [2]);
        assert_eq!(released(&mut locks, 2), [3]);
        assert_eq!(released(&mut locks, 3), [4]);
    }

    #[test]
    fn an_operation_that_gives_up_leaves_the_queue() {
        let mut locks = KeyLocks::default();
        assert!(locks.acquire(OpId(1), smallvec![A]));
        assert!(!locks.acquire(OpId(2), smallvec![A]));
        assert!(!locks.acquire(OpId(3), smallvec![A]));
        assert_eq!(released(&mut locks, 2), NOBODY);
        assert_eq!(released(&mut locks, 1), [3]);
    }
}
