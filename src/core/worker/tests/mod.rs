//! The worker's rules: alone, and with replicas on several hosts ([`cluster`]).

mod answers;
mod cluster;
mod eviction;
mod frames;
mod links;
mod max_memory;
mod proposals;
mod sole;
mod supervision;
