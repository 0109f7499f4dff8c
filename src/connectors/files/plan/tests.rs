use embergrid_catalog::Split;
use embergrid_types::SplitId;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    known::{DOUBT_US, MEMORY_US},
    *,
};
use crate::files::{
    Object,
    content::LogBytes,
    framing::Checksum,
    listing::{Body, tag},
};

/// Path, inode and content, in which each letter is a record. Inode 0 makes it a lake file.
type Stored = (&'static str, u32, &'static str);

/// Contents by version. One that ends with `?` cannot be read.
impl Contents for BTreeMap<u64, &'static str> {
    fn offset(&mut self, file: &Arc<File>, from: Offset, upto: u64) -> Option<Offset> {
        let text = self[&file.version].as_bytes();
        let mut checksum = Checksum::at(from);
        checksum.update(&text[from.major as usize..text.len().min(upto as usize)]);
        (!text.ends_with(b"?")).then(|| checksum.offset())
    }
}

/// A source with its catalog and watermarks.
#[derive(Default)]
struct World {
    registry: Registry,
    finished: BTreeMap<u64, Arc<str>>,
    splits: BTreeMap<SplitId, (Split, Offset)>,
    last_id: u64,
    contents: BTreeMap<u64, &'static str>,
    now_us: u64,
    releases: bool,
    read: String,
    findings: BTreeSet<Finding>,
}

impl World {
    fn list(&mut self, files: &[Stored]) -> Listing {
        let mut listing = Listing { has_match: !files.is_empty(), ..Listing::default() };
        for &(path, inode, text) in files {
            let object =
                Object { path: path.into(), size: text.len() as u64, version: format!("{inode}{text}") };
            let mut file = File::of_object(object);
            if inode > 0 {
                let body = Body::Log(LogBytes { is_plain: !path.ends_with(".gz"), ..LogBytes::default() });
                file = File {
                    id: inode.into(),
                    inode,
                    fingerprint: xxh3_64(&text.as_bytes()[..1]),
                    body,
                    ..file
                };
                file.is_active = !path.contains('.');
                listing.paths.insert(tag(path), (path.into(), inode));
            }
            self.contents.insert(file.version, text);
            listing.files.push(Arc::new(file));
        }
        listing
    }

    fn see(&mut self, files: &[Stored], losses: Losses) {
        let listing = self.list(files);
        self.findings.clear();
        for _ in 0..3 {
            let plan = plan(&mut self.registry, &listing, &mut self.contents, losses, self.now_us);
            self.findings.extend(plan.findings);
            let change = self.registry.checkpoint();
            self.splits.retain(|id, _| !change.close.contains(id));
            self.finished.retain(|key, _| !change.forget.contains(key));
            self.finished.extend(change.finish);
            plan.waiting.into_iter().for_each(|waiting| self.open(waiting));
            self.read();
        }
    }

    fn open(&mut self, Waiting { file, kinship }: Waiting) {
        self.findings.extend((kinship == Kinship::Alike).then(|| Finding::Alike(file.name.clone())));
        let key = match kinship {
            Kinship::Known(key) => key,
            _ => self.registry.add(&file, Offset::ZERO, Extent::Unread),
        };
        self.last_id += 1;
        let id = SplitId(self.last_id);
        let split = self.registry.split(key).unwrap();
        self.registry.track(id, &split, split.start, split.start);
        self.splits.insert(id, (split.clone(), split.start));
    }

    fn read(&mut self) {
        for (id, (_, watermark)) in &mut self.splits {
            let mut entries = self.registry.entries.values_mut();
            let entry =
                entries.find(|entry| entry.split.as_ref().is_some_and(|split| split.id == *id)).unwrap();
            if let Some(file) = entry.unread().cloned() {
                self.read.extend(self.contents[&file.version].chars().skip(watermark.major as usize));
                entry.advance(self.contents.offset(&file, entry.file_checkpoint.end, u64::MAX).unwrap());
                entry.drain(&file);
                *watermark = entry.file_checkpoint.end.max(*watermark);
            }
            entry.split.as_mut().unwrap().is_released = self.releases;
        }
    }

