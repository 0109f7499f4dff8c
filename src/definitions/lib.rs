//! The compiled forms of what users define for a map: SQL expressions, rolling features (aggregates over an
//! entity's earlier rows), and enrichment (labels, values from other partitions, and computed columns).
//! `erasure` recognizes the data that belongs to an entity which is to be erased.
//!
//! Nothing here performs I/O, reads a clock or stores rows.

pub mod enrich;
pub mod erasure;
pub mod expr;
pub mod rolling;
