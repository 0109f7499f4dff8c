//! Metrics of a node's memory and disk.

use std::fmt;

use super::{
    family::Family,
    series::{Counter, Gauge},
};

/// The metric families of a node's memory and disk.
#[derive(Debug)]
pub(super) struct Capacity {
    pub(super) owner_bytes: Family<Gauge>,
    pub(super) memory_used: Family<Gauge>,
    pub(super) memory_limit: Family<Gauge>,
    pub(super) storage_bytes: Family<Gauge>,
    pub(super) storage_full: Family<Gauge>,
    pub(super) logged_bytes: Family<Counter>,
}

impl Capacity {
    /// Creates the families, without series.
    pub(super) fn new() -> Self {
        Capacity {
            owner_bytes: Family::new(
                "embergrid_memory_owner_bytes",
                "Memory by its owner: rows, idempotency keys, requests, answers, queries and so on. Estimated.",
                &["owner"],
                Gauge::default,
            ),
            memory_used: Family::new(
                "embergrid_memory_used_bytes",
                "Memory in use, excluding freed memory that the allocator keeps for reuse.",
                &[],
                Gauge::default,
            ),
            memory_limit: Family::new(
                "embergrid_memory_limit_bytes",
                "Memory in use at which writes that add bytes are refused.",
                &[],
                Gauge::default,
            ),
            storage_bytes: Family::new(
                "embergrid_storage_bytes",
                "Log and snapshots on disk.",
                &[],
                Gauge::default,
            ),
            storage_full: Family::new(
                "embergrid_storage_full",
                "1 while writes of rows are refused, because the disk is full or has failed.",
                &[],
                Gauge::default,
            ),
            logged_bytes: Family::new(
                "embergrid_storage_logged_bytes_total",
                "Bytes written to the log.",
                &[],
                Counter::default,
            ),
        }
    }

    pub(super) fn write(&self, out: &mut String) -> fmt::Result {
        self.owner_bytes.write(out)?;
        self.memory_used.write(out)?;
        self.memory_limit.write(out)?;
        self.storage_bytes.write(out)?;
        self.storage_full.write(out)?;
        self.logged_bytes.write(out)
    }
}
