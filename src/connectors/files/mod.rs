//! Sources that read files from a directory or an S3 bucket, exactly once while the files are kept.
//!
//! `path` is a glob in which only `**` crosses directories. Names that begin with `.` or `_` are hidden. Each file is a split.
//! Files are read one at a time, and the records of one are committed before the next begins. A source has up to 1,024 open
//! files, and further ones wait their turn; it lists up to 100,000. A file closes about a minute after its last record, and
//! must be kept until then. `start = "latest"` skips what the files hold at that moment. Lag is in bytes.
//!
//! Records above 4 MiB are dead letters, as are those of a CSV file whose header lacks a required field. Blank lines, CRLF and
//! a byte order mark are accepted; a quoted CSV field may span lines. `@topic` is the file's path when its split was opened.
//! `@id` depends on the offset and on content (log files) or path and version (lake files), so it is the same in every run.
//!
//! # Log files: `json`, `csv` and `text` on disk
//!
//! They are tailed. A record is read once its line break is written; the status warns of one that stays incomplete.
//! The order is by name, but `app.log.2`, `app.log.1` and
//! `app.log-20270131` come before `app.log`. Compressed files (`.gz`, `.zst`, `.bz2`, `.xz`, `.lz4`, `.zip`) are ignored, so
//! rotate with `delaycompress`. Let `path` match the rotated names too (`app.log*`): otherwise a file that is created and
//! rotated while the source is not running is never read.
//!
//! - A file is known by its inode and a hash of its first record. It is followed when it is renamed within the listed
//!   directories, also to a name that does not match, so late writes are read. A closed file that grows is opened again.
//! - After `copytruncate`, the copy continues the old split, and the truncated file is a new one. A file that repeats the
//!   beginning of a known file byte for byte counts as its copy, and waits until it differs.
//! - A file that vanishes with unread bytes fails the source until `resume --skip`; so does an open file that has vanished
//!   while the task was not running. One that is rewritten but keeps its first record does too, and is then read from its start;
//!   that is noticed only while it is shorter than what was read, or has no line break where reading stopped.
//!
//! # Lake files: Parquet anywhere, and every encoding on S3
//!
//! They are immutable, known by path and version (the ETag; on disk, size and time), and read by name. A finished file is
//! remembered while it is listed. One that changes, or vanishes before it is read, fails the source until `resume --skip`,
//! which does not read the new version. A Parquet file without a footer holds back the later ones, with the state `retrying`.
//!
//! # Access
//!
//! Only regular files under `connectors.roots` are used, and none in the data or the secrets directory, whatever links lead
//! there. Reads follow links only within the connection's `directory` and `paths`, and writes follow none.
//! S3 uses the connection's key, or else the `AWS_*` environment and the role of the machine.

#[cfg(feature = "s3")]
mod bucket;
mod confine;
mod directory;
mod framing;
mod input;
mod logs;
mod plan;
mod probe;
mod records;
mod store;
mod task;
mod warnings;

use std::sync::Arc;

pub(crate) use self::store::{Object, Store};
use self::{input::Input, task::FileTask};
use crate::{Options, adapter::Checked, definition::SourceDefinition, fault::Fallible, source::SourceTask};
use embergrid_api::resource::connection::ConnectionSpec;
use embergrid_base::types::{Class, Error, Result};

/// The most files, and steps in each, that a check reads.
const CHECKED_FILES: usize = 8;
const CHECKED_STEPS: usize = 32;

pub(crate) async fn check_connection(options: &Arc<Options>, connection: &ConnectionSpec) -> Result<()> {
    Store::open(options, connection)?.check().await
}

/// Checks the listing, and the header or the schema of the first file. It only warns if there is no file yet.
pub(crate) async fn check_source(source: &SourceDefinition, preview: usize) -> Result<Checked> {
    let (mut input, mut items) = (Input::new(source)?, Vec::new());
    let listing = input.list(Default::default()).await?;
    for file in listing.files.iter().filter(|file| file.is_wanted).take(CHECKED_FILES) {
        // The last Parquet file may still be being written.
        let is_last = listing.files.last().is_some_and(|last| last.key == file.key);
        if input.is_parquet() && is_last && input.skipped(file).await?.is_none() {
            break;
        }
        input.begin(file, &file.path, 0).await?;
        for _ in 0..CHECKED_STEPS {
            let Some(more) = input.next(file).await? else { break };
            items.extend(more);
            if items.len() >= preview.max(1) {
                break;
            }
        }
        input.check_header()?;
        if items.len() >= preview {
            break;
        }
    }
    items.truncate(preview);
    Ok(Checked { items, warning: warnings::no_match(&source.entry.spec, &listing) })
}

pub(crate) async fn run_source(task: &SourceTask) -> Fallible<()> {
    FileTask::new(task)?.run().await
}

/// Whether an error says that a file is no longer as it was listed.
fn is_outdated(error: &Error) -> bool {
    matches!(error.class, Class::Conflict | Class::NotFound)
}

fn is_compressed(path: &str) -> bool {
    path.rsplit_once('.')
        .is_some_and(|(_, extension)| ["gz", "zst", "bz2", "xz", "lz4", "zip"].contains(&extension))
}
