//! Rule 120: a label for an archived event is queued, and applied exactly once. The tests play the archiver
//! and the recall job themselves.

use embergrid_api::resource::ResourceFile;
use embergrid_base::row::{Patch, schema_file::WhenFull};
use embergrid_catalog::{ChangeSet, JobTask, NewJob};
use embergrid_definitions::erasure::Subjects;
use embergrid_types::{CatalogVersion, Class, Generation, NodeId, Offset, Result, RowVersion, SplitId};

use super::{labels::FRAUD, *};
use crate::{
    job::recall::row_to_store,
    partition::{
        ArchiveStep, BatchReply, FoundEvent, JobBatch, JobWork, LabelFailure, MapView, QueueCounts,
        QueueEdit, RecalledKey, RecordCounts, RecordOp, Replacement, ReplyTo, SnapshotKind, SourceBatch,
        SourceRecord, SplitRange, SplitView, StoredQueue, WorkReply,
        view::sources::{OwnedLabel, SourceRules},
    },
};

const LAKE: &str =
    "[connection.lake]\ntype = 'files'\ndirectory = '/lake'\nshared = true\nserves = 'archives'";
const ARCHIVE: &str = "[archive]\nconnection = 'lake'\n";
const SPLIT: SplitId = SplitId(9);
const MISSING: FoundEvent = FoundEvent::Failed(LabelFailure::Missing);

fn key(row: &str) -> Key {
    about(row, Op::SetTtl { ttl: None }).key
}

fn assert_queued(lines: &[String]) {
    assert!(matches!(lines, [line] if line.starts_with("queued")), "{lines:?}");
}

impl Payments {
    fn archived(parts: &[&str]) -> Self {
        let mut map = Payments { bench: Bench::new(), sent: Vec::new(), uncounted: Vec::new() };
        let lake = ResourceFile { place: "lake.toml".into(), text: LAKE.into() };
        map.apply(Command::Apply(ChangeSet::parse(&[lake], None).unwrap()));
        map.apply(payments(&[parts, &[ARCHIVE]].concat()));
        map
    }

    fn map_view(&self) -> Arc<MapView> {
        View::compile(self.catalog()).unwrap().maps[&PAYMENTS].clone()
    }

    /// Handles an input with all its messages, and returns the reply to it.
    fn reply_to(&mut self, input: Input) -> Result<WorkReply> {
        let now = self.bench.now();
        let mut effects = Vec::new();
        self.bench.core.handle(now, input, &mut effects);
        loop {
            match effects.remove(0) {
                Effect::WorkReply(_, reply) => return reply,
                Effect::Exchange { message, .. } => {
                    self.bench.core.handle(now, Input::Exchange(PartitionId(0), message), &mut effects);
                    self.bench.core.flush(now, &mut effects);
                }
                _ => {}
            }
        }
    }

    fn work(&mut self, work: JobWork) -> Result<WorkReply> {
        self.reply_to(Input::Job(JobBatch { reply_to: ReplyTo::default(), map: self.map_view(), work }))
    }

    /// Asks the partition to expire a row. Returns the row as the archive has it.
    fn expire(&mut self, row: &str) -> Record {
        let record = self.record(row).unwrap();
        self.work(JobWork::Archive(ArchiveStep::Expire(Generation(1), vec![record.clone()]))).unwrap();
        record
    }

    fn found(&self, archived: &Record) -> FoundEvent {
        FoundEvent::Archived(row_to_store(&self.map_view(), archived, self.bench.now().wall).unwrap())
    }

    /// Hands the primary one key. Returns the numbers of applied and of failed labels.
    fn recall(&mut self, row: &str, found: FoundEvent) -> (u64, u64) {
        match self.work(JobWork::Recall([RecalledKey { key: key(row), found }].into())).unwrap() {
            WorkReply::Settled(settled) => (settled.tally.done, settled.tally.rejected),
            other => panic!("{other:?}"),
        }
    }

    fn edit(&mut self, edit: QueueEdit, row: &str) {
        self.work(JobWork::EditQueues(edit, vec![key(row)])).unwrap();
    }

    /// The numbers of waiting and of failed labels.
    fn queued(&self) -> (u64, u64) {
        let queues = StoredQueue::read_all(&self.bench.core.reader(), PAYMENTS, || 0).unwrap();
        let counts = QueueCounts::of(&queues, None).unwrap();
        (counts.waiting, counts.failed)
    }

    fn row(&self, row: &str) -> String {
        self.shown(&self.record(row).unwrap()).unwrap()
    }

