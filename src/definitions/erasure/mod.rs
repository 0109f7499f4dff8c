//! PURE: what belongs to the entities that an erasure names (protocol rule 95).
//!
//! [`Subjects`] holds their hashes, which is all that the catalog learns of them. An [`Eraser`] finds their
//! rows, their window states and the copies of their values, under one definition of the map.

mod eraser;
mod subjects;

pub use eraser::Eraser;
pub use subjects::{KEY, Subjects};
