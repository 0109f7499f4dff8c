//! Lists the log files of a source: text files on disk, which grow and are rotated.
//!
//! A rotation may rename, move or delete a log before its last lines are read. So the descriptors of matching
//! logs are *held* open from one listing to the next, and a held file stays in the listings for a while after
//! it has lost its path.
//!
//! Each listed file gets a *fingerprint*, the hash of its first record, by which the planner recognizes it
//! under another name, as a copy or compressed. The fingerprint is computed again only when the file has
//! changed. All calls block.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    fs::Metadata,
    os::unix::fs::MetadataExt,
    sync::Arc,
};

use embergrid_catalog::Pattern;
use embergrid_types::{Class, Offset, Result};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{
    content::{Access, Content, LogBytes, SMALL_BUFFER_BYTES, guard},
    directory::{Directory, OpenFile, file_id, version},
    framing::{Framer, Layout},
    is_outdated,
    listing::{Body, File, Listing, Place, stem, tag},
    walk::Found,
};

/// The most descriptors that a source holds. Files without a path are preferred, and then those written last.
const MAX_HELD: usize = 512;
/// The most bytes in the fingerprint of a file.
const HEAD_BYTES: u64 = 64 << 10;
/// A rotated or deleted file is complete after so long without a write. Until then, its writer may not have
/// reopened the log.
const QUIET_US: u64 = 5_000_000;
/// A file that was moved out of the listed directories is followed until it has had no write for so long.
const MOVED_US: u64 = 300_000_000;

/// A file, as it is remembered from one listing to the next.
#[derive(Clone)]
struct Log {
    name: String,
    path: String,
    metadata: Metadata,
    place: Place,
    /// Whether the log matches the source's pattern, or did while it was held.
    is_wanted: bool,
    /// The time of the last listing that showed a write or a rename.
    changed_us: u64,
    handle: Option<Arc<OpenFile>>,
    /// The beginning of this version, once it is read.
    head: Option<Result<Head>>,
}

/// The beginning of a file.
#[derive(Clone, Default)]
struct Head {
    /// The facts about the stored bytes. It holds no descriptor.
    bytes: LogBytes,
    /// The file's fingerprint: the hash of header and first record, if there is a record.
    hash: Option<u64>,
    /// The position of that record or header, if it lacks its line break.
    tail: Option<u64>,
}

/// The log files of a source.
pub(super) struct Logs {
    access: Access,
    directory: Directory,
    pattern: Pattern,
    layout: Layout,
    /// By [`File::id`].
    logs: BTreeMap<u64, Log>,
    listed_us: u64,
}

impl Logs {
    pub(super) fn new(access: &Access, directory: &Directory, pattern: Pattern, layout: Layout) -> Self {
        let access = access.clone();
        let directory = directory.clone();
        Logs { access, directory, pattern, layout, logs: BTreeMap::new(), listed_us: 0 }
    }

    /// Lists the files that match and all others in their directories, since a rotation may give a file any
    /// name. Held files are listed even without a path, at least while their ids are in `unread`.
    pub(super) fn list(&mut self, unread: &BTreeSet<u64>, now_us: u64) -> Result<Listing> {
        let mut listing = Listing::default();
        let mut logs = self.find(&mut listing, now_us)?;
        for (id, earlier) in std::mem::take(&mut self.logs) {
            if let Some(log) = logs.get_mut(&id) {
                log.inherit(earlier);
                continue;
            }
            // The file has left the listed directories.
            let is_followed = !earlier.is_abandoned(self.listed_us) || unread.contains(&id);
            if is_followed && let Some(log) = earlier.unlisted(now_us) {
                logs.insert(id, log);
            }
        }

        self.hold(&mut logs);
        for log in logs.values_mut() {
            self.describe(log, &mut listing, now_us);
        }

        // The order depends on the listing itself, so its files cannot be sorted in place.
        let mut files: Vec<_> = listing.files.iter().collect();
        files.sort_by_cached_key(|&file| (listing.rank(file), file.place, file.modified));
        listing.files = files.into_iter().cloned().collect();

        self.logs = logs;
        self.listed_us = now_us;
        Ok(listing)
    }

