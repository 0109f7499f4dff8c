//! Rows on disk: [`embergrid_core::storage`] with a real folder and threads.

mod folder;
mod recover;
mod threads;

pub(super) use recover::{Recovered, recover};
pub(super) use threads::{DiskThreads, StorageHandle};
