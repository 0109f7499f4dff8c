//! The administrative interface that nodes and clients share: resources, reports and calls, as serde types.
//!
//! The profile `release` optimises this crate for size, so a function that runs for each row should be
//! `#[inline]`.

pub mod admin;
pub mod report;
pub mod resource;
