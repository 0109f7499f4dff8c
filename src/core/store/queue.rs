//! The records of an [outbox](embergrid_base::types::MapId::outbox), which come and go in the order of their keys and versions.

use std::collections::VecDeque;

use embergrid_base::types::RowVersion;

use super::Record;

/// Records in ascending order of their keys.
#[derive(Default)]
pub(super) struct Queue(VecDeque<Record>);

impl Queue {
    pub(super) fn records(&self) -> &VecDeque<Record> {
        &self.0
    }

    pub(super) fn find(&self, key: &[u8]) -> Option<Record> {
        self.search(key).ok().map(|at| self.0[at].clone())
    }

    /// Adds a record: at the end, unless a fill brings it. Returns the one that it replaces.
    pub(super) fn insert(&mut self, record: Record) -> Option<Record> {
        match self.search(record.key()) {
            Ok(at) => return Some(std::mem::replace(&mut self.0[at], record)),
            Err(at) => self.0.insert(at, record),
        }
        None
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Option<Record> {
        self.0.remove(self.search(key).ok()?)
    }

    /// Removes the records up to a version, and shows each to `visit`.
    pub(super) fn trim(&mut self, upto: RowVersion, visit: impl FnMut(Record)) {
        let count = self.0.partition_point(|record| record.row_version() <= upto);
        self.0.drain(..count).for_each(visit);
        // The buffer of a backlog is given back.
        self.0.shrink_to(4 * (self.0.len() + count).next_power_of_two());
    }

    fn search(&self, key: &[u8]) -> Result<usize, usize> {
        match self.0.back() {
            Some(last) if last.key() >= key => self.0.binary_search_by(|record| record.key().cmp(key)),
            _ => Err(self.0.len()),
        }
    }
}