    fn restart(&mut self) {
        self.registry = Registry::new(&self.finished).unwrap();
        for (id, (split, watermark)) in &self.splits {
            self.registry.track(*id, split, split.start, *watermark).unwrap();
        }
    }
}

/// Checks the records and the last findings, with open and with finished files, with and without restarts
/// between the steps.
#[track_caller]
fn check(steps: &[&[Stored]], records: &str, findings: &[Finding]) {
    for (releases, restarts) in [(false, false), (true, false), (true, true), (false, true)] {
        let mut world = World { releases, ..World::default() };
        let is_loss = |finding: &Finding| matches!(finding, Finding::Lost(_));
        let mut had_loss = false;
        for files in steps {
            if restarts {
                had_loss |= world.findings.iter().any(is_loss);
                world.restart();
            }
            world.see(files, Losses::Report);
        }
        assert_eq!(world.read, records, "{releases} {restarts}");
        // A new task cannot know that an open split was read to its end, nor since when its file is lost.
        world.findings.retain(|finding| releases || !restarts || !is_loss(finding));
        if releases || !had_loss {
            assert_eq!(Vec::from_iter(world.findings), findings, "{releases} {restarts}");
        }
    }
}

const FIRST: &[Stored] = &[("a", 1, "abc")];

#[test]
fn a_rotated_log_is_continued() {
    check(&[FIRST, &[("a.1", 1, "abcd"), ("a", 2, "e")]], "abcde", &[]);
    check(&[FIRST, &[("a.1", 2, "abcd"), ("a", 1, "e")]], "abcde", &[]);
    check(&[FIRST, &[("a.2.gz", 3, "abcd"), ("a.1.gz", 1, "e"), ("a", 2, "f")]], "abcdef", &[]);
    check(&[FIRST, &[("a", 2, "abcd")]], "abcd", &[]);
}

#[test]
fn two_forms_of_one_log_are_read_once() {
    check(&[&[("a.1.gz", 2, "abc"), ("a.1", 1, "abc")], &[("a.1.gz", 2, "abc")]], "abc", &[]);
    check(&[&[("a.1", 2, "a"), ("a", 1, "abc")], &[("a.1", 2, "abcd"), ("a", 1, "e")]], "abcde", &[]);
    check(&[FIRST, &[("a", 1, "abc"), ("b", 2, "abc")]], "abc", &[Finding::Copy("b".into())]);
}

#[test]
fn a_copy_may_lack_the_last_records_that_were_read() {
    check(&[FIRST, &[("a.1", 2, "ab"), ("a", 1, "d")], &[("a.1.gz", 3, "ab"), ("a", 1, "d")]], "abcd", &[]);
    check(&[&[("a.gz", 2, "ab"), ("a", 1, "abc")], &[("a.gz", 2, "ab")]], "abc", &[]);
}

#[test]
fn a_rewritten_log_is_read_and_reported() {
    let findings = [Finding::Replaced("a".into()), Finding::Alike("a".into())];
    for (inode, text) in [(1, "axc"), (2, "axc"), (1, "ax"), (1, "axcd")] {
        check(&[FIRST, &[("a", inode, text)]], &format!("abc{text}"), &findings);
    }
    check(&[FIRST, &[("a", 1, "axc")], &[("a", 1, "axcd")]], "abcaxcd", &[]);
}

#[test]
fn logs_with_one_first_line_are_told_apart() {
    let findings = [Finding::Alike("a".into())];
    check(&[FIRST, &[("a.1", 2, "abcd"), ("a", 1, "axyz")]], "abcdaxyz", &findings);
}

#[test]
fn the_equal_of_a_deleted_file_is_reported() {
    for inode in [1, 2] {
        check(&[FIRST, &[], &[("b", inode, "abcd")]], "abcd", &[Finding::Continued("b".into(), 3)]);
    }
}

