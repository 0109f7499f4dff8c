//! Lists and reads log files, which grow and are rotated meanwhile.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
    ops::Range,
    os::unix::fs::MetadataExt,
    sync::Arc,
};

use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    directory::{Directory, OpenFile, optional},
    framing::{Framer, Layout},
    is_compressed,
    plan::{Content, File, Listing, Tail, inode_tag, log_key, log_order, same_head},
};
use crate::decode::MAX_RECORD_BYTES;
use embergrid_base::types::{Error, Result};
use embergrid_core::catalog::Pattern;

/// The bytes that are tried first, and the most, for the hash of a file's first record.
const HEAD_BYTES: [u64; 2] = [4 << 10, 64 << 10];
/// The bytes at the end of a file that are compared with its possible original, or searched for a line break.
const TAIL_BYTES: u64 = 64 << 10;
/// The most files that a possible copy is compared with: the latest ones that begin alike.
const MAX_ORIGINALS: usize = 8;

/// Inode, time of the last write, and size. A file is read again only when they change.
type Stamp = (u64, (i64, i64), u64);

/// The beginning of a file.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Head {
    /// It has a whole record after its header, and so this key.
    Key(u64),
    /// It has none. Its header and blank lines end at this position.
    Incomplete(u64),
}

/// The log files of a source. All calls but those of `directory` block.
pub(super) struct Logs {
    pub(super) directory: Directory,
    pattern: Pattern,
    layout: Layout,
    /// The heads of the last listing.
    heads: Mutex<HashMap<Stamp, Head>>,
}

impl Logs {
    pub(super) fn new(directory: Directory, pattern: &str, layout: Layout) -> Result<Arc<Self>> {
        Ok(Arc::new(Logs { directory, pattern: Pattern::new(pattern)?, layout, heads: Mutex::default() }))
    }

    /// Lists all files beside those that match, for a rotation may give a file a name that does not.
    pub(super) fn list(&self, known: &BTreeMap<u64, u64>) -> Result<Listing> {
        let cached = std::mem::take(&mut *self.heads.lock());
        let (mut listing, mut heads, mut files) = (Listing::default(), HashMap::new(), BTreeMap::new());
        let mut entries = self.directory.list(&self.pattern.siblings()?)?;
        // Of several names of one file, the last counts.
        entries.sort_by_cached_key(|(path, _)| self.pattern.matches(path));
        for (path, metadata) in entries.into_iter().filter(|(path, _)| !is_compressed(path)) {
            let (inode, size, is_wanted) = (metadata.ino(), metadata.len(), self.pattern.matches(&path));
            let stamp = (inode, (metadata.mtime(), metadata.mtime_nsec()), size);
            let head = match cached
                .get(&stamp)
                .map_or_else(|| self.identify(&path, inode), |head| Ok(Some(*head)))
            {
                Ok(Some(head)) => head,
                Err(error) if is_wanted => return Err(error),
                _ => continue,
            };
            heads.insert(stamp, head);
            listing.inodes.insert(inode_tag(inode));
            listing.has_match |= is_wanted;
            match head {
                Head::Key(key) => {
                    files.insert(
                        key,
                        (
                            File { path, key, size, content: Content::Log, is_wanted, is_rewritten: false },
                            stamp.1,
                        ),
                    );
                }
                Head::Incomplete(start) if is_wanted && size > start => {
                    listing.tails.push(Tail { path, start })
                }
                Head::Incomplete(_) => {}
            }
        }
        *self.heads.lock() = heads;
        for (file, _) in files.values() {
            let mut originals = Vec::new();
            if file.is_wanted && !known.contains_key(&file.key) {
                originals.extend(known.range(same_head(file.key)).filter_map(|(key, _)| files.get(key)));
                originals.sort_unstable_by_key(|(_, written)| Reverse(*written));
            }
            let mut is_wanted = file.is_wanted;
            for (original, _) in originals.into_iter().take(MAX_ORIGINALS) {
                is_wanted = is_wanted && self.differs(file, original)?;
            }
            let is_rewritten =
                known.get(&file.key).map_or(Ok(false), |end| self.is_within_line(file, *end))?;
            listing.files.push(File { is_wanted, is_rewritten, ..file.clone() });
        }
        let matches = |file: &File| self.pattern.matches(&file.path);
        listing.files.sort_by(|a, b| (matches(a), log_order(&a.path)).cmp(&(matches(b), log_order(&b.path))));
        Ok(listing)
    }

