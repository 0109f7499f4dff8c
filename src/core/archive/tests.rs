//! Tests of the choices that the simulator cannot judge: what is compacted, deleted and selected.

use std::{
    pin::pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use embergrid_api::resource::ResourceFile;
use embergrid_base::row::{Builder, Scalar};
use embergrid_catalog::{Catalog, ChangeSet, Command, Founding, Node};
use embergrid_types::{Class, Key, KeyRef, NodeId, Result, Timestamp};

use super::{
    ArchiveReader, DataFile, Day, Image, Manifest, MemoryStore, Selection, Sizes, Store, Table, compaction,
    output::Output,
};
use crate::{
    partition::{MapView, View},
    store::Record,
};

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;
const MIB: u64 = 1 << 20;

const RESOURCES: &str = "
    [connection.lake]
    type = 'files'
    directory = '/lake'
    shared = true
    serves = 'archives'

    [map.payments]
    key = { name = 'id', type = 'i64' }
    events = true
    archive = { connection = 'lake' }
    columns = [
        { name = 'time', type = 'timestamp' },
        { name = 'is_fraud', type = 'bool', nullable = true, label = true },
    ]";

/// An archive whose files the tests write themselves.
struct Archive {
    view: Arc<MapView>,
    store: Arc<dyn Store>,
    manifest: Manifest,
    /// The time at which the next run is archived.
    now: Timestamp,
}

impl Archive {
    fn new() -> Self {
        let node = Node {
            id: NodeId(1),
            name: "one".into(),
            address: "127.0.0.1:7700".into(),
            peer_address: "127.0.0.1:7701".into(),
            ..Node::default()
        };
        let resources = ResourceFile { place: "payments.toml".into(), text: RESOURCES.into() };
        let mut catalog = Catalog::default();
        catalog.apply(&Command::Found(Founding::alone(9, 1, node))).unwrap();
        catalog.apply(&Command::Apply(ChangeSet::parse(&[resources], None).unwrap())).unwrap();

        let map = catalog.map("payments").unwrap();
        Archive {
            view: View::compile(&catalog).unwrap().maps[&map.id].clone(),
            store: Arc::new(MemoryStore::default()),
            manifest: Manifest::empty(
                map.require_archive().unwrap().origin,
                catalog.archive_owner(map).unwrap(),
            ),
            now: noon(100),
        }
    }

    /// A payment at noon of a day, which may have turned out a fraud at noon of another.
    fn payment(&self, id: i64, day: i64, fraud_day: Option<i64>) -> Image {
        let mut row = Builder::new(self.view.map.schema().unwrap());
        row.set_named("time", Scalar::Timestamp(noon(day))).unwrap();
        if let Some(fraud_day) = fraud_day {
            row.set_named("is_fraud", Scalar::Bool(true)).unwrap();
            row.set_named("is_fraud_at", Scalar::Timestamp(noon(fraud_day))).unwrap();
        }

        let record = Record::of(key(id).packed(), &row.finish().unwrap());
        Image { record, sequence: Image::first_sequence(self.manifest.number + 1), is_removed: false }
    }

    fn output(&self) -> Output<'_> {
        let commit = self.manifest.number + 1;
        Output { store: &self.store, view: &self.view, commit, attempt: 0, file_bytes: u64::MAX }
    }

    fn commit(&mut self, files: Vec<DataFile>) {
        self.manifest.number += 1;
        self.manifest.files.extend(files);
        finish(self.store.create_manifest(Arc::new(self.manifest.clone()))).unwrap();
    }

    fn add_run(&mut self, table: Table, day: i64, images: Vec<Image>) {
        let output = self.output();
        let mut run = output.run(table, Day::of(noon(day)), self.now);
        finish(run.push(images)).unwrap();
        let files = finish(run.finish()).unwrap();
        self.commit(files);
    }

    fn add_events(&mut self, day: i64, ids: impl IntoIterator<Item = i64>) {
        let images = ids.into_iter().map(|id| self.payment(id, day, None)).collect();
        self.add_run(Table::Events, day, images);
    }

    /// Adds runs that claim to have these sizes.
    fn add_sized_runs(&mut self, day: i64, sizes_mib: &[u64]) {
        for size in sizes_mib {
            self.add_events(day, [1]);
            self.manifest.files.last_mut().unwrap().stored.bytes = size * MIB;
        }
    }

    /// The sizes of the files of each compaction that is due, and whether that is urgent.
    fn due(&self) -> Vec<(Vec<u64>, bool)> {
        let due = compaction::due(&self.manifest, &Sizes::default(), self.now);
        let sizes_mib = |files: &[DataFile]| files.iter().map(|file| file.stored.bytes / MIB).collect();
        due.iter().map(|compaction| (sizes_mib(&compaction.files), compaction.is_urgent)).collect()
    }

    fn reader(&self, selection: Selection) -> ArchiveReader {
        ArchiveReader::new(self.store.clone(), self.view.clone(), Arc::new(self.manifest.clone()), selection)
    }
}

