//! The primary's end of the log: it appends entries, commits them, and sends the replies that wait for them.
//!
//! Every change at a primary goes through the `log_writer`. Beside the log, it keeps track of what is not
//! committed yet: rows and replies (`pending`, by `key_hash`), window states (`entities`), and the shares of
//! the limits (`admission`, `charges`). `latest` and `positions` build changes that commit together with a
//! row.

pub(super) mod admission;
pub(super) mod charges;
pub(super) mod entities;
pub(super) mod key_hash;
mod latest;
pub(super) mod log_writer;
pub(super) mod pending;
pub(super) mod positions;
