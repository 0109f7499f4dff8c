//! The plan of a file source: which listed file is which split, and what to open, close and forget. No I/O.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use embergrid_base::types::{Offset, SplitId};
use embergrid_core::catalog::{MAX_SPLITS, Split, SplitChange};

/// The most splits that one change opens.
const GROUP: usize = 64;
/// The bits of a log file's key that come from its inode. The others come from its first record.
const INODE_BITS: u64 = (1 << 24) - 1;
/// Flags the entry of a finished file that was missing while no file matched. The directory may have been a mount point without
/// its file system, so the file is not forgotten. But if it returns changed, it is a new one.
const ABSENT: u64 = 1 << 63;

/// The key of a log file. Files that begin alike have adjacent keys.
pub(super) fn log_key(head: u64, inode: u64) -> u64 {
    (head & !INODE_BITS) | inode_tag(inode)
}

pub(super) fn inode_tag(inode: u64) -> u64 {
    xxhash_rust::xxh3::xxh3_64(&inode.to_le_bytes()) & INODE_BITS
}

/// The keys of the log files that have the same first record as this one.
pub(super) fn same_head(key: u64) -> std::ops::RangeInclusive<u64> {
    key & !INODE_BITS..=key | INODE_BITS
}

/// The state of a file's content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Content {
    /// A log file grows.
    Log,
    /// A lake file keeps the version with this hash.
    Immutable(u64),
}

impl Content {
    /// The content of a lake file with this version.
    pub(super) fn of_version(version: &str) -> Self {
        Content::Immutable(xxhash_rust::xxh3::xxh3_64(version.as_bytes()) & !ABSENT)
    }
}

/// A listed file.
#[derive(Clone, Debug)]
pub(super) struct File {
    pub(super) path: String,
    /// Its identity: a [`log_key`], or the hash of a lake file's path.
    pub(super) key: u64,
    pub(super) size: u64,
    pub(super) content: Content,
    /// Whether it may become a new split. Otherwise it can only continue one.
    pub(super) is_wanted: bool,
    /// Whether it is a known log file that has no line break where reading stopped.
    pub(super) is_rewritten: bool,
}

impl File {
    /// The identity of its split. That of a lake file includes the version.
    pub(super) fn identity(&self) -> String {
        match self.content {
            Content::Log => format!("{:016x}", self.key),
            Content::Immutable(version) => format!("{:016x}:{version:016x}", self.key),
        }
    }

    fn split(&self, start: u64) -> Split {
        Split { name: self.path.clone(), identity: self.identity(), start: Offset::new(start) }
    }

    /// Its entry among the finished files, once it is read up to `end`.
    pub(super) fn finished(&self, end: u64) -> (u64, u64) {
        match self.content {
            Content::Log => (self.key, end.min(self.size)),
            Content::Immutable(version) => (self.key, version),
        }
    }
}

/// The files of one listing.
#[derive(Default)]
pub(super) struct Listing {
    /// In reading order, each key once.
    pub(super) files: Vec<File>,
    /// The [tags](inode_tag) of all listed log files, also of those without a whole record.
    pub(super) inodes: BTreeSet<u64>,
    /// Whether any file matches, even an empty one.
    pub(super) has_match: bool,
    /// The matching log files whose first record is incomplete. They have no key, and so are not among `files`.
    pub(super) tails: Vec<Tail>,
}

/// An incomplete record at the end of a log file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Tail {
    pub(super) path: String,
    /// The position of its first byte.
    pub(super) start: u64,
}

/// The progress of an open split.
#[derive(Clone, Debug)]
pub(super) struct Progress {
    pub(super) path: String,
    pub(super) key: u64,
    pub(super) content: Content,
    /// The offset of the last record that was read.
    pub(super) end: u64,
    /// The offset that an earlier task is known to have read. It is beyond `end` while records are read again.
    pub(super) furthest: u64,
    /// The size of the file when it was last read to its end; none while it has unread records.
    pub(super) drained: Option<u64>,
    /// Whether the records up to `end` are no longer needed.
    pub(super) is_released: bool,
}

