//! The path of a write at its primary, from its admission by a [producer](super::producers) to its log entry.
//!
//! An operation passes the [`Stage`]s from top to bottom, and skips those that its map does not need. A stage
//! is the function and the file of its name. It returns [`Next`], and never calls another stage. Only
//! [`WritePath::advance`] parks an operation, and only [`WritePath::wake`] resumes it. A cut-over sends it
//! back to an earlier stage. An operation that waits after `Lock` holds its key, unless it is a dry run. An
//! event is a new row of an event map; rules are those of `docs/internals/protocol.md`.

use self::{
    append::Completion,
    operation::{Operation, Write},
    parking::OperationTable,
    policy::Issuer,
    process::ProcessorCall,
    reads::Reads,
};
use crate::partition::{
    commit::log_writer::LogWriter, messages::effect::Effect, request::Request, view::View,
};

/// The position of an operation on the path, with the data that it has there.
#[derive(Debug)]
enum Stage {
    /// **Waits for its key**, behind earlier operations on it. The request's deadline refuses it. A source
    /// may start it again instead.
    Lock,
    /// Chooses the action, given the latest version of the row. Refusals, removals and rows that gain no
    /// values go on to `Append`.
    Resolve,
    /// **Waits for its entry processor**, and returns to `Resolve` with the output. The request's deadline
    /// refuses it.
    Process(Box<ProcessorCall>),
    /// Adds labels and rolling features. An event is admitted here, and cannot be refused afterwards (rule
    /// 29).
    Prepare(Box<Write>),
    /// **Waits for its context** from other partitions. At the context's deadline, it goes on without the
    /// missed values.
    Context(Box<Write>, Box<Reads>),
    /// Evaluates computed columns, and assigns the row to the stable revision or to the canary.
    Compute(Box<Write>),
    /// **Waits for its scores**, once for each stage of chained models (rule 102). At the binding's deadline,
    /// it goes on, and `Assemble` marks or refuses the row.
    Score(Box<Write>),
    /// **Waits for the earlier events of its entity** (rule 30) **and the earlier records of its source**
    /// (rule 71), without a deadline.
    Order(Box<Write>),
    /// Builds the stored row: scores, decisions and lineage.
    Assemble(Box<Write>),
    /// Appends the entry. The key is free then; the reply waits for the commit, and for a limited time for
    /// deliveries to other entities. Stages that complete a write call it directly, which spares the box.
    Append(Box<Completion>),
}

impl WritePath<'_> {
    /// Runs an operation from `stage` until it waits or ends.
    fn advance(&mut self, mut op: Operation, mut stage: Stage, effects: &mut Vec<Effect>) {
        loop {
            let next = match stage {
                Stage::Lock => self.lock(&op),
                Stage::Resolve => self.resolve(&mut op, effects),
                Stage::Process(call) => self.process(&op, call, effects),
                Stage::Prepare(write) => self.prepare(&mut op, write, effects),
                Stage::Context(write, reads) => self.context(&mut op, write, reads, effects),
                Stage::Compute(write) => self.compute(&op, write, effects),
                Stage::Score(write) => self.score(&op, write, effects),
                Stage::Order(write) => self.order(&op, write),
                Stage::Assemble(write) => self.assemble(&mut op, write, effects),
                Stage::Append(completion) => self.append(&mut op, *completion, effects),
            };
            match next {
                Next::Go(next) => stage = next,
                Next::Wait { stage, until_us } => return self.park(op, stage, until_us),
                Next::Done => return self.table.unlock(&op),
            }
        }
    }

    /// Runs a new operation.
    #[inline]
    pub(crate) fn start(&mut self, request: Box<Request>, issuer: Issuer, effects: &mut Vec<Effect>) {
        let hash = self.log.state.store.hash(request.key.packed());
        let op = Operation::new(request, hash, issuer, self.view, self.log.env.now.mono_us);
        self.advance(op, Stage::Lock, effects);
    }
}

/// The result of a stage.
enum Next {
    Go(Stage),
    /// The operation is parked until a [`Wake`](wake::Wake), which is `Deadline` at `until_us` on the
    /// monotonic clock.
    Wait {
        stage: Stage,
        until_us: Option<u64>,
    },
    Done,
}

/// The parts of a primary that an operation needs.
pub(crate) struct WritePath<'a> {
    pub(crate) log: LogWriter<'a>,
    pub(crate) table: &'a mut OperationTable,
    pub(crate) view: &'a View,
}

impl Stage {
    /// The row, in the stages that have one.
    fn write(&self) -> Option<&Write> {
        match self {
            Stage::Lock | Stage::Resolve | Stage::Process(_) | Stage::Append(_) => None,
            Stage::Prepare(write)
            | Stage::Context(write, _)
            | Stage::Compute(write)
            | Stage::Score(write)
            | Stage::Order(write)
            | Stage::Assemble(write) => Some(write),
        }
    }

    fn write_mut(&mut self) -> Option<&mut Write> {
        match self {
            Stage::Lock | Stage::Resolve | Stage::Process(_) | Stage::Append(_) => None,
            Stage::Prepare(write)
            | Stage::Context(write, _)
            | Stage::Compute(write)
            | Stage::Score(write)
            | Stage::Order(write)
            | Stage::Assemble(write) => Some(write),
        }
    }
}

// The stages.
mod append;
mod assemble;
mod compute;
mod context;
mod lock;
mod order;
mod prepare;
mod process;
mod resolve;
mod score;

// Parked operations.
mod invariants;
pub(super) mod parking;
pub(super) mod wake;

// The data and the rules that the stages use.
mod action;
mod admission_time;
mod enrichment;
mod events;
pub(super) mod expired_events;
mod features;
pub(super) mod issuers;
mod key_locks;
pub(super) mod operation;
mod owned_labels;
pub(super) mod policy;
mod predecessors;
mod reads;
mod record;
mod refresh;
mod stored_event;