fn noon(day: i64) -> Timestamp {
    Timestamp(day * DAY_MS + 12 * HOUR_MS)
}

fn key(id: i64) -> Key {
    Key::new(KeyRef::I64(id), None).unwrap()
}

/// The output of a future that uses only a [`MemoryStore`], and so never waits.
fn finish<F: Future>(future: F) -> F::Output {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => panic!("the future waits"),
    }
}

/// The ids of the rows that a reader has yet to return.
fn read_ids(reader: &mut ArchiveReader) -> Result<Vec<i64>> {
    let mut ids = Vec::new();
    while let Some(rows) = finish(reader.next())? {
        for row in rows {
            let KeyRef::I64(id) = KeyRef::from_packed(row.record.key()).unwrap() else { panic!("{row:?}") };
            ids.push(id);
        }
    }
    Ok(ids)
}

#[test]
fn four_runs_of_similar_size_are_merged_without_a_larger_one() {
    let mut archive = Archive::new();
    archive.add_sized_runs(100, &[40, 2, 3, 2]);
    assert_eq!(archive.due(), []);

    archive.add_sized_runs(100, &[3]);
    assert_eq!(archive.due(), [(vec![2, 2, 3, 3], false)]);
}

#[test]
fn runs_of_different_days_and_full_runs_are_not_merged() {
    let mut archive = Archive::new();
    archive.add_sized_runs(98, &[2, 2]);
    archive.add_sized_runs(99, &[2, 2]);
    archive.add_sized_runs(100, &[128; 20]);
    assert_eq!(archive.due(), []);
}

#[test]
fn the_small_runs_of_a_quiet_day_become_one() {
    let mut archive = Archive::new();
    archive.add_sized_runs(100, &[1, 20, 40]);

    archive.now.0 += HOUR_MS - 1;
    assert_eq!(archive.due(), []);
    archive.now.0 += 1;
    assert_eq!(archive.due(), [(vec![1, 20], false)]);
}

#[test]
fn a_day_with_too_many_runs_comes_first() {
    let mut archive = Archive::new();
    archive.add_sized_runs(99, &[2; 12]);
    archive.add_sized_runs(100, &[1; 13]);
    assert_eq!(archive.due(), [(vec![1; 12], true), (vec![2; 12], false)]);
}

#[test]
fn urgent_compactions_alone_bound_the_runs_of_a_day() {
    let sizes = Sizes::default();
    for largest in [1_000, MIB, 32 * MIB] {
        let mut archive = Archive::new();
        let mut archived = 0;
        let mut rewritten = 0;

        for round in 0..1_000 {
            let bytes = 1 + (largest >> (round * 7 % 11));
            archive.add_events(100, [1]);
            archive.manifest.files.last_mut().unwrap().stored.bytes = bytes;
            archived += bytes;

            let due = compaction::due(&archive.manifest, &sizes, archive.now);
            for compaction in due.iter().filter(|compaction| compaction.is_urgent) {
                let mut merged = compaction.files[0].clone();
                merged.stored.bytes = compaction.files.iter().map(|file| file.stored.bytes).sum();
                rewritten += merged.stored.bytes;
                archive.manifest.files.retain(|file| !compaction.files.contains(file));
                archive.manifest.files.push(merged);
            }

            let small = archive.manifest.files.iter().filter(|file| file.stored.bytes < sizes.run_bytes);
            assert!(small.count() <= 12, "in round {round} with runs of up to {largest} bytes");
        }

        // Runs below a megabyte count as equal, so they are merged more often.
        let most = (8 * archived).max(100 * MIB);
        assert!(rewritten <= most, "{rewritten} bytes are written again for {archived}");
    }
}

