//! The parts of a node that have side effects.
//!
//! The state machines of `embergrid-core` are pure. [`runtime`] runs them: it provides threads and disk I/O,
//! and connects them to the network and to the control group, the Raft group that keeps the cluster's
//! metadata. [`scoring`] runs models, [`sandbox`] runs users' WebAssembly, and [`budget`] accounts for
//! memory.

pub mod budget;
pub mod runtime;
pub mod sandbox;
pub mod scoring;
