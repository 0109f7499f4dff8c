//! PURE: the state machine of a partition's replica.
//!
//! A [`Core`] handles inputs ([`Input`]) and returns effects ([`Effect`]). It has no clock, thread or socket.
//! A write passes these steps:
//!
//! 1. admission: the lease is valid, the limits are kept, and the request is no duplicate;
//! 2. key locks: one operation at a time on each key, in order of arrival;
//! 3. decision over the latest version of the row, committed or not, which may take a processor: [`Effect::Invoke`];
//!    rolling features, if the map has any; reads of its context from other partitions: [`Exchange`];
//! 4. scores, if the map has bindings: [`Effect::Score`] out, [`Input::Scored`] in;
//! 5. a log entry: appended, replicated to every in-sync replica, committed, applied, published;
//! 6. the reply. The entry carries it too, so that every replica can answer a retry. It waits for the delivery of
//!    the events that the entry has put into the outbox.
//!
//! Architecture invariants:
//! - The store holds committed rows only. Uncommitted ones are visible to decisions, and to nobody else.
//! - All decisions are made here, not by those who compute scores or send replies.
//! - Every change is an entry of the log, including metadata, expiry and the end of a session.
//! - When the role is handed over, the requests on which nothing was decided are forwarded, not refused.
//! - State that only a primary needs is created at its promotion and dropped when it steps down.

mod delivery;
mod effect;
mod input;
mod int_map;
mod jobs;
mod limits;
mod primary;
mod producers;
mod replica;
mod replication;
mod scores;
#[cfg(test)]
pub(crate) mod tests;
mod upkeep;
mod view;
mod write;

pub use delivery::{
    exchange::{Delivery, Exchange, OutboxEvent, Read, ReadId},
    outbox::Backlog,
};
pub use effect::{Difference, Effect, Outcome, ReasonsTask, ScoreTask, Ticket};
pub use input::{Input, Op, Origin, PutMode, Request, Ttl};
pub use jobs::{
    amend::{
        EventPage, EventQuery, ReplayMode, ReplayResults, ReplayStatus, ReviseStep, Revision, RowCounts,
        Seed, WindowReplay,
    },
    backfill::{BackfillStep, Replay},
    batch::{JobBatch, JobWork, ScoredRow},
};
pub use limits::Limits;
pub use producers::{
    source_batch::{BatchReply, RecordOp, SourceBatch, SourceRecord, SplitRange, SplitView, Watermark},
    update_job::{JobPosition, UpdateBatch, UpdateJob, UpdatePlan},
};
pub use replica::{
    account::{Account, Progress},
    core::{Core, Setup},
    dormant::Dormant,
    entry::{Answer, Answered, Change, Entry, EvictedSession},
    histories::{Definition, Definitions, HistoryChange},
    log::{Gone, Log, LogRange},
    persistence::{DiskWrite, Receipt},
    sessions::SessionCopy,
};
pub use replication::{Body, FillKind, Frame, Part, Proposal, RoleKind, Snapshot, Standing, Timing, Verdict};
pub use scores::{
    canary::{CandidateView, Served, ServedBy},
    decisions::Decided,
    unscored::{Cause, Unscored},
};
pub use upkeep::eviction::{Evicted, Eviction};
pub use view::{Cutover, MapView, View, redaction::redact_error};
pub use write::invocation::{ProcessorOutput, ProcessorTask, RowEdit};