#[test]
fn a_day_is_old_when_it_has_ended_long_before_the_newest_event() {
    let mut archive = Archive::new();
    for day in [1, 2, 3, 12] {
        archive.add_events(day, [day]);
    }
    let keep_ms = 10 * DAY_MS as u64;

    archive.manifest.newest = Some(Timestamp(13 * DAY_MS - 1));
    assert_eq!(archive.manifest.old_days(keep_ms, archive.now), [Day::of(noon(1))]);
    archive.manifest.newest = Some(Timestamp(13 * DAY_MS));
    assert_eq!(archive.manifest.old_days(keep_ms, archive.now), [1, 2].map(|day| Day::of(noon(day))));
}

#[test]
fn a_day_is_old_when_nothing_was_archived_for_it_for_long() {
    let mut archive = Archive::new();
    archive.add_events(1, [1]);
    archive.add_events(2, [2]);
    archive.now = noon(105);
    archive.add_run(Table::Changes, 2, vec![archive.payment(2, 2, Some(105))]);
    archive.manifest.newest = Some(noon(2));
    let keep_ms = 10 * DAY_MS as u64;

    assert_eq!(archive.manifest.old_days(keep_ms, noon(109)), []);
    assert_eq!(archive.manifest.old_days(keep_ms, noon(110)), [Day::of(noon(1))]);

    // A window that reaches back to the deleted events must know that it lacks them.
    archive.manifest.give_up(|file| file.day == Day::of(noon(2)));
    assert_eq!(archive.manifest.horizon.event, Some(noon(2)));
    assert_eq!(archive.manifest.horizon.label, Some(noon(105)));
}

#[test]
fn a_selection_by_time_keeps_the_days_with_later_events_or_labels() {
    let mut archive = Archive::new();
    archive.add_events(1, [10, 11]);
    archive.add_events(2, [20, 21]);
    archive.add_events(3, [30]);
    archive.add_run(Table::Changes, 1, vec![archive.payment(11, 1, Some(5))]);

    let since = |time| read_ids(&mut archive.reader(Selection { since: Some(time), keys: None })).unwrap();
    assert_eq!(since(noon(2)), [10, 11, 20, 21, 30]);
    assert_eq!(since(noon(3)), [10, 11, 30]);
    assert_eq!(since(noon(5)), [10, 11]);
    assert!(since(noon(6)).is_empty());
}

#[test]
fn a_selection_by_keys_opens_only_the_files_that_may_have_them() {
    let mut archive = Archive::new();
    archive.add_events(1, -5..5);
    archive.add_events(1, 10..20);
    archive.add_events(2, 20..30);
    archive.add_run(Table::Changes, 2, vec![Image { is_removed: true, ..archive.payment(25, 2, None) }]);
    finish(archive.store.remove(&archive.manifest.files[1].path)).unwrap();

    let look_up = |ids: &[i64]| {
        let keys = Some(ids.iter().copied().map(key).collect());
        read_ids(&mut archive.reader(Selection { since: None, keys }))
    };
    assert_eq!(look_up(&[29, 4, 7, 25, 20, -5, 99]).unwrap(), [-5, 4, 20, 29]);

    let error = look_up(&[4, 19]).unwrap_err();
    assert_eq!(error.class, Class::Invalid);
    assert!(error.message.contains(&archive.manifest.files[1].path), "{error}");
}

#[test]
fn a_reader_goes_on_after_its_last_key_when_its_files_are_compacted() {
    let mut archive = Archive::new();
    archive.add_events(1, (0..3_000).step_by(2));
    archive.add_events(1, (1..3_000).step_by(2));

    let mut reader = archive.reader(Selection::default());
    let read = finish(reader.next()).unwrap().unwrap().len() as i64;
    assert!((1..3_000).contains(&read));

    let old = std::mem::take(&mut archive.manifest.files);
    let merged = finish(archive.output().rewrite(&old, |image| Ok(Some(image)))).unwrap();
    archive.commit(merged);
    for file in &old {
        finish(archive.store.remove(&file.path)).unwrap();
    }

    assert_eq!(read_ids(&mut reader).unwrap(), Vec::from_iter(read..3_000));
    assert_eq!(reader.progress(), (3_000, 3_000));
}
