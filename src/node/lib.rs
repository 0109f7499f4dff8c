//! Runs the pure state machines of `embergrid-core`: provides the peer network, consensus, scoring and
//! threads.

pub mod control;
pub mod net;
pub mod runtime;
pub mod scoring;
pub mod telemetry;
