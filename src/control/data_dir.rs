//! A node's data directory: its lock, the node id, and helpers that write private files durably.
//!
//! The file `lock` keeps a second process out. `node.toml` has the node id and the format version.
//! `control.redb` is the database with the node's Raft log and vote.
//!
//! A node that has lost its votes must not start again under its old id, so a new directory has to be told
//! from a damaged one. The file of the Raft log is therefore created before the id, and the id is marked as
//! new until the log is initialised. An id without a log then means that the log was lost.

use std::{
    fs::{self, DirBuilder, File, OpenOptions, TryLockError},
    hash::{BuildHasher, RandomState},
    io::{self, Write},
    path::{Path, PathBuf},
};

use embergrid_types::{Error, NodeId, Result, read_toml};
use ring::rand::{SystemRandom, generate};
use serde::Deserialize;

use super::checksum::checksum;

const LOCK: &str = "lock";
const NODE: &str = "node.toml";
const DATABASE: &str = "control.redb";
/// The format version of everything in the directory.
const FORMAT: u32 = 29;

/// The hint for an unusable data directory.
pub(super) const RESTORE_HINT: &str = "if the disk is full, free some space. If the data directory is \
    damaged, empty it: the node then joins its cluster as a new node; refill a single node with \
    `embergrid restore`. In a cluster, never restore a data directory from a copy";

/// A data directory, locked by this process.
#[derive(Debug)]
pub(super) struct DataDir {
    path: PathBuf,
    node: NodeId,
    /// The log is not initialised yet.
    is_new: bool,
    /// Held while the directory is in use. The operating system releases it when the process exits.
    _lock: File,
}

/// The content of `node.toml`, as it is stored.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NodeFile {
    format: u32,
    /// The node id in hexadecimal.
    node: String,
    /// The log is not initialised yet.
    #[serde(default)]
    new: bool,
    /// The checksum of the other fields, in hexadecimal.
    sum: String,
}

impl DataDir {
    /// Creates the directory if necessary, and locks it.
    pub(super) fn open(path: &Path) -> Result<Self> {
        let reject = |error: io::Error| {
            Error::invalid(format!("the data directory `{}` cannot be used: {error}", path.display()))
                .hint("choose a directory that this user can write to: `--data-dir DIR`")
        };
        create(path).map_err(reject)?;

        let lock =
            private().create(true).truncate(false).write(true).open(path.join(LOCK)).map_err(reject)?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                return Err(Error::conflict(format!(
                    "the data directory `{}` is in use by another node",
                    path.display()
                ))
                .hint("stop that node, or give this one its own directory: `--data-dir DIR`"));
            }
            Err(TryLockError::Error(error)) => return Err(reject(error)),
        }

        let Known { node, is_new } = match fs::read(path.join(NODE)) {
            Ok(bytes) => known(path, &bytes)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                // The log is written only after the id, so a log without an id means that the id was lost.
                if has_log(path) {
                    return Err(missing(&path.join(NODE)));
                }
                new(path).map_err(reject)?
            }
            Err(error) => return Err(reject(error)),
        };
        Ok(DataDir { path: path.to_owned(), node, is_new, _lock: lock })
    }

    /// Whether the log is not initialised yet.
    pub(super) fn is_new(&self) -> bool {
        self.is_new
    }

    /// Records that the log is initialised. From now on, a missing log counts as corruption.
    pub(super) fn settle(&self) -> io::Result<()> {
        if self.is_new { write_node(&self.path, self.node, false) } else { Ok(()) }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn node(&self) -> NodeId {
        self.node
    }
}

/// The path of the control database, which holds the Raft log.
pub(super) fn database(dir: &Path) -> PathBuf {
    dir.join(DATABASE)
}

/// The verified content of `node.toml`.
struct Known {
    node: NodeId,
    /// The log is not initialised yet.
    is_new: bool,
}

/// Parses `node.toml`, and checks that the database file exists.
fn known(dir: &Path, bytes: &[u8]) -> Result<Known> {
    let place = dir.join(NODE).display().to_string();
    let known = read_node(&place, bytes)?;
    if !fs::exists(database(dir)).unwrap_or(true) {
        return Err(missing(&database(dir)));
    }
    Ok(known)
}