    /// Walks the directories, and returns their files by id. Notes the matching paths and the faults in
    /// `listing`.
    fn find(&self, listing: &mut Listing, now_us: u64) -> Result<BTreeMap<u64, Log>> {
        let mut found = self.directory.walk(&self.pattern.siblings()?, listing)?;
        listing.narrow_faults(&self.pattern);

        // A linked log is rotated in the directory of its target, so that directory is listed too. `links`
        // maps each target to its matching link.
        let links: BTreeMap<String, String> = found
            .iter()
            .filter_map(|file| Some((file.target.clone()?, file.path.clone())))
            .filter(|(_, link)| self.pattern.matches(link))
            .collect();
        let target_directories: BTreeSet<_> =
            links.keys().map(|target| target.trim_end_matches(|c| c != '/')).collect();
        for directory in target_directories {
            match self.directory.walk(&Pattern::of_directory(directory)?, &mut Listing::default()) {
                Ok(files) => found.extend(files),
                Err(error) => listing.faults.push((directory.to_owned(), error)),
            }
            self.pattern.check_count(found.len())?;
        }

        let mut logs = BTreeMap::new();
        for Found { path: name, target, metadata } in found {
            let id = file_id(&metadata);
            let is_wanted = self.pattern.matches(&name);
            let path = target.unwrap_or_else(|| name.clone());
            if is_wanted {
                listing.has_match = true;
                listing.paths.insert(tag(&path), (path.clone(), inode(&metadata)));
            } else if logs.contains_key(&id) {
                // The file was already found by another path, such as a matching link.
                continue;
            }

            // The target of a matching link, and its rotations, go by the name of that link.
            let name = match links.get(stem(&path)) {
                Some(link) if !is_wanted => link.clone(),
                _ => name,
            };
            let place = Place::Listed;
            logs.insert(
                id,
                Log { name, path, metadata, place, is_wanted, changed_us: now_us, handle: None, head: None },
            );
        }
        Ok(logs)
    }

    /// Holds the descriptors of up to [`MAX_HELD`] wanted logs, and closes the others.
    fn hold(&self, logs: &mut BTreeMap<u64, Log>) {
        let mut wanted: Vec<_> = logs.iter_mut().filter(|(_, log)| log.is_wanted).collect();
        wanted.sort_by_key(|(_, log)| (log.place, Reverse(log.metadata.mtime())));

        // In reverse order, the surplus descriptors are closed before new ones are opened.
        for (rank, (id, log)) in wanted.into_iter().enumerate().rev() {
            if rank >= MAX_HELD {
                log.handle = None;
            } else if log.handle.is_none() {
                // A failure is reported when the file is read.
                log.handle = self.directory.open_listed(&log.path, *id).ok().map(Arc::new);
            }
        }
    }

    /// Adds a log to the listing: as a file, as an incomplete first record, or as a fault. A log without a
    /// record adds nothing.
    fn describe(&self, log: &mut Log, listing: &mut Listing, now_us: u64) {
        let is_reported = log.is_wanted && log.place == Place::Listed;
        let Head { bytes, hash, tail } = match self.head(log) {
            Ok(head) => head,
            Err(error) => {
                listing.unreadable.insert(inode(&log.metadata));
                if is_reported && !is_outdated(&error) {
                    listing.faults.push((log.name.clone(), error));
                }
                return;
            }
        };

        // With the pattern `app.log*`, `app.log.1` matches too, but it is a rotation of `app.log`.
        let matches = |path: &str| listing.paths.contains_key(&tag(path));
        let stem = stem(&log.path);
        let is_rotated =
            log.place != Place::Listed || !matches(&log.path) || (stem != log.path && matches(stem));
        let is_complete = !bytes.is_plain || (is_rotated && now_us >= log.changed_us + QUIET_US);
        let is_active = bytes.is_plain && !is_rotated;

        // A first record that may still grow gives no stable fingerprint, so the file is not listed yet.
        if !is_complete && let Some(start) = tail {
            if is_reported {
                listing.tails.push((log.name.clone(), start));
            }
        } else if let Some(fingerprint) = hash {
            let bytes = LogBytes { handle: log.handle.clone(), ..bytes };
            listing.files.push(Arc::new(File { fingerprint, is_complete, is_active, ..log.file(bytes) }));
        }
    }

    /// Returns the beginning of a log, which is read once for each version.
    fn head(&self, log: &mut Log) -> Result<Head> {
        if let Some(head) = &log.head {
            return head.clone();
        }

        let handle = match &log.handle {
            Some(handle) => handle.clone(),
            None => Arc::new(self.directory.open_listed(&log.path, file_id(&log.metadata))?),
        };
        let head = self.read_head(log, handle);

        // Invalid content stays invalid until the file changes. After any other error, the next listing tries
        // again.
        let is_lasting = match &head {
            Ok(_) => true,
            Err(error) => error.class == Class::Invalid,
        };
        if is_lasting {
            log.head = Some(head.clone());
        }
        head
    }

