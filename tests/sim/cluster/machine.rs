//! A machine: its clocks go on, whatever becomes of the process on it.

use std::sync::Arc;

use embergrid_core::storage::{RecoveredState, Recovery};
use embergrid_types::{Incarnation, NodeId};

use super::{clock::Clock, disk::FaultyDisk, process::Process};

/// One machine.
pub(crate) struct Machine {
    pub(crate) node: NodeId,
    pub(crate) clock: Clock,
    pub(crate) disk: Arc<FaultyDisk>,
    /// It has lost power since its node last started, and the durability allows that to lose entries.
    pub(crate) is_unsynced: bool,
    /// Its folder was put back from a copy, and a replica of it may not be verified yet.
    pub(crate) is_behind: bool,
    /// What the process has read from the disk, until its start is recorded.
    pub(crate) recovered: Option<(Recovery, RecoveredState)>,
    /// Whether its node belongs to the cluster, or is about to join.
    pub(crate) is_member: bool,
    /// Whether the process runs; its node may have yet to start.
    pub(crate) is_on: bool,
    /// Counts the processes.
    pub(crate) life: u64,
    /// The process stands still until then.
    pub(crate) paused_until_us: u64,
    /// Its node is at the memory limit until then.
    pub(crate) full_until_us: u64,
    pub(crate) process: Option<Process>,
    /// How much of the control log is applied here. It survives the process.
    pub(crate) applied: usize,
    pub(crate) is_work_due: bool,
    /// For when the worker, and the supervisor, are to be woken.
    pub(crate) wake_us: Option<u64>,
    pub(crate) tick_us: Option<u64>,
}

impl Machine {
    pub(crate) fn new(node: NodeId, clock: Clock) -> Self {
        Machine {
            node,
            clock,
            disk: Arc::default(),
            is_unsynced: false,
            is_behind: false,
            recovered: None,
            is_member: true,
            is_on: true,
            life: 1,
            paused_until_us: 0,
            full_until_us: 0,
            process: None,
            applied: 0,
            is_work_due: false,
            wake_us: None,
            tick_us: None,
        }
    }

    /// One whose node may join later.
    pub(crate) fn spare(node: NodeId, clock: Clock) -> Self {
        Machine { is_member: false, is_on: false, ..Machine::new(node, clock) }
    }

    pub(crate) fn is_running(&self, now_us: u64) -> bool {
        self.is_on && self.paused_until_us <= now_us
    }

    pub(crate) fn incarnation(&self) -> Option<Incarnation> {
        self.process.as_ref().map(|process| process.setup.incarnation)
    }

    /// The process ends, and with it everything but the clocks and the disk.
    pub(crate) fn crash(&mut self) {
        self.is_on = false;
        self.process = None;
        self.recovered = None;
        self.disk.0.lock().fuse.take_if(|left| *left == 0);
        self.paused_until_us = 0;
        self.is_work_due = false;
        self.wake_us = None;
        self.tick_us = None;
    }
}
