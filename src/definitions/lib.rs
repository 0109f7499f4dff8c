//! The cluster's metadata, and the compiled forms of what users define: expressions, rolling features, enrichment and bindings.
//!
//! Nothing here performs I/O, reads a clock or stores rows. `embergrid-core` re-exports the modules.

pub mod binding;
pub mod catalog;
pub mod drift;
pub mod enrich;
pub mod expr;
pub mod rolling;
