//! Jobs: every node processes the partitions that it leads.
//!
//! The catalog records the running jobs and their finished partitions. A node makes a [`pass`] over each of
//! its unfinished partitions: it scans the rows shard by shard, scores them on the score pool at low
//! priority, and commits each batch as one log entry. Then it reports the partition as finished
//! ([`reports`]). There is no other checkpoint: a pass that is interrupted by a pause or a node failure
//! starts again, and skips the rows that are already marked with the job's id. The pass of a backfill is a
//! [`seed`] instead. In a map with context a second stage follows, the [`replay`], which is one task for all
//! partitions of a node. The pass of an [`update`] continues after a position that commits with its rows.

mod backfill;
mod batch;
mod commands;
mod driver;
mod pass;
mod remote;
mod replay;
mod reports;
mod seed;
mod update;
mod work;

pub(super) use driver::run;
pub(super) use remote::answer;
