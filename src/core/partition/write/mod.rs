//! The path of a write at its primary, from its admission by a [producer](super::producers) to its log entry.
//!
//! Between its arrival and its entry, a write may need rolling features, context from other partitions and
//! the scores of models. Some of these take a while, and the primary must go on with other writes meanwhile.
//! So each *operation* (an admitted request) is a small state machine, whose state is its [`Stage`].
//!
//! An operation passes the stages from top to bottom, and skips those that its map does not need. A stage is
//! the function and the file of its name. It returns [`Next`] instead of calling the next stage, with the one
//! exception of `Append`. An operation that has to wait is *parked* in the [`OperationTable`]. Only
//! [`WritePath::advance`] parks an operation, and only [`WritePath::wake`] resumes it. A *cut-over*, at which
//! the partition switches to another version of the catalog, may send it back to an earlier stage.
//!
//! Invariants:
//! - An operation that waits after `Lock` holds the lock of its key, unless it is a dry run. So no other
//!   write changes its row meanwhile.
//! - An *event*, which is a new row that rolling features count, cannot be rejected once `Prepare` has
//!   admitted it: later events may have counted it already.
//!
//! The numbered rules are those of `docs/internals/protocol.md`.

use embergrid_api::report::slow_writes::WriteStage;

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
    /// **Waits for its key**, behind earlier operations on it. The request's deadline rejects it. A source's
    /// record may instead be postponed, and start again later.
    Lock,
    /// Chooses the action, given the latest version of the row. Rejections, removals and rows that gain no
    /// values go on to `Append`.
    Resolve,
    /// **Waits for its entry processor**, and returns to `Resolve` with the output. The request's deadline
    /// rejects it.
    Process(Box<ProcessorCall>),
    /// Adds labels and rolling features. An event is admitted here, and cannot be rejected afterwards (rule
    /// 29).
    Prepare(Box<Write>),
    /// **Waits for its context** from other partitions. At the context's deadline, it goes on without the
    /// missed values.
    Context(Box<Write>, Box<Reads>),
    /// **Waits until the earlier events of its entity are decided**, without a deadline, and reads its rolling
    /// features. Only in a map whose windows count scores or decisions (rule 118).
    Feedback(Box<Write>),
    /// Evaluates computed columns. During the rollout of a model, it also chooses the revision that scores
    /// the row.
    Compute(Box<Write>),
    /// **Waits for its scores**, once for each stage of chained models (rule 102). At the deadline of the
    /// binding, which ties the model to the map, it goes on, and `Assemble` either stores the row with a
    /// pending score or rejects it.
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
    fn advance(&mut self, mut op: Box<Operation>, mut stage: Stage, effects: &mut Vec<Effect>) {
        loop {
            let next = match stage {
                Stage::Lock => self.lock(&op),
                Stage::Resolve => self.resolve(&mut op, effects),
                Stage::Process(call) => self.process(&op, call, effects),
                Stage::Prepare(write) => self.prepare(&mut op, write, effects),
                Stage::Context(write, reads) => self.context(&mut op, write, reads, effects),
                Stage::Feedback(write) => self.feedback(&mut op, write, effects),
                Stage::Compute(write) => self.compute(&op, write, effects),
                Stage::Score(write) => self.score(&op, write, effects),
                Stage::Order(write) => self.order(&op, write),
                Stage::Assemble(write) => self.assemble(&mut op, write, effects),
                Stage::Append(completion) => self.append(&mut op, *completion, effects),
            };
            match next {
                Next::Go(next_stage) => stage = next_stage,
                Next::Wait { stage, until_us } => return self.park(op, stage, until_us),
                Next::Done => return self.table.unlock(&op),
            }
        }
    }

    /// Runs a new operation until it waits or ends.
    #[inline]
    pub(crate) fn start(&mut self, request: Box<Request>, issuer: Issuer, effects: &mut Vec<Effect>) {
        let hash = self.log.state.store.hash(request.key.packed());
        let op = Operation::new(request, hash, issuer, self.view, self.log.env.now.mono_us);
        self.advance(op, Stage::Lock, effects);
    }
}

/// The result of a stage.
enum Next {
    /// The operation continues with this stage at once.
    Go(Stage),
    /// The operation is parked until a [`Wake`](wake::Wake) resumes it. If nothing else has by `until_us` on
    /// the monotonic clock, `Wake::Deadline` does.
    Wait { stage: Stage, until_us: Option<u64> },
    /// The operation has ended, and releases its key.
    Done,
}

/// The parts of a primary that an operation needs.
pub(crate) struct WritePath<'a> {
    pub(crate) log: LogWriter<'a>,
    /// The parked operations and their locks.
    pub(crate) table: &'a mut OperationTable,
    /// The catalog in effect at the end of the log.
    pub(crate) view: &'a View,
}

impl Stage {
    /// The stage under which users see the time that an operation is parked here.
    fn reported_as(&self) -> WriteStage {
        match self {
            Stage::Lock => WriteStage::Lock,
            Stage::Process(_) => WriteStage::Processor,
            Stage::Context(..) => WriteStage::Context,
            Stage::Score(_) => WriteStage::Score,
            Stage::Feedback(_) | Stage::Order(_) => WriteStage::Order,
            // No operation is parked in these.
            Stage::Resolve
            | Stage::Prepare(_)
            | Stage::Compute(_)
            | Stage::Assemble(_)
            | Stage::Append(_) => WriteStage::Queue,
        }
    }

    /// The row, in the stages that have one.
    fn write(&self) -> Option<&Write> {
        match self {
            Stage::Lock | Stage::Resolve | Stage::Process(_) | Stage::Append(_) => None,
            Stage::Prepare(write)
            | Stage::Context(write, _)
            | Stage::Feedback(write)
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
            | Stage::Feedback(write)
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
mod feedback;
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
mod queueing;
mod reads;
mod record;
mod refresh;
mod stored_event;
mod unstored;
