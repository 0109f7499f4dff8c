//! PURE: the logic of sources and sinks (protocol rules 69 to 77).
//!
//! One principle gives exactly-once delivery without checkpoint barriers or a coordinator: a position is
//! stored in the same atomic step as the data that it covers. For a source that is a
//! [watermark](crate::partition::Watermark) in the log entry of each row; for a sink, a
//! [checkpoint](embergrid_catalog::Checkpoint) in the transaction or the file of its target.

mod dead_letter;
mod merge;
mod reader;
mod retry;
mod sink;

pub use dead_letter::{DeadLetter, Envelope, Place};
pub use merge::{Held, Merge, Tail};
pub use reader::{Payload, Progress, RecordEvent, Refused, SourceReader};
pub use retry::{Hold, Postmark, Retry, Ruling, holds};
pub use sink::{Commit, CommitPolicy, Committed, ResumeError, SinkWriter};
