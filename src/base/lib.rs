//! Types and logic that all crates of Embergrid share. This crate uses no threads, sockets or clocks.

pub mod load;
pub mod mutant;
pub mod prefetch;
pub mod row;
pub mod session;
pub mod topology;
