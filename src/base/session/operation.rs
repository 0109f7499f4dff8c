//! Operations and their answers, as the session sees them.

use embergrid_types::Error;

/// An operation on one key.
pub trait Operation {
    /// The packed key.
    fn key(&self) -> &[u8];
    /// Its size in a frame, at most.
    fn bytes(&self) -> usize;
    /// Whether it gets a request number.
    fn is_write(&self) -> bool;
}

/// Identifies the recipient of an operation's answer. Opaque to the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Caller {
    /// The call.
    pub call: u32,
    /// The operation's index within the call.
    pub index: u32,
}

/// Answers for callers.
pub type Answers<A> = Vec<(Caller, Result<A, Error>)>;
