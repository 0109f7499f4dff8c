//! The files of one backup, and their checksums.
//!
//! A backup consists of `.model` files, `.rows` files, `metadata.json` and `checksums`, in a [`BackupStore`]
//! such as a directory. [`BackupWriter`] stores the files that a node sends, and writes `checksums` last.
//! [`BackupReader`] checks each file against it. The metadata lists the checksums too, which exposes a file
//! from another backup.

use std::collections::BTreeMap;

use bytes::Bytes;
use embergrid_types::{Class, Error, Result, shown_name};
use serde::Deserialize;
use xxhash_rust::xxh3::xxh3_64;

/// The place of the files of one backup.
pub trait BackupStore: Sync {
    /// The file that lists the others with their XXH3 checksums. It is written last: without it, a backup is
    /// incomplete.
    const CHECKSUMS: &str = "checksums";
    /// The file with the definitions of the cluster's resources, such as maps and models.
    const METADATA: &str = "metadata.json";
    /// The size of the largest file that is read.
    const MAX_FILE_BYTES: u64 = 4 << 30;

    /// The backup's path or URL, for messages.
    fn location(&self) -> String;

    /// Reads a file. It fails with `not_found` if there is none.
    fn read(&self, name: &str) -> impl Future<Output = Result<Bytes>> + Send;

    /// Creates a file, atomically and durably.
    fn write(&self, name: &str, content: Bytes) -> impl Future<Output = Result<()>> + Send;

    /// Removes a file.
    fn remove(&self, name: &str) -> impl Future<Output = Result<()>> + Send;
}

/// The summary of a backup: the parts that are missing from it.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct BackupSummary {
    /// The partitions that were left out.
    pub skipped_partitions: Vec<u16>,
    /// The model versions whose files were left out, as `name@1`.
    pub skipped_models: Vec<String>,
    /// The maps with features that stay null until a backfill job computes them.
    pub awaiting_backfill: Vec<String>,
    /// The maps in which an erasure (the job that removes an entity's data) was unfinished. It must be run
    /// again after a restore.
    pub partly_erased: Vec<String>,
    /// The checksum of each file but the metadata, as the node has sent it.
    files: BTreeMap<String, u64>,
}

impl BackupSummary {
    fn parse(metadata: &[u8]) -> Result<Self> {
        serde_json::from_slice(metadata)
            .map_err(|error| Error::invalid(format!("failed to read the metadata of the backup: {error}")))
    }

    /// The names of the files with models and rows.
    pub fn files(&self) -> impl Iterator<Item = &String> {
        self.files.keys()
    }
}

/// Stores the files of a backup as a node gives them.
#[derive(Debug)]
pub struct BackupWriter<'s, S> {
    store: &'s S,
    checksums: BTreeMap<String, u64>,
    summary: Option<BackupSummary>,
}

impl<'s, S: BackupStore> BackupWriter<'s, S> {
    /// A writer into an empty store.
    pub fn new(store: &'s S) -> Self {
        BackupWriter { store, checksums: BTreeMap::new(), summary: None }
    }

    /// Stores one file.
    pub async fn write(&mut self, name: String, content: Bytes) -> Result<()> {
        check_file_name(&name)?;
        if name == S::METADATA {
            self.summary = Some(BackupSummary::parse(&content)?);
        }

        let checksum = xxh3_64(&content);
        self.store.write(&name, content).await?;
        self.checksums.insert(name, checksum);
        Ok(())
    }

    /// Completes the backup. It first removes the files that the metadata does not list: after a failover,
    /// the node sends a partition again from its start, and files of the first attempt may be left over.
    pub async fn finish(self) -> Result<BackupSummary> {
        let incomplete = || Error::internal("the node has sent an incomplete backup");
        let summary = self.summary.ok_or_else(incomplete)?;
        if summary.files.iter().any(|(name, checksum)| self.checksums.get(name) != Some(checksum)) {
            return Err(incomplete());
        }

        let mut list = String::new();
        for (name, checksum) in &self.checksums {
            match name == S::METADATA || summary.files.contains_key(name) {
                true => list += &format!("{checksum:016x}  {name}\n"),
                false => self.store.remove(name).await?,
            }
        }

        self.store.write(S::CHECKSUMS, list.into()).await.map(|()| summary)
    }
}

