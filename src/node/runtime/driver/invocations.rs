//! Queues a worker's calls of entry processors, the WebAssembly modules that read and change one row.
//!
//! A call begins on the worker's thread, where it delays all other messages. So each tick (one batch of
//! messages) has a time budget for calls. A call that does not finish at once continues in the background.

use std::collections::VecDeque;

use embergrid_core::{partition::ProcessorTask, worker::Input};
use embergrid_types::PartitionId;

use crate::runtime::shared::Shared;

/// The time that one tick spends in processors, in microseconds. Further calls wait for the next tick.
const TICK_US: u64 = 500;

/// The calls that a worker has yet to begin.
#[derive(Default)]
pub(super) struct Invocations {
    queued: VecDeque<(PartitionId, Box<ProcessorTask>)>,
    spent_us: u64,
}

impl Invocations {
    pub(super) fn push(&mut self, partition: PartitionId, task: Box<ProcessorTask>) {
        self.queued.push_back((partition, task));
    }

    /// Begins calls until one finishes at once, and returns its result as an input for the worker. Returns
    /// `None` if the queue is empty or the tick's budget is spent.
    #[inline]
    pub(super) fn run_next(&mut self, shared: &Shared) -> Option<Input> {
        while self.spent_us < TICK_US {
            let (partition, task) = self.queued.pop_front()?;
            let ticket = task.ticket;
            let start_us = shared.clock.mono_us();
            let result = shared.processors.begin(partition, task);
            self.spent_us += shared.clock.mono_us().saturating_sub(start_us).max(1);
            if let Some(result) = result {
                return Some(Input::Invoked(partition, ticket, result));
            }
        }
        None
    }

    pub(super) fn begin_tick(&mut self) {
        self.spent_us = 0;
    }

    /// Begins no more calls in this tick: their writes would miss its scores, its log write and its flush.
    pub(super) fn end_tick(&mut self) {
        self.spent_us = TICK_US;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queued.is_empty()
    }
}