    fn read_head(&self, log: &Log, handle: Arc<OpenFile>) -> Result<Head> {
        let hole = handle.leading_zeros(log.metadata.len())?;
        let mut bytes =
            LogBytes { hole, guard: guard(&handle, hole, log.metadata.len() - hole)?, ..LogBytes::default() };
        let file = Arc::new(log.file(LogBytes { handle: Some(handle), ..bytes.clone() }));
        let mut content = Content::open(&self.access, &file, SMALL_BUFFER_BYTES)?;
        bytes.is_plain = !content.is_compressed();

        // The fingerprint covers the header, if there is one, and the first record. A short scan usually
        // finds them.
        let mut framer = Framer::new(self.layout, Offset::ZERO);
        let mut records = Vec::new();
        let wanted = if self.layout == Layout::CsvWithHeader { 2 } else { 1 };
        for upto in [4 << 10, HEAD_BYTES] {
            if records.len() < wanted {
                content.scan(upto, |mut input| {
                    while records.len() < wanted
                        && let Some(record) = framer.next(&mut input)
                    {
                        records.push(record);
                    }
                })?;
            }
        }

        // A record that is still open was either cut off at `HEAD_BYTES`, or lacks its line break.
        let start = framer.end().major;
        let is_long = framer.position() == HEAD_BYTES;
        let mut tail = None;
        if let Some(last) = framer.finish() {
            records.push(last);
            if !is_long {
                tail = Some(start);
            }
        }

        let mut hash = partition_hash(&log.path);
        for record in &records {
            hash = xxh3_64_with_seed(&record.bytes, hash);
        }
        let has_record = records.len() == wanted || is_long;
        Ok(Head { bytes, hash: has_record.then_some(hash), tail })
    }
}

impl Log {
    /// Takes over the state of the same file from the listing before.
    fn inherit(&mut self, earlier: Log) {
        // A renamed log stays wanted only if it was held. Without a descriptor, the inode may belong to
        // another file by now.
        self.is_wanted |= earlier.handle.is_some();
        self.handle = earlier.handle;

        let stamp = |metadata: &Metadata| (metadata.len(), metadata.mtime(), metadata.mtime_nsec());
        let is_unchanged = stamp(&self.metadata) == stamp(&earlier.metadata)
            && self.path == earlier.path
            && self.place == earlier.place;
        if is_unchanged {
            self.changed_us = earlier.changed_us;
            self.head = earlier.head;
        }
    }

    /// Reads the present state of a log that has lost its path through its descriptor. Returns `None` if it
    /// is not held.
    fn unlisted(self, now_us: u64) -> Option<Log> {
        let metadata = self.handle.as_ref()?.metadata().ok()?;
        let place = if metadata.nlink() == 0 { Place::Deleted } else { Place::Moved };
        let mut log = Log { metadata, place, changed_us: now_us, head: None, ..self.clone() };
        log.inherit(self);
        Some(log)
    }

    /// Whether no more writes were expected, at the time of a listing, for a log that has lost its path.
    fn is_abandoned(&self, listed_us: u64) -> bool {
        let is_plain = matches!(&self.head, Some(Ok(head)) if head.bytes.is_plain);
        if !is_plain {
            return true;
        }
        match self.place {
            Place::Listed => false,
            Place::Moved => listed_us >= self.changed_us + MOVED_US,
            Place::Deleted => listed_us >= self.changed_us + QUIET_US,
        }
    }

    /// The log as a [`File`]. The caller fills in `fingerprint`, `is_complete` and `is_active`, which depend
    /// on its content.
    fn file(&self, bytes: LogBytes) -> File {
        let metadata = &self.metadata;
        File {
            name: self.name.clone(),
            path: self.path.clone(),
            id: file_id(metadata),
            inode: inode(metadata),
            fingerprint: 0,
            version: xxh3_64_with_seed(version(metadata).as_bytes(), metadata.ino()),
            modified: (metadata.mtime(), metadata.mtime_nsec()),
            size: metadata.len() - bytes.hole,
            place: self.place,
            is_wanted: self.is_wanted,
            is_complete: false,
            is_active: false,
            body: Body::Log(bytes),
        }
    }
}

fn inode(metadata: &Metadata) -> u32 {
    tag(metadata.ino().to_le_bytes())
}

/// The hash of the Hive partitions in a path, which are directories such as `day=2027-01-31`. They become
/// fields of the file's records, so equal files in two partitions are no copies.
fn partition_hash(path: &str) -> u64 {
    let partitions: String = path.rsplit('/').skip(1).filter(|name| name.contains('=')).collect();
    xxh3_64(partitions.as_bytes())
}