    /// The head of a listed file; none if the path now names another file.
    fn identify(&self, path: &str, inode: u64) -> Result<Option<Head>> {
        match optional(self.directory.open(path))? {
            Some(file) if file.metadata()?.ino() == inode => self.head(&file).map(Some),
            _ => Ok(None),
        }
    }

    fn head(&self, file: &OpenFile) -> Result<Head> {
        let (inode, mut end) = (file.metadata()?.ino(), 0);
        for limit in HEAD_BYTES {
            let head = file.read(0..limit)?;
            let (mut framer, mut input) = (Framer::new(self.layout, 0), &head[..]);
            let first = std::iter::from_fn(|| framer.next(&mut input))
                .nth(usize::from(self.layout == Layout::CsvWithHeader));
            match first {
                Some(record) => return Ok(Head::Key(log_key(xxh3_64(&head[..record.end as usize]), inode))),
                None if head.len() as u64 == HEAD_BYTES[1] => {
                    return Ok(Head::Key(log_key(xxh3_64(&head), inode)));
                }
                None => end = framer.end(),
            }
        }
        Ok(Head::Incomplete(end))
    }

    /// Whether a file is certainly not a copy of another. Between copy and truncation, `copytruncate` shows both.
    fn differs(&self, file: &File, original: &File) -> Result<bool> {
        let tail = file.size.saturating_sub(TAIL_BYTES)..file.size;
        let read = |file| self.read_if_listed(file, tail.clone());
        Ok(read(file)?.zip(read(original)?).is_some_and(|(ours, theirs)| ours != theirs))
    }

    /// Whether reading on from a position would certainly begin in the middle of a line.
    fn is_within_line(&self, file: &File, position: u64) -> Result<bool> {
        Ok((1..file.size).contains(&position)
            && self.read_if_listed(file, position - 1..position)?.is_some_and(|before| before != b"\n"))
    }

    /// As [`read`](Self::read); none if the file has been rotated.
    fn read_if_listed(&self, file: &File, range: Range<u64>) -> Result<Option<Vec<u8>>> {
        match self.read(file, range) {
            Err(error) if super::is_outdated(&error) => Ok(None),
            read => read.map(Some),
        }
    }

    /// Some bytes of a file; fewer if it ends before. Fails with `conflict` or `not_found` if it has been rotated.
    pub(super) fn read(&self, file: &File, range: Range<u64>) -> Result<Vec<u8>> {
        let opened = self.directory.open(&file.path)?;
        let bytes = opened.read(range)?;
        // After the read, so that the bytes cannot be those of a file that was truncated and written again.
        if self.head(&opened)? != Head::Key(file.key) {
            return Err(Error::conflict(format!("the file `{}` was rotated while it was read", file.path)));
        }
        Ok(bytes)
    }

    /// The position after the last line break.
    pub(super) fn last_boundary(&self, file: &File) -> Result<u64> {
        for bytes in [TAIL_BYTES, MAX_RECORD_BYTES as u64] {
            let start = file.size.saturating_sub(bytes);
            match self.read(file, start..file.size)?.iter().rposition(|byte| *byte == b'\n') {
                Some(at) => return Ok(start + at as u64 + 1),
                None if start == 0 => return Ok(0),
                None => {}
            }
        }
        Ok(file.size)
    }
}