impl Progress {
    /// None if the identity is not that of a file.
    pub(super) fn new(split: &Split, end: u64) -> Option<Self> {
        let hex = |text| u64::from_str_radix(text, 16).ok();
        let (key, content) = match split.identity.split_once(':') {
            Some((key, version)) => (hex(key)?, Content::Immutable(hex(version)?)),
            None => (hex(&split.identity)?, Content::Log),
        };
        Some(Progress {
            path: split.name.clone(),
            key,
            content,
            end,
            furthest: end,
            drained: None,
            is_released: false,
        })
    }

    /// The offset up to which any task has read.
    fn position(&self) -> u64 {
        self.end.max(self.furthest)
    }

    /// Its entry among the finished files, if the file itself is not listed.
    fn absent(&self) -> (u64, u64) {
        match self.content {
            Content::Log => (self.key, self.position() | ABSENT),
            Content::Immutable(version) => (self.key, version | ABSENT),
        }
    }
}

/// The keys of all known files, each log file with the position up to which it was read.
pub(super) fn positions(
    open: &BTreeMap<SplitId, Progress>,
    finished: &BTreeMap<u64, u64>,
) -> BTreeMap<u64, u64> {
    let mut positions: BTreeMap<_, _> = finished.iter().map(|(key, mark)| (*key, mark & !ABSENT)).collect();
    positions.extend(open.values().map(|split| (split.key, split.position())));
    positions
}

/// The reason why records are missing, with the path of the file.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Loss {
    Vanished(String),
    Changed(String),
}

/// The next steps of a source. Files are given by their index in the listing.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// It gives up the records of `losses`, so it needs the user's consent if there are any.
    pub(super) change: SplitChange,
    /// The file of each split in `change.open`.
    pub(super) opened: Vec<usize>,
    /// The files with unread bytes, and their open splits.
    pub(super) unread: BTreeMap<usize, SplitId>,
    /// The unread bytes of the files that have no split yet.
    pub(super) waiting_bytes: u64,
    pub(super) losses: Vec<Loss>,
    /// The incomplete records at which reading has stopped.
    pub(super) tails: Vec<Tail>,
    /// Whether the file of an open split is missing for the first time. Later files must wait for another listing.
    pub(super) is_in_doubt: bool,
}

/// The memory between listings.
#[derive(Default)]
pub(super) struct Planner {
    /// The known files that the last listing lacked. A listing can miss a file that is being renamed, so it takes two.
    missed: BTreeSet<u64>,
    /// The sizes of finished log files that end in an incomplete record. They are not opened again until they grow.
    incomplete: BTreeMap<u64, u64>,
}

impl Planner {
    pub(super) fn plan(
        &mut self,
        listing: &Listing,
        open: &BTreeMap<SplitId, Progress>,
        finished: &BTreeMap<u64, u64>,
    ) -> Plan {
        let known = open.values().map(|split| split.key).chain(finished.keys().copied()).collect();
        let (located, missed) = (locate(listing, &known), std::mem::take(&mut self.missed));
        self.missed = known.into_iter().filter(|key| !located.contains_key(key)).collect();
        self.incomplete.retain(|key, _| finished.contains_key(key));
        // The files that need a split, with its start.
        let mut starts: BTreeMap<usize, u64> = listing
            .files
            .iter()
            .enumerate()
            .filter(|(_, file)| file.is_wanted)
            .map(|(at, _)| (at, 0))
            .collect();
        for at in located.values() {
            starts.remove(at);
        }
        let is_vacant = !listing.files.iter().any(|file| file.is_wanted);
        let mut plan = Plan { tails: listing.tails.clone(), ..Plan::default() };
        for (&id, split) in open {
            match located.get(&split.key) {
                Some(&at) => self.plan_open(&mut plan, &mut starts, (id, split), (at, &listing.files[at])),
                None if !missed.contains(&split.key) => plan.is_in_doubt = true,
                None if split.drained.is_none() || split.is_released => {
                    plan.losses.extend(split.drained.is_none().then(|| Loss::Vanished(split.path.clone())));
                    plan.change.close.push(id);
                    plan.change.finish.extend((is_vacant && split.position() > 0).then(|| split.absent()));
                }
                None => {}
            }
        }
        let open_keys: BTreeSet<_> = open.values().map(|split| split.key).collect();
        for (&key, &mark) in finished.iter().filter(|(key, _)| !open_keys.contains(key)) {
            match located.get(&key) {
                Some(&at) => {
                    self.plan_finished(&mut plan, &mut starts, (key, mark), (at, &listing.files[at]))
                }
                None if !missed.contains(&key) => {}
                None if is_vacant => {
                    plan.change.finish.extend((mark & ABSENT == 0).then_some((key, mark | ABSENT)))
                }
                None => plan.change.forget.push(key),
            }
        }
        let free = (MAX_SPLITS + plan.change.close.len()).saturating_sub(open.len()).min(GROUP);
        for (at, start) in starts {
            let file = &listing.files[at];
            plan.waiting_bytes += file.size.saturating_sub(start);
            if plan.opened.len() < free {
                plan.opened.push(at);
                plan.change.open.push(file.split(start));
            }
        }
        plan
    }

