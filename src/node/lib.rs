//! Runs the pure state machines of `embergrid-core`: provides threads, disk I/O, scoring and a WebAssembly
//! sandbox, and connects them to the network and the control group.

pub mod budget;
pub mod runtime;
pub mod sandbox;
pub mod scoring;
