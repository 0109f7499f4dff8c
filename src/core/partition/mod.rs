//! PURE: the state machine of a partition's replica.
//!
//! A partition is the unit of placement, replication and order: a share of the rows of all maps, with one
//! log. One of its replicas is the primary, which orders the writes and replicates them to the others. A
//! [`Core`] is one replica, in any role. Its worker hands it inputs ([`Input`]) and carries out the effects
//! ([`Effect`]) that it returns. It has no clock, thread or socket, so the simulator runs the same code.
//!
//! Below, a *score* is a model's result that is stored in a row, and its *lineage* says which model gave it.
//! A row's *context* is the values that its write reads from other partitions. A *fill* copies a partition to
//! a new replica.
//!
//! The directories are layers. Each builds on the earlier ones in this list: it neither imports a later one,
//! nor calls the methods that a later one adds to its types. **Start reading at `write`.**
//!
//! 1. `view` compiles the catalog for partitions.
//! 2. `scores` has the rules for scores, decisions and lineage that writes, upkeep and jobs share.
//! 3. `replica` is the state that every role has: rows, log and sessions.
//! 4. `messages` defines the inputs and the effects, and the frames and batches that they carry.
//! 5. `replication` keeps replicas equal: followers, fills, leases, and the primary's record of its peers.
//! 6. `delivery` keeps the events and the context reads that are on their way between partitions.
//! 7. `queues` keeps the work that a primary has to come back to, such as missing scores and expiring rows.
//! 8. `commit` appends entries to the primary's log, commits them and sends their replies.
//! 9. `write` takes an operation through its stages, from the lock of its key to its log entry.
//! 10. `producers` admits the operations of clients, sources and update jobs.
//! 11. `exchanges` answers the context reads of other partitions, and sends and folds deliveries of events.
//! 12. `upkeep` does the background work: late scores, reasons, expiry and eviction.
//! 13. `jobs` checks barriers, and stores the changes that [jobs](crate::job) compute for stored rows.
//! 14. `primary` dispatches the inputs of a primary, replicates its log, and takes and hands over its role.
//! 15. `core` is the [`Core`], which hands each input to the replica's present role.
//!
//! The files beside them (requests, timelines, limits, timing and containers) import none of the directories.
//! The re-exports below are for other modules: code in here imports an item by the path that defines it.
//! `tests/architecture/partition.rs` checks the imports against this list.
//!
//! Architecture invariants:
//! - The store holds committed rows only. Uncommitted ones are visible only to later writes, which must build
//!   on them.
//! - Every operation is resolved here: this module decides its effect on its row. The code outside, which
//!   runs the models and carries the replies to clients, does not.
//! - Every change is an entry of the log, including metadata, expiry and the end of a session.
//! - When the role is handed over, unresolved requests are forwarded, not rejected.
//! - State that only a primary needs is created at its promotion and dropped when it steps down.

mod commit;
mod core;
mod delivery;
mod draft;
mod exchanges;
mod int_map;
mod jobs;
mod limits;
mod lookup_memory;
mod messages;
mod primary;
mod producers;
mod queues;
mod replica;
mod replication;
mod request;
mod scores;
mod sorted_queue;
#[cfg(test)]
pub(crate) mod tests;
mod timeline;
mod timing;
mod upkeep;
mod view;
mod write;

pub(crate) use commit::unarchived::UnarchivedChange;
pub use delivery::outbox::Backlog;
pub(crate) use exchanges::watermark::folded_upto;
pub(crate) use int_map::IntMap;
pub use jobs::{
    erase_saved::SavedRecordEraser,
    renumber::Renumbering,
    restore::{is_saved, restored_partitions, saved_position},
};
pub use limits::{KeyAdmission, KeyLimit, Limits};
pub use lookup_memory::{LookupMemory, MemoryPermit};
pub use messages::{
    amendment::{Amendment, Rebase},
    archive::{ArchivePosition, ArchiveStep, LatestTimes},
    barrier::{Barrier, BarrierPosition},
    effect::{Difference, Effect, FillKind, ReasonsTask, ScoreTask, ScoreWaiter},
    exchange::{Announcement, Delivery, Exchange, OutboxEvent, Read, ReadId},
    frame::{Body, Frame, Standing, Verdict},
    input::Input,
    invocation::{ProcessorOutput, ProcessorTask, RowEdit},
    job_batch::{EraseStep, JobBatch, JobWork},
    proposal::Proposal,
    rebuild::{JournalPosition, JournalReading, Rebuild, RebuiltState, SeedHorizon},
    recall::{FoundEvent, QueueEdit, RecalledKey, SettledLabels},
    reply::WorkReply,
    source_batch::{
        BatchReply, RecordCounts, RecordOp, Replacement, ReplacementKind, RetryGuard, SnapshotKind,
        SourceBatch, SourceRecord, SplitRange, Watermark, is_rejection,
    },
};
pub(crate) use queues::journal::journalled;
pub(crate) use replica::{
    creation::RESTORED,
    packed::Packer,
    window_states::{created, entity_of},
};
pub use replica::{
    cuts::StateAtCut,
    entry::{Answer, Answered, Change, Changes, Entry, EvictedSession},
    job_position::JobPosition,
    log::{Gone, Log, LogRange, PurgedEntries},
    packed::PackedEntry,
    persistence::{DiskWrite, Receipt},
    queued_labels::{LabelFailure, LabelQueue, QueueCounts, QueuedLabel, StoredQueue},
    sessions::SessionCopy,
    snapshot::{Part, Snapshot},
    window_states::{Definition, Definitions, WindowChange},
};
pub use request::{Op, Outcome, PutMode, ReplyTo, Request, Ttl};
pub(crate) use scores::{
    backfilled::{ReplayMode, with_features},
    kept::{is_blank, is_settled},
};
pub use scores::{
    canary::{Served, ServedBy},
    decisions::Decided,
    requests::Ticket,
    unscored::{Cause, Unscored},
};
pub use timeline::Timeline;
pub use timing::Timing;
pub use upkeep::eviction::{Evicted, Eviction};
pub use view::{
    Cutover, MapView, View,
    candidate::CandidateView,
    drift::NewLabel,
    memory_pool::MemoryPool,
    redaction::redact_error,
    sources::SplitView,
    update_job::{UpdateJob, UpdatePlan},
};
pub(crate) use view::{entities::no_features, latest::LatestPlan};
pub use write::expired_events::read_coverage;

pub(crate) use self::core::attached::Attachment;
pub use self::core::{
    Core, Setup,
    account::{Account, Progress},
    dormant::Dormant,
    prefetch::PrefetchStep,
    role::RoleKind,
};
