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

mod account;
mod admission;
mod backfill;
mod canary;
mod context;
mod core;
mod decisions;
mod dormant;
mod effect;
mod entry;
mod exchange;
mod expiry;
mod histories;
mod input;
mod int_map;
mod invocation;
mod job;
mod kept;
mod key_locks;
mod limits;
mod loads;
mod log;
mod operation;
mod pending;
mod persistence;
mod primary;
mod reasons;
mod reasons_queue;
mod redaction;
mod replication;
mod rescore_queue;
mod revise;
mod score_requests;
mod sessions;
mod source_batch;
mod state;
mod tail;
#[cfg(test)]
pub(crate) mod tests;
mod unscored;
mod update_job;
mod view;
mod written;

pub use account::{Account, Progress};
pub use backfill::{BackfillStep, Replay};
pub use canary::{CandidateView, Served, ServedBy};
pub use core::{Core, Setup};
pub use decisions::Decided;
pub use dormant::Dormant;
pub use effect::{Difference, Effect, Outcome, ReasonsTask, ScoreTask, Ticket};
pub use entry::{Answer, Answered, Change, Entry, EvictedSession};
pub use exchange::{Delivery, Exchange, OutboxEvent, Read, ReadId};
pub use histories::{Definition, Definitions, HistoryChange};
pub use input::{Input, Op, Origin, PutMode, Request, Ttl};
pub use invocation::{ProcessorOutput, ProcessorTask, RowEdit};
pub use job::{JobBatch, JobWork, ScoredRow};
pub use limits::Limits;
pub use log::{Gone, Log, LogRange};
pub use persistence::{DiskWrite, Receipt};
pub use primary::{Backlog, Evicted, Eviction};
pub use redaction::redact_error;
pub use replication::{Body, FillKind, Frame, Part, Proposal, RoleKind, Snapshot, Standing, Timing, Verdict};
pub use revise::{
    EventPage, EventQuery, ReplayMode, ReplayResults, ReplayStatus, ReviseStep, Revision, RowCounts, Seed,
    WindowReplay,
};
pub use sessions::SessionCopy;
pub use source_batch::{BatchReply, RecordOp, SourceBatch, SourceRecord, SplitRange, SplitView, Watermark};
pub use unscored::{Cause, Unscored};
pub use update_job::{JobPosition, UpdateBatch, UpdateJob, UpdatePlan};
pub use view::{Cutover, MapView, View};
