//! Lists log files, and holds them open so that a rotation cannot take their last lines. All calls block.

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

/// The most descriptors that a source holds: those of the files that were written last.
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
    /// Whether the log matches, or did while it was held.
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
    bytes: LogBytes,
    /// The hash of header and first record, if there is a record.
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

    /// Lists the files that match and all beside them, since a rotation may give a file any name. Held files
    /// are listed even without a path, at least while their ids are in `unread`.
    pub(super) fn list(&mut self, unread: &BTreeSet<u64>, now_us: u64) -> Result<Listing> {
        let mut listing = Listing::default();
        let mut logs = self.find(&mut listing, now_us)?;
        for (id, earlier) in std::mem::take(&mut self.logs) {
            match logs.get_mut(&id) {
                Some(log) => log.inherit(earlier),
                None if earlier.is_abandoned(self.listed_us) && !unread.contains(&id) => {}
                None => logs.extend(earlier.unlisted(now_us).map(|log| (id, log))),
            }
        }
        self.hold(&mut logs);
        for log in logs.values_mut() {
            self.describe(log, &mut listing, now_us);
        }
        let mut files = Vec::from_iter(&listing.files);
        files.sort_by_cached_key(|&file| (listing.rank(file), file.place, file.modified));
        listing.files = files.into_iter().cloned().collect();
        (self.logs, self.listed_us) = (logs, now_us);
        Ok(listing)
    }

    fn find(&self, listing: &mut Listing, now_us: u64) -> Result<BTreeMap<u64, Log>> {
        let mut found = self.directory.walk(&self.pattern.siblings()?, listing)?;
        listing.narrow_faults(&self.pattern);
        let links: BTreeMap<String, String> = (found.iter())
            .filter_map(|file| Some((file.target.clone()?, file.path.clone())))
            .filter(|(_, link)| self.pattern.matches(link))
            .collect();
        // A linked log is rotated in the directory of its target.
        for directory in
            links.keys().map(|target| target.trim_end_matches(|c| c != '/')).collect::<BTreeSet<_>>()
        {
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
                continue;
            }
            let name = links.get(stem(&path)).filter(|_| !is_wanted).cloned().unwrap_or(name);
            let place = Place::Listed;
            logs.insert(
                id,
                Log { name, path, metadata, place, is_wanted, changed_us: now_us, handle: None, head: None },
            );
        }
        Ok(logs)
    }

    fn hold(&self, logs: &mut BTreeMap<u64, Log>) {
        let mut wanted: Vec<_> = logs.iter_mut().filter(|(_, log)| log.is_wanted).collect();
        wanted.sort_by_key(|(_, log)| (log.place, Reverse(log.metadata.mtime())));
        for (rank, (id, log)) in wanted.into_iter().enumerate().rev() {
            if rank >= MAX_HELD {
                log.handle = None;
            } else if log.handle.is_none() {
                // A failure is reported when the file is read.
                log.handle = self.directory.open_listed(&log.path, *id).ok().map(Arc::new);
            }
        }
    }

    fn describe(&self, log: &mut Log, listing: &mut Listing, now_us: u64) {
        let is_reported = log.is_wanted && log.place == Place::Listed;
        let Head { bytes, hash, tail } = match self.head(log) {
            Ok(head) => head,
            Err(error) => {
                listing.unreadable.insert(inode(&log.metadata));
                return listing
                    .faults
                    .extend((is_reported && !is_outdated(&error)).then(|| (log.name.clone(), error)));
            }
        };
        let matches = |path: &str| listing.paths.contains_key(&tag(path));
        let stem = stem(&log.path);
        let is_rotated =
            log.place != Place::Listed || !matches(&log.path) || stem != log.path && matches(stem);
        let is_complete = !bytes.is_plain || is_rotated && now_us >= log.changed_us + QUIET_US;
        let is_active = bytes.is_plain && !is_rotated;
        match (hash, tail.filter(|_| !is_complete)) {
            (_, Some(start)) => listing.tails.extend(is_reported.then(|| (log.name.clone(), start))),
            (Some(head), None) => {
                let bytes = LogBytes { handle: log.handle.clone(), ..bytes };
                listing.files.push(Arc::new(File { head, is_complete, is_active, ..log.file(bytes) }));
            }
            (None, None) => {}
        }
    }

    fn head(&self, log: &mut Log) -> Result<Head> {
        if let Some(head) = &log.head {
            return head.clone();
        }
        let open = || self.directory.open_listed(&log.path, file_id(&log.metadata)).map(Arc::new);
        let head = self.read_head(log, log.handle.clone().map_or_else(open, Ok)?);
        if head.as_ref().err().is_none_or(|error| error.class == Class::Invalid) {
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
        let mut framer = Framer::new(self.layout, Offset::ZERO);
        let mut records = Vec::new();
        let wanted = 1 + usize::from(self.layout == Layout::CsvWithHeader);
        for upto in [4 << 10, HEAD_BYTES] {
            if records.len() < wanted {
                content.scan(upto, |mut input| {
                    let missing = wanted - records.len();
                    records.extend(std::iter::from_fn(|| framer.next(&mut input)).take(missing));
                })?;
            }
        }
        let start = framer.end().major;
        let is_long = framer.position() == HEAD_BYTES;
        let last = framer.finish();
        let tail = (last.is_some() && !is_long).then_some(start);
        records.extend(last);
        let hash = records
            .iter()
            .fold(partition_hash(&log.path), |hash, record| xxh3_64_with_seed(&record.bytes, hash));
        Ok(Head { bytes, hash: (records.len() == wanted || is_long).then_some(hash), tail })
    }
}

impl Log {
    fn inherit(&mut self, earlier: Log) {
        // Without a descriptor, the inode may belong to another file by now.
        self.is_wanted |= earlier.handle.is_some();
        self.handle = earlier.handle;
        let stamp = |metadata: &Metadata| (metadata.len(), metadata.mtime(), metadata.mtime_nsec());
        if (stamp(&self.metadata), &self.path, self.place)
            == (stamp(&earlier.metadata), &earlier.path, earlier.place)
        {
            (self.changed_us, self.head) = (earlier.changed_us, earlier.head);
        }
    }

    /// The log's present state by its descriptor, if it is held.
    fn unlisted(self, now_us: u64) -> Option<Log> {
        let metadata = self.handle.as_ref()?.metadata().ok()?;
        let place = if metadata.nlink() == 0 { Place::Deleted } else { Place::Moved };
        let mut log = Log { metadata, place, changed_us: now_us, head: None, ..self.clone() };
        log.inherit(self);
        Some(log)
    }

    /// Whether the log had neither a path nor a recent write at the time of a listing.
    fn is_abandoned(&self, listed_us: u64) -> bool {
        let is_plain = matches!(&self.head, Some(Ok(head)) if head.bytes.is_plain);
        match self.place {
            _ if !is_plain => true,
            Place::Listed => false,
            Place::Moved => listed_us >= self.changed_us + MOVED_US,
            Place::Deleted => listed_us >= self.changed_us + QUIET_US,
        }
    }

    /// The file, without what its content has to tell.
    fn file(&self, bytes: LogBytes) -> File {
        let metadata = &self.metadata;
        File {
            name: self.name.clone(),
            path: self.path.clone(),
            id: file_id(metadata),
            inode: inode(metadata),
            head: 0,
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

/// The hash of a path's hive partitions. They are fields of its records, so equal files in two partitions are
/// no copies.
fn partition_hash(path: &str) -> u64 {
    xxh3_64(path.rsplit('/').skip(1).filter(|name| name.contains('=')).collect::<String>().as_bytes())
}