    fn plan_open(
        &mut self,
        plan: &mut Plan,
        starts: &mut BTreeMap<usize, u64>,
        (id, split): (SplitId, &Progress),
        (at, file): (usize, &File),
    ) {
        if file.content == Content::Log && split.drained.is_some_and(|size| size > split.end) {
            plan.tails.push(Tail { path: file.path.clone(), start: split.end });
        }
        // A copy may lack the last records that were read from its original.
        let has_shrunk =
            file.content == Content::Log && file.key == split.key && file.size < split.position();
        if has_shrunk || file.is_rewritten || file.content != split.content {
            plan.change.close.push(id);
            give_up_changed(plan, starts, at, file);
        } else if split.drained != Some(file.size) {
            plan.unread.insert(at, id);
        } else if split.is_released {
            plan.change.close.push(id);
            plan.change.finish.push(file.finished(split.end));
            plan.change.forget.extend((file.key != split.key).then_some(split.key));
            if file.content == Content::Log && file.size > split.end {
                self.incomplete.insert(file.key, file.size);
            }
        }
    }

    fn plan_finished(
        &self,
        plan: &mut Plan,
        starts: &mut BTreeMap<usize, u64>,
        (key, mark): (u64, u64),
        (at, file): (usize, &File),
    ) {
        let (was_absent, mark) = (mark & ABSENT != 0, mark & !ABSENT);
        if file.is_rewritten || file.key == key && file.finished(mark).1 != mark {
            if !was_absent {
                return give_up_changed(plan, starts, at, file);
            }
            plan.change.forget.push(key);
            return starts.extend(file.is_wanted.then_some((at, 0)));
        }
        if file.key != key || was_absent {
            plan.change.forget.push(key);
            plan.change.finish.push(file.finished(mark));
        }
        if self.incomplete.get(&key) == Some(&file.size) {
            plan.tails.push(Tail { path: file.path.clone(), start: mark });
        } else if file.content == Content::Log && file.size > mark {
            starts.insert(at, mark);
        }
    }
}

/// A truncated log file is read again from its start. The new version of a lake file is not read.
fn give_up_changed(plan: &mut Plan, starts: &mut BTreeMap<usize, u64>, at: usize, file: &File) {
    plan.losses.push(Loss::Changed(file.path.clone()));
    plan.change.finish.push(file.finished(0));
    if file.content == Content::Log {
        starts.insert(at, 0);
    }
}

/// The file of each known key: the one with that key, or else its copy.
///
/// A copy is an unknown file with the same first record, while the inode of the original is listed with other content.
fn locate(listing: &Listing, known: &BTreeSet<u64>) -> BTreeMap<u64, usize> {
    let (mut located, mut unknown): (BTreeMap<_, _>, BTreeMap<_, _>) = listing
        .files
        .iter()
        .enumerate()
        .map(|(at, file)| (file.key, at))
        .partition(|(key, _)| known.contains(key));
    for &key in known {
        if !located.contains_key(&key)
            && listing.inodes.contains(&(key & INODE_BITS))
            && let Some((&copy, &at)) =
                unknown.range(same_head(key)).max_by_key(|(_, at)| listing.files[**at].size)
        {
            unknown.remove(&copy);
            located.insert(key, at);
        }
    }
    located
}

