//! Flow control: how one client is kept from taking the node's memory and threads from the others.
//!
//! - [`limits`] are the configured bounds on messages, sessions, connections and queries.
//! - [`throttle`] makes long batches of writes wait while the node is congested.
//! - [`time_slice`] cuts long work into time slices, and [`offload`] moves it off the threads that serve
//!   connections.

pub(crate) mod limits;
pub mod offload;
pub(crate) mod throttle;
pub(crate) mod time_slice;
