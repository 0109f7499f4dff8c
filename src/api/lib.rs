//! The administrative interface that nodes and clients share: resources, reports and calls, as serde types.
//!
//! The profile `release` builds this crate without optimisation, so a function that runs for each row must be `#[inline]`.

pub mod admin;
pub mod report;
pub mod resource;
