//! Finishes the calls of entry processors (WebAssembly modules) that a worker could not finish at once.
//!
//! Such a call has found no idle instance, needs a score from a model, or has used up its first slice of
//! *fuel*, the interpreter's measure of work. It becomes a task that runs one slice after another on the
//! processors' own threads, and finally posts its result to the worker.

use std::sync::Arc;

use embergrid_catalog::{Action, Catalog, Invocation, ProcessorVersion, UserId, supervisor::MemoryOwner};
use embergrid_core::{
    binding::ScoreValue,
    partition::{ProcessorOutput, ProcessorTask, Ticket},
    worker::Input,
};
use embergrid_types::{Class, Error, PartitionId, Result, unversioned};
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinSet,
};

use super::{
    failure_of,
    instances::{InstancePool, Slot},
};
use crate::{
    budget::Tenant,
    runtime::{Grid, threads::outcome},
    sandbox::{Call, Instance, Module, ScoreRequest, Step},
};

/// The fuel of a slice on the processors' own threads.
const LONG_SLICE: u64 = 500_000;

/// A call that its worker has not finished.
pub(in crate::runtime) struct Unfinished {
    pub(super) partition: PartitionId,
    pub(super) ticket: Ticket,
    pub(super) deadline_us: Option<u64>,
    pub(super) processor: Arc<ProcessorVersion>,
    pub(super) invocation: Arc<Invocation>,
    pub(super) progress: Progress,
}

/// The state in which a call has left its worker.
pub(super) enum Progress {
    /// The call has not begun, because no slot or no idle instance was available.
    Queued(Arc<InstancePool>, Box<ProcessorTask>),
    /// The call has begun, and continues with this step.
    Suspended(Slot, Step),
}

/// Finishes calls and posts their results, until shutdown.
pub(in crate::runtime) async fn run(grid: Grid, mut queue: mpsc::UnboundedReceiver<Unfinished>) {
    let mut calls = JoinSet::new();
    loop {
        tokio::select! {
            Some(call) = queue.recv() => drop(calls.spawn(call.finish(grid.clone()))),
            Some(ended) = calls.join_next() => drop(outcome(ended)),
            else => return,
        }
    }
}

impl Unfinished {
    async fn finish(self, grid: Grid) {
        let Unfinished { partition, ticket, deadline_us, processor, invocation, progress } = self;
        let result = grid.run_to_end(progress, &invocation, deadline_us).await;
        let input = Input::Invoked(partition, ticket, result.map_err(|error| failure_of(&processor, error)));
        let shared = &grid.inner.shared;
        shared.post(partition, input);
    }
}

impl Grid {
    async fn run_to_end(
        &self,
        progress: Progress,
        invocation: &Invocation,
        deadline_us: Option<u64>,
    ) -> Result<ProcessorOutput> {
        let (slot, mut step) = match progress {
            Progress::Suspended(slot, step) => (slot, step),
            Progress::Queued(pool, task) => {
                let (slot, idle) = pool.clone().acquire().await?;
                let instance = match idle {
                    Some(instance) => instance,
                    None => {
                        let module = self.inner.shared.processors.module(&task.processor)?;
                        self.instantiate(module, pool.tenant).await?
                    }
                };
                (slot, Step::Yielded(Box::new(Call::new(instance, task))))
            }
        };

        loop {
            step = match step {
                Step::Done(result, instance) => {
                    slot.release(&result, instance);
                    return result;
                }
                _ if deadline_us.is_some_and(|deadline_us| deadline_us <= self.mono_us()) => {
                    return Err(Error::deadline("the request's deadline passed before it had finished"));
                }
                Step::Yielded(call) => self.on_processor_thread(move || call.run(LONG_SLICE)).await?,
                Step::Score(request, call) => {
                    Step::Yielded(Box::new(call.answer(self.score_for(invocation, request).await?.scalar())))
                }
            };
        }
    }

    pub(super) async fn instantiate(&self, module: Arc<Module>, pool: Tenant) -> Result<Box<Instance>> {
        let shared = self.inner.shared.clone();
        let instantiate = move || {
            shared.processors.instances.reclaim();
            module.instantiate(shared.budget.reservation(MemoryOwner::Processors, pool))
        };
        self.on_processor_thread(instantiate).await?
    }

    async fn on_processor_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T> {
        let (sender, done) = oneshot::channel();
        self.inner.shared.processors.threads.run(move || drop(sender.send(work())));
        done.await.map_err(|_| {
            Error::internal("the interpreter has failed").hint("see the node's log, and please report this")
        })
    }

    /// Computes a score that the module has asked for, if its caller may use that model.
    async fn score_for(&self, invocation: &Invocation, request: ScoreRequest) -> Result<ScoreValue> {
        let catalog = self.catalog();
        check_grant(&catalog, invocation.user, &request.model)?;
        let version = catalog.select_model(&request.model)?;
        let score = self.predict_one(version, request).await;
        score.map_err(|error| error.within(format_args!("the model {}@{}", version.name, version.version)))
    }
}

/// Checks the present grants of the caller, who may have started a job long ago.
fn check_grant(catalog: &Catalog, caller: Option<UserId>, model: &str) -> Result<()> {
    match caller.and_then(|id| catalog.user_by_id(id)) {
        Some(user) => user.check(Action::Predict(unversioned(model))),
        None if catalog.has_users() => Err(Error::new(
            Class::Denied,
            "it asks a model, but its caller is not a user of the cluster any more",
        )),
        None => Ok(()),
    }
}