/// Parses `node.toml`, and verifies its checksum and format. `place` names the file in errors.
fn read_node(place: &str, bytes: &[u8]) -> Result<Known> {
    let damaged = |what: &str| Error::invalid(format!("{place}: {what}")).hint(RESTORE_HINT);
    let text = str::from_utf8(bytes).map_err(|_| damaged("the file is not valid UTF-8"))?;
    let NodeFile { format, node, new, sum } =
        read_toml(place, text).map_err(|error| error.hint(RESTORE_HINT))?;

    if sum != sum_of(format, &node, new) {
        return Err(damaged("the checksum does not match"));
    }
    if format != FORMAT {
        return Err(Error::invalid(format!(
            "{place}: the data directory has format {format}, but this release reads format {FORMAT}"
        ))
        .hint(
            "start the release that wrote it; `map export` and `map load` can move its rows to a new \
             directory",
        ));
    }

    let id = u64::from_str_radix(&node, 16).ok().filter(|id| *id != 0);
    let id = id.ok_or_else(|| damaged(&format!("`{}` is not a valid node id", node.escape_debug())))?;
    Ok(Known { node: NodeId(id), is_new: new })
}

fn has_log(dir: &Path) -> bool {
    fs::metadata(database(dir)).is_ok_and(|file| file.len() > 0)
}

/// The error for a file that the directory has lost.
fn missing(file: &Path) -> Error {
    Error::invalid(format!("the file `{}` is missing", file.display())).hint(RESTORE_HINT)
}

/// Initialises the directory with an empty database file and a new node id.
fn new(dir: &Path) -> io::Result<Known> {
    private().create(true).append(true).open(database(dir))?;
    sync(dir)?;

    let node = NodeId(random());
    write_node(dir, node, true)?;
    Ok(Known { node, is_new: true })
}

fn write_node(dir: &Path, node: NodeId, is_new: bool) -> io::Result<()> {
    let node = format!("{:016x}", node.0);
    let sum = sum_of(FORMAT, &node, is_new);
    let new = if is_new { "new = true\n" } else { "" };
    let text = format!("format = {FORMAT}\nnode = \"{node}\"\n{new}sum = \"{sum}\"\n");
    write_atomically(dir, NODE, text.as_bytes())
}

/// The checksum of the fields of `node.toml`, in hexadecimal.
fn sum_of(format: u32, node: &str, is_new: bool) -> String {
    let new = if is_new { " new" } else { "" };
    let sum = checksum(NODE.as_bytes(), format!("{format} {node}{new}").as_bytes());
    format!("{:016x}", u64::from_le_bytes(sum))
}

/// Options for files that only the owner may read: a data directory contains models and schemas.
pub fn private() -> OpenOptions {
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options
}

/// Creates a directory and its parents durably, accessible only to the owner.
pub fn create(dir: &Path) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    create(parent)?;

    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    match builder.create(dir) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists || !dir.is_dir() => Err(error),
        _ => sync(parent),
    }
}

/// Makes the entries of a directory durable.
pub(super) fn sync(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Writes a file atomically and durably, readable only by the owner.
pub fn write_atomically(dir: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    let temporary = dir.join(format!("{name}{TEMPORARY}"));
    let written = write_synced(&temporary, bytes).and_then(|()| fs::rename(&temporary, dir.join(name)));
    if written.is_err() {
        // The file may occupy the last free bytes of the disk. If removing it fails, the next start removes
        // it.
        let _ = fs::remove_file(&temporary);
    }
    written?;
    sync(dir)
}

fn write_synced(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = private().write(true).create(true).truncate(true).open(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

/// The suffix of incomplete files.
pub(super) const TEMPORARY: &str = ".part";

/// Cryptographically random bytes, for keys and tokens.
pub(super) fn random_bytes() -> Result<[u8; 32]> {
    let random = generate(&SystemRandom::new())
        .map_err(|_| Error::internal("failed to get random numbers from the system"))?;
    Ok(random.expose())
}

/// A random non-zero id. The standard library's hasher is keyed with randomness from the operating system.
pub(super) fn random() -> u64 {
    loop {
        let random = RandomState::new().hash_one("embergrid");
        if random != 0 {
            return random;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_of_another_format_is_rejected_and_not_called_damaged() {
        for format in [FORMAT - 1, FORMAT + 1] {
            let text =
                format!("format = {format}\nnode = \"ab\"\nsum = \"{}\"\n", sum_of(format, "ab", false));
            let error = read_node("node.toml", text.as_bytes()).err().unwrap();
            assert!(error.message.contains(&format!("has format {format},")), "{error}");
            assert!(error.hint.unwrap().contains("map export"));
        }
    }
}
