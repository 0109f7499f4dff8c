//! TLS over TCP, at the same port number as QUIC: a cheaper way for the one-way messages of the data lane,
//! which carries replication.
//!
//! The sending thread encrypts a message and writes it to the socket. QUIC would wake a task at each end, and
//! process acknowledgements in user space. But TCP retransmits a lone packet only after 200 ms, so nothing
//! that detects failures may depend on it.
//!
//! The TCP connections belong to the lane's QUIC connection, and end with it. The same node dials them, at
//! the same address. Both ends must show the certificates of that connection, which are new in each process,
//! so the nodes need not identify themselves again.

mod handshake;
mod slot;

pub(super) use handshake::listen;
pub(super) use slot::Slot;

/// The number of TCP connections to a peer. Messages with the same key share one.
pub(super) const SLOTS: usize = 4;