    fn patch(&self, values: &[(&str, Scalar<'_>)]) -> Patch {
        let schema = self.schema();
        let mut packed = Builder::new(schema);
        for (name, value) in values {
            packed.set_named(name, *value).unwrap();
        }
        let columns = values.iter().map(|(name, _)| schema.require(name).unwrap());
        Patch::new(schema, columns, packed.finish_partial().unwrap()).unwrap()
    }

    /// Opens the split of a source that follows a table, and owns `is_fraud`.
    fn open_source(&mut self) {
        self.bench.catalog.version = CatalogVersion(self.bench.catalog.version.0 + 1);
        let mut view = View::compile(self.catalog()).unwrap();
        let column = self.schema().require("is_fraud").unwrap();
        let rules =
            Arc::new(SourceRules { labels: vec![column], follows_changes: true, ..Default::default() });
        let split = SplitView { map: PAYMENTS, resource_version: Some(1), rules, ..SplitView::default() };
        view.splits.insert(SPLIT, split);
        view.owned_labels.insert(PAYMENTS, vec![OwnedLabel { column, source: "bank".into() }]);
        self.input(Input::View(Arc::new(view)));
    }

    /// The record with this offset, for an upstream update that leaves a row with these values.
    fn upstream_update(&self, offset: u64, row: &str, values: &[(&str, Scalar<'_>)]) -> SourceRecord {
        let Op::Put { value, .. } = self.payment(row, PutMode::Always, values).op else { unreachable!() };
        let op = RecordOp::Replace(Box::new(Replacement { row: value, ..Replacement::default() }));
        SourceRecord::new(SPLIT, Offset::new(offset), key(row), op)
    }

    fn take_record(&mut self, record: SourceRecord) -> RecordCounts {
        let ranges = vec![SplitRange { split: SPLIT, after: Offset::ZERO, upto: record.offset }];
        let batch = SourceBatch { resource_version: 1, ranges, records: vec![record] };
        match self.reply_to(Input::Source(ReplyTo::default(), batch)).unwrap() {
            WorkReply::Source(BatchReply::Taken { counts, .. }) => counts,
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_label_counts_once_from_its_recall_and_its_event_is_not_counted_again() {
    let mut map = Payments::archived(&[ROLLING, SALES, FRAUDS]);
    map.pay("a1", &[]);
    let archived = map.expire("a1");
    map.wait_until(100);
    assert_queued(&map.update("a1", "SET is_fraud = true"));
    assert_eq!((map.record("a1"), map.queued()), (None, (1, 0)));
    assert_eq!(map.pay("a2", &[]), ["a2 frauds=0 n=1 sales=1"]);

    map.wait_until(200);
    assert_eq!(map.recall("a1", map.found(&archived)), (1, 0));
    assert_eq!(map.row("a1"), "a1 frauds=0 is_fraud=true is_fraud_at=200 n=0 sales=0");
    assert_eq!(map.pay("a3", &[]), ["a3 frauds=1 n=2 sales=2"]);

    // A batch that is sent again must not bring back the row without its label.
    map.expire("a1");
    assert_eq!(map.recall("a1", map.found(&archived)), (0, 0));
    assert_eq!((map.record("a1"), map.queued()), (None, (0, 0)));
}

#[test]
fn a_label_before_its_event_fails_and_is_applied_first_when_the_event_comes() {
    let mut map = Payments::archived(&[ROLLING]);
    assert_queued(&map.update("a1", "SET loss = 1"));
    assert_eq!((map.recall("a1", MISSING), map.queued()), ((0, 1), (0, 1)));

    map.pay("a1", &[]);
    assert_queued(&map.update("a1", "SET loss = 2"));
    assert!(map.update("a1", "SET loss = loss + 1")[0].starts_with("unavailable"));
    map.expire("a1");
    assert!(map.record("a1").is_some(), "the row has left while labels wait for it");

    assert_eq!(map.recall("a1", FoundEvent::InMemory), (2, 0));
    assert_eq!(map.update("a1", "SET loss = loss + 1"), ["a1 loss=3 n=0"]);
}

#[test]
fn a_rejected_label_blocks_nothing_and_stays_until_it_is_discarded() {
    let mut map = Payments::archived(&[ROLLING]);
    map.pay("a1", &[]);
    let archived = map.expire("a1");
    map.write(about("a1", Op::Patch(map.patch(&[FRAUD, ("is_fraud_at", at(-5))]))));
    map.write(about("a1", Op::Patch(map.patch(&[("loss", Scalar::I64(5))]))));
    assert_eq!(map.recall("a1", map.found(&archived)), (1, 1));
    assert_eq!(map.update("a1", "SET loss = loss + 1"), ["a1 loss=6 n=0"]);

    map.edit(QueueEdit::Retry, "a1");
    map.edit(QueueEdit::Discard, "a1");
    assert_eq!(map.queued(), (1, 0));
    assert_eq!(map.recall("a1", FoundEvent::InMemory), (0, 1));
    map.edit(QueueEdit::Discard, "a1");
    assert_eq!(map.queued(), (0, 0));
}

#[test]
fn a_queued_correction_changes_a_fixed_column() {
    let mut map = Payments::archived(&[ROLLING, SALES]);
    map.pay("a1", &[]);
    let archived = map.expire("a1");
    let patch = map.patch(&[("shop", Scalar::Str("t"))]);
    map.write(about("a1", Op::Patch(patch.clone())));
    map.write(about("a1", Op::Patch(Patch { corrects: true, ..patch })));

    assert_eq!(map.recall("a1", map.found(&archived)), (1, 1));
    let record = map.record("a1").unwrap();
    let row = RowRef::new(map.schema(), record.value()).unwrap();
    assert_eq!(row.value(map.schema().require("shop").unwrap()), Scalar::Str("t"));
}

#[test]
fn what_is_queued_is_bounded() {
    let mut map = Payments::archived(&[ROLLING]);
    for update in ["SET loss = amount", "SET loss = 1 WHERE amount > 0"] {
        assert!(map.update("a1", update)[0].starts_with("not_found"), "{update}");
    }

    // A repeat does not lengthen the queue.
    for loss in (0..32).flat_map(|loss| [loss, loss]) {
        assert_queued(&map.update("a1", &format!("SET loss = {loss}")));
    }
    assert!(map.update("a1", "SET loss = 32")[0].starts_with("overloaded"));
    assert_eq!(map.recall("a1", MISSING), (0, 32));
    assert!(map.update("a1", "SET loss = 32")[0].starts_with("invalid"));

    map.input(Input::Full(Arc::new([(NodeId(1), WhenFull::Refuse)].into())));
    assert!(map.update("b1", "SET loss = 1")[0].starts_with("overloaded"));
    assert_eq!(map.queued(), (0, 32));
}

#[test]
fn a_requested_row_stays_for_an_hour_and_is_no_change_for_the_archive() {
    let mut map = Payments::archived(&[ROLLING]);
    map.pay("a1", &[]);
    let archived = map.expire("a1");
    map.edit(QueueEdit::RequestRow, "a1");
    assert_eq!(map.recall("a1", map.found(&archived)), (0, 0));

    let recalled = map.expire("a1");
    assert_eq!((recalled.row_version(), recalled.value()), (RowVersion(1), archived.value()));
    assert!(map.bench.core.reader().len(PAYMENTS.unarchived_changes()).is_err());

    map.bench.now_us = 3_600_000_000;
    map.expire("a1");
    assert_eq!((map.record("a1"), map.bench.core.reader().len(PAYMENTS.queued_labels())), (None, Ok(0)));
}

#[test]
fn an_upstream_update_is_queued_with_its_time_and_its_position() {
    let mut map = Payments::archived(&[ROLLING, FRAUDS]);
    map.pay("a1", &[]);
    let archived = map.expire("a1");
    map.open_source();
    map.wait_until(500);
    assert!(map.update("a1", "SET is_fraud = true")[0].contains("belongs to the source `bank`"));

    // The first change is delivered again, after the one that takes it back.
    for (offset, position, is_fraud) in [(1, 100, true), (2, 200, false), (3, 100, true)] {
        let record = map.upstream_update(offset, "a1", &[("is_fraud", Scalar::Bool(is_fraud))]);
        let changed_at = Some(Timestamp(WALL + position));
        let counts = map.take_record(SourceRecord { position: Some(position as u64), changed_at, ..record });
        assert_eq!(counts, RecordCounts { queued: 1, ..RecordCounts::default() });
    }

    assert_eq!(map.recall("a1", map.found(&archived)), (3, 0));
    assert_eq!(map.row("a1"), "a1 frauds=0 is_fraud=false is_fraud_at=200 n=0");
    assert_eq!(map.pay("b1", &[("time", at(150))]), ["b1 frauds=1 n=0"]);
}

#[test]
fn a_table_reports_a_missing_event_only_for_a_label_that_is_set() {
    let mut map = Payments::archived(&[ROLLING]);
    map.open_source();
    map.take_record(SourceRecord { snapshot: Some(SnapshotKind::Live), ..map.upstream_update(1, "a1", &[]) });
    assert_eq!(map.queued(), (0, 0));

    map.take_record(map.upstream_update(2, "a1", &[]));
    map.take_record(map.upstream_update(3, "a1", &[FRAUD]));
    assert_eq!((map.recall("a1", MISSING), map.queued()), ((0, 1), (0, 1)));
}

#[test]
fn an_erasure_ends_a_recall_fences_its_batches_and_removes_its_labels() {
    let mut map = Payments::archived(&[ROLLING]);
    map.pay("a1", &[]);
    let archived = map.expire("a1");
    map.update("a1", "SET loss = 1");
    map.update("b1", "SET loss = 1");

    let start = Command::StartJob(NewJob::new("payments", JobTask::Recall { erasures: 0 }, Timestamp(0)));
    map.apply(start.clone());
    let work = JobWork::Recall([RecalledKey { key: key("a1"), found: map.found(&archived) }].into());
    let late = JobBatch { reply_to: ReplyTo::default(), map: map.map_view(), work };

    let mut subjects = Subjects::default();
    subjects.add(map.map_view().map.shape(), "card", &["a".into()]).unwrap();
    map.apply(Command::StartJob(NewJob::new("payments", subjects.into(), Timestamp(0))));
    assert_eq!(map.catalog().unfinished_recall(PAYMENTS), None);
    assert_eq!(map.bench.catalog.apply(&start).unwrap_err().class, Class::Conflict);
    assert_eq!(map.reply_to(Input::Job(late)).unwrap_err().class, Class::Conflict);

    let map = map.run_stages(1);
    assert_eq!((map.record("a1"), map.queued()), (None, (1, 0)));
}
