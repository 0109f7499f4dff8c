//! Metrics of a node's memory and disk.

use super::metrics::Metrics;

impl Metrics {
    /// Records the bytes on disk, whether the disk is full, and the bytes logged since the last call.
    pub fn storage(&self, used: u64, is_full: bool, logged: u64) {
        self.storage_bytes().set(used);
        self.storage_full().set(is_full.into());
        self.logged_bytes().add(logged);
    }

    /// Records the memory of one owner, which is a kind of use such as rows, requests or queries.
    pub fn memory_of(&self, owner: &str, bytes: u64) {
        self.memory_owner_bytes(owner).set(bytes);
    }

    /// Records the memory use of this process and its limit.
    pub fn memory(&self, used: u64, limit: Option<u64>) {
        self.memory_used().set(used);
        if let Some(limit) = limit {
            self.memory_limit().set(limit);
        }
    }
}
