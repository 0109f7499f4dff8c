//! The entries of a stream beyond its commit mark, as either end remembers them.

use std::collections::VecDeque;

/// A queue of entries, oldest first, of which a prefix is acknowledged.
pub(super) struct AckQueue<T> {
    entries: VecDeque<T>,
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

    pub(super) fn oldest_acknowledged(&self) -> Option<&T> {
        self.oldest().filter(|_| self.acknowledged > 0)
    }

    pub(super) fn oldest_unacknowledged(&self) -> Option<&T> {
        self.entries.get(self.acknowledged)
    }

    /// Acknowledges the next entry, if it meets the condition.
    pub(super) fn acknowledge_if(&mut self, condition: impl FnOnce(&T) -> bool) -> Option<&mut T> {
        let entry = self.entries.get_mut(self.acknowledged).filter(|entry| condition(entry))?;
        self.acknowledged += 1;
        Some(entry)
    }

    /// Takes the oldest entry, if it is acknowledged and meets the condition.
    pub(super) fn pop_if(&mut self, condition: impl FnOnce(&T) -> bool) -> Option<T> {
        let entry = self.entries.pop_front_if(|entry| self.acknowledged > 0 && condition(entry))?;
        self.acknowledged -= 1;
        Some(entry)
    }

    /// Drops the entries that are not to be kept. It asks once for each.
    pub(super) fn retain(&mut self, mut is_kept: impl FnMut(&T) -> bool) {
        let mut kept = 0;
        self.entries.retain(|entry| {
            let is_kept = is_kept(entry);
            if is_kept {
                kept += 1;
            } else if kept < self.acknowledged {
                self.acknowledged -= 1;
            }
            is_kept
        });
    }
}
