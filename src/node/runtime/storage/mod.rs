//! Rows on disk: runs [`embergrid_core::storage`] with a real directory and threads.

mod directory;
mod recover;
mod threads;

pub(super) use recover::{Recovered, recover};
pub(super) use threads::{DiskThreads, StorageHandle};
