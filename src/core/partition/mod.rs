//! PURE: the state machine of a partition's replica.
//!
//! A [`Core`] handles inputs ([`Input`]) and returns effects ([`Effect`]). It has no clock, thread or socket.
//!
//! | directory | contents |
//! |---|---|
//! | `producers` | clients, sources and update jobs: they admit operations, and get their results |
//! | `write` | the stages of an operation, from the lock of its key to its log entry. **Start here.** |
//! | `primary` | the dispatch of inputs; append, commit and reply; catalog cut-overs |
//! | `replication` | roles, leases, and the log on its way to backups and learners |
//! | `replica` | the state that every role has: rows, log, sessions |
//! | `delivery` | context reads and events between partitions |
//! | `upkeep` | background work: late scores, reasons, expiry, eviction |
//! | `jobs` | barriers, and the changes that [jobs](crate::job) compute for stored rows |
//! | `scores` | the rules for scores, decisions and lineage that writes, upkeep and jobs share |
//! | `view` | the catalog, compiled for partitions |
//!
//! Architecture invariants:
//! - The store holds committed rows only. Uncommitted ones are visible only to the resolution of operations.
//! - All operations are resolved here, not by the code that computes scores or sends replies.
//! - Every change is an entry of the log, including metadata, expiry and the end of a session.
//! - When the role is handed over, unresolved requests are forwarded, not refused.
//! - State that only a primary needs is created at its promotion and dropped when it steps down.

mod delivery;
mod draft;
mod effect;
mod input;
mod int_map;
mod jobs;
mod limits;
mod lookup_memory;
mod primary;
mod producers;
mod replica;
mod replication;
mod scores;
mod sorted_queue;
#[cfg(test)]
pub(crate) mod tests;
mod upkeep;
mod view;
mod write;

pub use delivery::{
    exchange::{Announcement, Delivery, Exchange, OutboxEvent, Read, ReadId},
    outbox::Backlog,
};
pub use effect::{Difference, Effect, Outcome, ReasonsTask, ScoreTask, Ticket, WorkReply};
pub use input::{Input, Op, Origin, PutMode, Request, Ttl};
pub(crate) use int_map::IntMap;
pub(crate) use jobs::journal::journalled;
pub use jobs::{
    amendment::{Amendment, Rebase},
    barrier::{Barrier, Mark},
    batch::{JobBatch, JobWork},
    erase::EraseStep,
    journal::{JournalPosition, JournalReading, Rebuild},
    renumber::Renumbering,
    restore::{is_saved, restored_partitions},
    swap::RebuiltState,
};
pub use limits::{KeyAdmission, KeyLimit, Limits};
pub use lookup_memory::{LookupMemory, MemoryPermit};
pub use producers::{
    source_batch::{
        BatchReply, RecordCounts, RecordOp, Replacement, ReplacementKind, RetryGuard, SnapshotKind,
        SourceBatch, SourceRecord, SplitRange, SplitView, Watermark, is_refusal,
    },
    update_job::{JobPosition, UpdateJob, UpdatePlan},
};
pub use replica::{
    account::{Account, Progress},
    core::{Core, PrefetchStep, Setup},
    dormant::Dormant,
    entry::{Answer, Answered, Change, Changes, Entry, EvictedSession},
    log::{Gone, Log, LogRange},
    packed::PackedEntry,
    persistence::{DiskWrite, Receipt},
    sessions::SessionCopy,
    window_states::{Definition, Definitions, WindowChange},
};
pub(crate) use replica::{
    packed::Packer,
    window_states::{created, entity_of},
};
pub(crate) use replication::Attachment;
pub use replication::{Body, FillKind, Frame, Part, Proposal, RoleKind, Snapshot, Standing, Timing, Verdict};
pub(crate) use scores::{
    backfilled::{ReplayMode, with_features},
    kept::{is_blank, is_settled},
};
pub use scores::{
    canary::{CandidateView, Served, ServedBy},
    decisions::Decided,
    unscored::{Cause, Unscored},
};
pub use upkeep::eviction::{Evicted, Eviction};
pub use view::{Cutover, MapView, View, drift::NewLabel, memory_pool::MemoryPool, redaction::redact_error};
pub(crate) use view::{
    latest::LatestPlan,
    sources::{OnDelete, SourceRules},
};
pub use write::invocation::{ProcessorOutput, ProcessorTask, RowEdit};
