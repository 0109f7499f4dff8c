//! The compiled forms of what users define for a map: expressions, rolling features and enrichment.
//!
//! Nothing here performs I/O, reads a clock or stores rows.

pub mod enrich;
pub mod erasure;
pub mod expr;
pub mod rolling;
