//! The primary's side of [jobs](crate::job): it stores what they have computed off the partition's thread.

pub(super) mod amendment;
pub(super) mod barrier;
pub(super) mod batch;
pub(super) mod erase;
pub(super) mod forget;
pub(super) mod journal;
pub(super) mod renumber;
pub(super) mod restore;
pub(super) mod results;
pub(super) mod swap;
