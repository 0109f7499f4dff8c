//! Reference data: the distributions of a model's features and scores on sample rows, with which drift
//! reports compare its traffic. It is computed on one node, stored as a blob on every node, and kept in
//! memory beside the models.

mod blobs;
mod file;
mod sample;

pub(super) use blobs::{follow, repair};
pub use file::{ReferenceFile, RowFile};
pub(super) use sample::{RowSample, Scored};
