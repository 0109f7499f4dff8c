//! The primary's side of [jobs](crate::job): it stores what they have computed off the partition's thread.

mod amendment;
mod barrier;
mod erase;
mod forget;
pub(super) mod renumber;
pub(super) mod restore;
mod results;
mod swap;