#[test]
fn a_loss_is_reported_until_it_is_accepted() {
    let mut world = World::default();
    let other = &[("b", 2, "x")];
    world.see(FIRST, Losses::Report);
    for _ in 0..2 {
        world.restart();
        world.see(other, Losses::Report);
        assert_eq!(world.findings, [Finding::Lost("a".into())].into());
    }
    world.see(other, Losses::Accept);
    // A file that goes after it was read is no loss.
    world.see(&[], Losses::Report);
    world.restart();
    world.see(&[], Losses::Report);
    assert_eq!((&*world.read, world.findings.len(), world.splits.len()), ("abcx", 0, 0));
}

#[test]
fn a_log_that_goes_during_a_stop_is_reported() {
    let active = ("a", 1, "a");
    let rotated = ("a.1", 2, "b");
    let new = ("c", 3, "c");
    for (before, after, is_gap) in [
        (&[active, rotated][..], rotated, true),
        (&[active, rotated], active, false),
        (&[rotated], new, true),
        (&[("lake", 0, "a")], new, false),
    ] {
        for stops in [true, false] {
            let mut world = World { releases: true, ..World::default() };
            world.see(before, Losses::Report);
            if stops {
                world.restart();
            }
            world.see(&[], Losses::Report);
            assert!(world.findings.is_empty());
            world.see(&[after], Losses::Report);
            assert_eq!(world.findings.contains(&Finding::Gap), is_gap && stops, "{before:?} {after:?}");
        }
    }
}

#[test]
fn files_are_remembered_while_none_matches() {
    let mut world = World { releases: true, ..World::default() };
    for files in [FIRST, &[], &[], FIRST, &[], &[("b", 2, "x")]] {
        world.now_us += MEMORY_US;
        world.see(files, Losses::Report);
    }
    assert_eq!((&*world.read, world.finished.len()), ("abcx", 1));
}

#[test]
fn a_lake_file_may_grow_or_return_but_not_change() {
    for (first, second) in [("a\n", "a\nb"), ("a", "a\nb"), ("a", "a\r\nb")] {
        check(&[&[("a", 0, first)], &[("a", 0, second)]], second, &[]);
    }
    check(&[&[("a", 0, "ab")], &[], &[("a", 0, "ab")]], "ab", &[]);
    let mut world = World::default();
    world.see(&[("a", 0, "ab")], Losses::Report);
    for losses in [Losses::Report, Losses::Report, Losses::Accept] {
        world.see(&[("a", 0, "x")], losses);
        assert_eq!(world.findings.contains(&Finding::Changed("a".into())), losses == Losses::Report);
        world.restart();
    }
    for files in [&[("a", 0, "x")][..], &[], &[("a", 0, "y")]] {
        world.see(files, Losses::Report);
    }
    assert_eq!(world.read, "aby");
}

#[test]
fn a_longer_last_line_is_a_change() {
    for (inode, read, finding) in
        [(0, "ab", Finding::Changed("a.gz".into())), (1, "ababc", Finding::Replaced("a.gz".into()))]
    {
        let mut world = World::default();
        world.see(&[("a.gz", inode, "ab")], Losses::Report);
        world.see(&[("a.gz", inode, "abc")], Losses::Report);
        assert_eq!((&*world.read, world.findings.contains(&finding)), (read, true));
    }
}

#[test]
fn content_that_returns_to_its_path_is_a_new_version() {
    for (other, inodes) in [("ax", [1, 1]), ("ax", [2, 3]), ("x", [2, 1])] {
        let mut world = World::default();
        for file in [("a", 1, "ab"), ("a", inodes[0], other), ("a", inodes[1], "abc")] {
            world.see(&[file], Losses::Report);
        }
        assert_eq!(world.read, format!("ab{other}abc"));
    }
}

#[test]
fn an_unreadable_successor_is_awaited_briefly() {
    let mut world = World::default();
    world.see(FIRST, Losses::Report);
    for (now_us, findings) in [(0, 0), (DOUBT_US - 1, 0), (DOUBT_US, 1)] {
        world.now_us = now_us;
        world.see(&[("a.1.gz", 2, "a?"), ("a", 3, "d")], Losses::Report);
        assert_eq!((&*world.read, world.findings.len()), ("abcd", findings));
    }
}
