//! PURE: the archive of an event map, which keeps its rows in files after they have left memory (protocol
//! rule 119).
//!
//! # Files
//! An archive is a log of [`Image`]s: the states that rows have had. The table `events` has each row as it was
//! first written, and the table `changes` has it again after each later change, such as a label. The last
//! image of a key is the row's present state. Both tables are divided by the day of the event, and each file
//! is sorted by key. So the images of a day can be merged as streams, in bounded memory.
//!
//! Files never change. A numbered [`Manifest`] lists those that belong to the archive. To *commit* is to create
//! the next manifest, which fails if its number is taken. That makes every change of the archive atomic, and
//! fences a writer that has been replaced.
//!
//! # Writing
//! One [`Archiver`] writes the archive of a map. In each *round*, it pulls a [`Page`] from every partition,
//! with the rows and changes above that partition's [`Watermark`]. It commits their files together with the
//! new watermarks, so each is archived exactly once. Only then does it [`Release`] them: the partitions forget
//! the changes, and let old rows expire. Between rounds, it compacts files and erases entities.
//!
//! # Reading
//! A job first *flushes* the archive, which then has everything that was committed in memory. After that, an
//! [`ArchiveReader`] alone gives it the whole history, and it need not care which rows leave memory meanwhile.
//!
//! All I/O is behind two traits: [`Store`] for the files, and [`Cluster`] for the partitions and the catalog.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

mod archiver;
mod compaction;
mod erasure;
mod image;
mod manifest;
mod memory_store;
mod merge;
mod output;
mod partition;
mod reader;
mod round;
mod store;
#[cfg(test)]
mod tests;

pub use self::{
    archiver::{Archiver, Cluster, Sizes},
    image::{Day, Image, compare_keys, is_selected},
    manifest::{DataFile, Manifest, Table, Watermark},
    memory_store::MemoryStore,
    partition::{LocalPartition, Page, PageQuery, Release},
    reader::{ArchiveReader, ArchivedRow, Selection},
    store::{FileReader, FileWriter, Store, StoredFile, check_store},
};
