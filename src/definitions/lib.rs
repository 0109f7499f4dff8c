//! The compiled forms of what users define for a map: expressions, rolling features and enrichment.
//!
//! Nothing here performs I/O, reads a clock or stores rows. `embergrid-core` re-exports the modules.

pub mod enrich;
pub mod erasure;
pub mod expr;
pub mod rolling;
