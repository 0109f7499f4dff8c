//! The core's rules, asserted on exact effects. An effect is written as one line, see [`line`].

pub(crate) mod bench;
mod canary;
mod catalog;
mod chain;
pub(crate) mod context;
mod idempotency;
pub(crate) mod inside;
mod jobs;
mod kept;
pub(crate) mod map_expiry;
mod memory_limit;
mod processors;
mod purges;
mod reference;
mod replicas;
mod retries;
pub(crate) mod rolling;
mod scores;
mod time;
mod timelines;
mod verification;
mod writes;