/// A complete backup, whose files are checked as they are read.
#[derive(Debug)]
pub struct BackupReader<S> {
    store: S,
    checksums: BTreeMap<String, u64>,
    summary: BackupSummary,
}

impl<S: BackupStore> BackupReader<S> {
    /// Reads the list of files, and checks that they are those which the metadata names.
    ///
    /// # Errors
    /// `invalid` if the backup is incomplete or damaged.
    pub async fn open(store: S) -> Result<Self> {
        let list = store.read(S::CHECKSUMS).await.map_err(|error| match error.class {
            Class::NotFound => Error::invalid(format!(
                "`{}` is not a complete backup: it has no file `checksums`",
                store.location()
            ))
            .hint(
                "name one that has finished; those of a schedule are in subdirectories, named by their times",
            ),
            _ => error,
        })?;

        let mut backup =
            BackupReader { store, checksums: BTreeMap::new(), summary: BackupSummary::default() };
        for line in String::from_utf8_lossy(&list).lines() {
            let entry = parse_checksum_line(line);
            let (name, checksum) = entry.ok_or_else(|| backup.refusal(S::CHECKSUMS, "is damaged"))?;
            backup.checksums.insert(name, checksum);
        }

        // The metadata and the list must agree on all other files.
        backup.summary = BackupSummary::parse(&backup.read(S::METADATA).await?)?;
        let listed = &backup.summary.files;
        let found = &backup.checksums;
        if let Some(name) = listed.keys().find(|name| !found.contains_key(*name)) {
            return Err(backup.refusal(name, "is missing from `checksums`"));
        }
        match found.keys().find(|name| *name != S::METADATA && listed.get(*name) != found.get(*name)) {
            Some(name) => Err(backup.refusal(name, "does not belong to this backup")),
            None => Ok(backup),
        }
    }

    /// The parts that are missing from it.
    pub fn summary(&self) -> &BackupSummary {
        &self.summary
    }

    /// The names of its files in the order of a restore: the models, the metadata, the rows.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        let ending =
            |suffix| self.checksums.keys().map(String::as_str).filter(move |name| name.ends_with(suffix));
        ending(".model").chain([S::METADATA]).chain(ending(".rows"))
    }

    /// Reads one file.
    ///
    /// # Errors
    /// `invalid` if it is missing, or has another checksum.
    pub async fn read(&self, name: &str) -> Result<Bytes> {
        let expected =
            self.checksums.get(name).ok_or_else(|| self.refusal(name, "is missing from `checksums`"))?;
        match self.store.read(name).await {
            Ok(content) if xxh3_64(&content) == *expected => Ok(content),
            Ok(_) => Err(self.refusal(name, "is damaged")),
            Err(error) if error.class == Class::NotFound => Err(self.refusal(name, "is missing")),
            Err(error) => Err(error),
        }
    }

    fn refusal(&self, name: &str, what: &str) -> Error {
        let location = self.store.location();
        Error::invalid(format!(
            "the file `{}/{}` {what}",
            location.trim_end_matches('/'),
            name.escape_debug()
        ))
        .hint("use another copy of the backup, or an earlier one")
    }
}

/// Parses a line of the file `checksums` into a file's name and its checksum.
fn parse_checksum_line(line: &str) -> Option<(String, u64)> {
    let (checksum, name) = line.split_once("  ")?;
    check_file_name(name).ok()?;
    Some((name.to_owned(), u64::from_str_radix(checksum, 16).ok()?))
}

/// Refuses an untrusted name that could lead out of the store.
fn check_file_name(name: &str) -> Result<()> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-".contains(&byte);
    if name.starts_with(|first: char| first.is_ascii_alphanumeric()) && name.bytes().all(is_plain) {
        return Ok(());
    }
    Err(Error::invalid(format!("`{}` is no file of a backup", shown_name(name))))
}