/// The reading order of log files: by name, but `a.log.2`, `a.log.1` and `a.log-20270131` come before `a.log`.
pub(super) fn log_order(path: &str) -> (&str, bool, Reverse<u16>, &str) {
    let stem = path.trim_end_matches(|c: char| c.is_ascii_digit() || matches!(c, '.' | '-' | '_'));
    let suffix = &path[stem.len()..];
    let number = suffix
        .strip_prefix('.')
        .filter(|digits| digits.len() <= 3 && !digits.starts_with('0'))
        .and_then(|digits| digits.parse().ok());
    (stem, suffix.is_empty(), Reverse(number.unwrap_or(0)), suffix)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: SplitId = SplitId(1);

    fn log(path: &str, head: u64, inode: u64, size: u64) -> File {
        File {
            path: path.into(),
            key: log_key(head << 32, inode),
            size,
            content: Content::Log,
            is_wanted: true,
            is_rewritten: false,
        }
    }

    fn listing(files: &[File]) -> Listing {
        let inodes = files.iter().map(|file| file.key & INODE_BITS).collect();
        Listing { files: files.to_vec(), inodes, ..Listing::default() }
    }

    fn reading(
        file: &File,
        end: u64,
        drained: Option<u64>,
        is_released: bool,
    ) -> BTreeMap<SplitId, Progress> {
        [(ID, Progress { drained, is_released, ..Progress::new(&file.split(0), end).unwrap() })].into()
    }

    fn plan(files: &[File], open: &BTreeMap<SplitId, Progress>, finished: &[(u64, u64)]) -> Plan {
        let (mut planner, finished) = (Planner::default(), finished.iter().copied().collect());
        planner.plan(&listing(files), open, &finished);
        planner.plan(&listing(files), open, &finished)
    }

    #[test]
    fn a_renamed_or_copied_file_continues_its_split() {
        let open = reading(&log("a", 1, 1, 50), 50, Some(50), false);
        for files in [[log("a.1", 1, 1, 80), log("a", 2, 2, 9)], [log("a.1", 1, 2, 80), log("a", 2, 1, 9)]] {
            let plan = plan(&files, &open, &[]);
            assert_eq!((plan.unread, plan.change.open), ([(0, ID)].into(), vec![files[1].split(0)]));
        }
    }

    #[test]
    fn a_file_that_only_begins_alike_is_new() {
        let other = [log("a", 1, 2, 80)];
        let plan = plan(&other, &reading(&log("a", 1, 1, 50), 50, Some(50), false), &[]);
        assert_eq!((plan.unread.len(), plan.change.open), (0, vec![other[0].split(0)]));
    }

    #[test]
    fn a_released_file_closes_and_is_reopened_where_it_ended() {
        let file = [log("a", 1, 1, 50)];
        assert_eq!(plan(&file, &reading(&file[0], 50, Some(50), false), &[]).change, SplitChange::default());
        let closed = plan(&file, &reading(&file[0], 50, Some(50), true), &[]).change;
        assert_eq!((closed.close, &closed.finish[..]), (vec![ID], &[(file[0].key, 50)][..]));
        assert_eq!(plan(&file, &BTreeMap::new(), &closed.finish).change, SplitChange::default());
        for files in [[log("a", 1, 1, 70), log("b", 2, 2, 9)], [log("a.1", 1, 2, 70), log("a", 2, 1, 9)]] {
            assert_eq!(plan(&files, &BTreeMap::new(), &closed.finish).change.open[0], files[0].split(50));
        }
        assert_eq!(plan(&[], &BTreeMap::new(), &closed.finish).change.finish, [(file[0].key, 50 | ABSENT)]);
        assert_eq!(plan(&[log("b", 2, 2, 9)], &BTreeMap::new(), &closed.finish).change.forget, [file[0].key]);
    }

    #[test]
    fn files_are_remembered_while_none_matches() {
        let (file, stray) = (log("a", 1, 1, 50), [File { is_wanted: false, ..log("README", 2, 2, 9) }]);
        for open in [reading(&file, 50, Some(50), true), reading(&file, 50, None, false)] {
            let closed = plan(&stray, &open, &[]).change;
            assert_eq!(closed.close, [ID]);
            assert_eq!(plan(&stray, &BTreeMap::new(), &closed.finish).change, SplitChange::default());
            let back = plan(std::slice::from_ref(&file), &BTreeMap::new(), &closed.finish).change;
            assert_eq!((back.open, back.finish), (vec![], vec![(file.key, 50)]));
        }
    }

    #[test]
    fn a_namesake_of_a_file_that_was_removed_is_new_even_if_no_other_file_matched() {
        let version = |version| File { content: Content::of_version(version), ..log("a", 1, 1, 50) };
        let absent = plan(&[], &BTreeMap::new(), &[version("monday").finished(0)]).change.finish;
        assert_eq!(plan(&[version("monday")], &BTreeMap::new(), &absent).change.open, []);
        let next = plan(&[version("tuesday")], &BTreeMap::new(), &absent);
        assert_eq!((next.losses, next.change.open), (vec![], vec![version("tuesday").split(0)]));
        assert_ne!(version("monday").identity(), version("tuesday").identity());
    }

    #[test]
    fn an_incomplete_record_is_reported_also_after_its_file_has_closed() {
        let (files, tails) = ([log("a", 1, 1, 50)], [Tail { path: "a".into(), start: 40 }]);
        assert_eq!(plan(&files, &reading(&files[0], 40, None, false), &[]).tails, []);
        let mut planner = Planner::default();
        let open = planner.plan(&listing(&files), &reading(&files[0], 40, Some(50), true), &BTreeMap::new());
        let closed =
            planner.plan(&listing(&files), &BTreeMap::new(), &open.change.finish.into_iter().collect());
        assert_eq!((&open.tails[..], &closed.tails[..]), (&tails[..], &tails[..]));
        assert_eq!(closed.change, SplitChange::default());
    }

    #[test]
    fn unread_bytes_are_lost_once_two_listings_lack_them() {
        let unread = reading(&log("a", 1, 1, 50), 20, None, false);
        let first = Planner::default().plan(&listing(&[]), &unread, &BTreeMap::new());
        assert!(first.is_in_doubt && first.losses.is_empty());
        assert_eq!(plan(&[], &unread, &[]).losses, [Loss::Vanished("a".into())]);
        assert_eq!(plan(&[], &reading(&log("a", 1, 1, 50), 50, Some(50), false), &[]).losses, []);
    }

    #[test]
    fn a_log_that_is_shorter_than_any_watermark_has_changed() {
        let file = [log("a", 1, 1, 30)];
        let open = [(ID, Progress { furthest: 50, ..Progress::new(&file[0].split(0), 0).unwrap() })].into();
        assert_eq!(plan(&file, &open, &[]).losses, [Loss::Changed("a".into())]);
    }

    #[test]
    fn a_changed_lake_file_is_a_loss_and_is_not_read() {
        let version = |version| File { content: Content::Immutable(version), ..log("a", 1, 1, 50) };
        let (open, finished) = (reading(&version(7), 3, None, false), [version(7).finished(0)]);
        for plan in [plan(&[version(8)], &open, &[]), plan(&[version(8)], &BTreeMap::new(), &finished)] {
            assert_eq!(plan.losses, [Loss::Changed("a".into())]);
            assert_eq!((plan.change.finish, plan.opened), (vec![version(8).finished(0)], vec![]));
        }
    }

    #[test]
    fn files_beyond_the_limit_wait() {
        let files: Vec<_> = (0..MAX_SPLITS as u64 + 5).map(|n| log("a", n, n, 10)).collect();
        let progress = |n: usize| (SplitId(n as u64), Progress::new(&files[n].split(0), 0).unwrap());
        let plan = plan(&files, &(0..MAX_SPLITS - 1).map(progress).collect(), &[]);
        assert_eq!((plan.opened, plan.waiting_bytes), (vec![MAX_SPLITS - 1], 60));
    }

    #[test]
    fn rotated_files_come_first() {
        let order =
            ["a.log.10", "a.log.2", "a.log", "b.log-20270130", "b.log-20270131", "b.log", "c1.log", "c2.log"];
        assert!(order.is_sorted_by_key(|path| log_order(path)));
    }
}
