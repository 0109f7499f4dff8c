//! Embergrid: an in-memory data grid that scores.
//!
//! Begin with `src/docs/internals/architecture.md`, which follows one scored put through the code.
//!
#![doc = include_str!("README.md")]
