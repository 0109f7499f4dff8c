//! Operations and their answers, as a client's session sees them. The session only routes and retries
//! operations, so it needs nothing but their key, their size and whether they write.

use embergrid_types::Error;

/// An operation on one key.
pub trait Operation {
    /// The packed key.
    fn key(&self) -> &[u8];
    /// An upper bound of its size in a frame (a message to a node), in bytes.
    fn bytes(&self) -> usize;
    /// Whether it is a write. A write gets a request number, by which the grid recognises its retries.
    fn is_write(&self) -> bool;
    /// Whether it belongs to a call with so many rows that a node treats it as background work.
    fn is_bulk(&self) -> bool;
}

/// Identifies the recipient of an operation's answer. Opaque to the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Caller {
    /// The id of the application's call, which may have several operations.
    pub call: u32,
    /// The operation's index within the call.
    pub index: u32,
}

/// Answers for callers.
pub type Answers<A> = Vec<(Caller, Result<A, Error>)>;
