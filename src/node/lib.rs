//! Runs the pure state machines of `embergrid-core`: provides threads, disk I/O and scoring, and connects them
//! to the network and the control group.

pub mod runtime;
pub mod scoring;
