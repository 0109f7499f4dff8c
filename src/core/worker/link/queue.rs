//! The queue in which each end of a *link*, the replication stream between two workers, remembers the log
//! entries in flight.
//!
//! An entry is pushed when it is sent or received, acknowledged when its backup has logged it, and popped
//! when it is committed. All three happen in the order of the stream.

use std::collections::VecDeque;

/// A queue of entries, oldest first, of which a prefix is acknowledged.
pub(super) struct AckQueue<T> {
    entries: VecDeque<T>,
    /// The length of the acknowledged prefix.
    acknowledged: usize,
}

impl<T> Default for AckQueue<T> {
    fn default() -> Self {
        AckQueue { entries: VecDeque::new(), acknowledged: 0 }
    }
}

impl<T> AckQueue<T> {
    pub(super) fn push(&mut self, entry: T) {
        self.entries.push_back(entry);
    }

    pub(super) fn oldest(&self) -> Option<&T> {
        self.entries.front()
    }

    /// The oldest entry, if it is acknowledged.
    pub(super) fn oldest_acknowledged(&self) -> Option<&T> {
        if self.acknowledged > 0 { self.oldest() } else { None }
    }

    pub(super) fn oldest_unacknowledged(&self) -> Option<&T> {
        self.entries.get(self.acknowledged)
    }

    /// Acknowledges the next entry, if it meets the condition.
    pub(super) fn acknowledge_if(&mut self, condition: impl FnOnce(&T) -> bool) -> Option<&mut T> {
        let entry = self.entries.get_mut(self.acknowledged)?;
        if !condition(entry) {
            return None;
        }
        self.acknowledged += 1;
        Some(entry)
    }

    /// Takes the oldest entry, if it is acknowledged and meets the condition.
    pub(super) fn pop_if(&mut self, condition: impl FnOnce(&T) -> bool) -> Option<T> {
        let entry = self.entries.pop_front_if(|entry| self.acknowledged > 0 && condition(entry))?;
        self.acknowledged -= 1;
        Some(entry)
    }

    /// Keeps only the entries for which `is_kept` is true. It is called once for each entry, oldest first.
    pub(super) fn retain(&mut self, mut is_kept: impl FnMut(&T) -> bool) {
        let mut kept = 0;
        self.entries.retain(|entry| {
            let is_kept = is_kept(entry);
            if is_kept {
                kept += 1;
            } else if kept < self.acknowledged {
                // The dropped entry would be at index `kept`, which is within the acknowledged prefix.
                self.acknowledged -= 1;
            }
            is_kept
        });
    }
}
