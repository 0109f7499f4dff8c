//! The deciding parts of Embergrid's grid.
//!
//! Each module but [`store`], which readers share, is a pure machine: messages and the time in, effects out. That is what makes
//! the protocol testable at a million steps a second. `embergrid-node` runs them.

pub mod binding;
pub mod catalog;
pub mod expr;
pub mod feed;
pub mod filter;
pub mod partition;
pub mod rolling;
pub mod storage;
pub mod store;
pub mod worker;
