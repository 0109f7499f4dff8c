//! Entry processors on this node: WebAssembly modules that read and change one row at its primary.
//!
//! If an instance of the module is idle, a worker runs a call itself, for one short slice of *fuel*, the
//! interpreter's measure of work. Every other call becomes a task ([`background`]), and holds only its key's
//! lock meanwhile.

mod background;
mod instances;
mod modules;

use std::{collections::BTreeMap, sync::Arc};

use embergrid_catalog::ProcessorVersion;
use embergrid_core::partition::{ProcessorOutput, ProcessorTask};
use embergrid_types::{Digest, Error, PartitionId, Result};
use parking_lot::RwLock;
use tokio::sync::mpsc;

pub(super) use self::{
    background::run,
    modules::{follow, repair},
};
use self::{
    background::{Progress, Unfinished},
    instances::InstancePools,
};
use super::pool::Pool;
use crate::{
    budget::Budget,
    sandbox::{Call, Module, Step},
};

/// The fuel of a slice on a worker's thread.
const SHORT_SLICE: u64 = 50_000;

/// The state of all processors on one node.
pub(super) struct Processors {
    /// The modules of the catalog, or why they cannot be loaded.
    modules: RwLock<BTreeMap<Digest, Result<Arc<Module>>>>,
    pub(super) instances: InstancePools,
    /// Runs long calls round robin. They stay off the score pool, where they would make scores late.
    threads: Pool,
    unfinished: mpsc::UnboundedSender<Unfinished>,
}

impl Processors {
    /// Also returns the queue for [`run`], which the admission limits of the partitions bound.
    pub(super) fn start(
        threads: usize,
        budget: Budget,
    ) -> Result<(Self, mpsc::UnboundedReceiver<Unfinished>)> {
        let threads = Pool::start("processor", threads).map_err(|error| {
            Error::internal(format!("failed to start the threads for processors: {error}"))
        })?;
        let (unfinished, queue) = mpsc::unbounded_channel();
        let instances = InstancePools::new(budget);
        Ok((Processors { modules: RwLock::default(), instances, threads, unfinished }, queue))
    }

    /// Begins a call on the worker's thread. Returns `None` if the call goes on in the background, which then
    /// posts the result to the worker.
    pub(super) fn begin(
        &self,
        partition: PartitionId,
        task: Box<ProcessorTask>,
    ) -> Option<Result<ProcessorOutput>> {
        let ticket = task.ticket;
        let deadline_us = task.deadline_us;
        let processor = task.processor.clone();
        let invocation = task.invocation.clone();

        let pool = self.instances.pool_for(&task);
        let progress = match pool.try_acquire() {
            Some((slot, instance)) => match Call::new(instance, task).run(SHORT_SLICE) {
                Step::Done(result, instance) => {
                    slot.release(&result, instance);
                    return Some(result.map_err(|error| failure_of(&processor, error)));
                }
                step => Progress::Suspended(slot, step),
            },
            None => Progress::Queued(pool, task),
        };

        // Fails only during shutdown.
        let _ = self.unfinished.send(Unfinished {
            partition,
            ticket,
            deadline_us,
            processor,
            invocation,
            progress,
        });
        None
    }
}

fn failure_of(processor: &ProcessorVersion, error: Error) -> Error {
    error.within(format_args!("the processor {processor}"))
}
