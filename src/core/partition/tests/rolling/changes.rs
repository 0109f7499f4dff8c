//! Rules 97 and 98: replacements, and the sweep of a resync.

use embergrid_base::types::{CatalogVersion, Class, Offset, SplitId};

use super::{sources::replies, *};
use crate::partition::{
    BatchReply, Origin, RecordOp, Replacement, ReplacementKind, SourceBatch, SourceRecord, SourceRules,
    SplitRange, SplitView, Successor,
};

/// The split of another source, and two of the source under test.
const OTHER: SplitId = SplitId(3);
pub(super) const OLD: SplitId = SplitId(4);
pub(super) const NEW: SplitId = SplitId(5);

pub(super) fn open(mut map: Payments) -> Payments {
    map.bench.catalog.version = CatalogVersion(map.bench.catalog.version.0 + 1);
    let mut view = View::compile(&map.bench.catalog).unwrap();
    view.sourced_maps.insert(PAYMENTS);
    for (split, source) in [(OTHER, 1), (OLD, 2), (NEW, 2)] {
        let rules =
            Arc::new(SourceRules { marks_as: Some(source), sees_all_rows: true, ..SourceRules::default() });
        view.splits.insert(
            split,
            SplitView { map: PAYMENTS, start: Offset::ZERO, resource_version: Some(1), rules },
        );
    }
    map.input(Input::View(Arc::new(view)));
    map.acknowledge();
    map
}

/// Sends one record. Returns the number of records taken; none while there is no reply.
pub(super) fn send(
    map: &mut Payments,
    split: SplitId,
    offset: u64,
    row: &str,
    op: RecordOp,
) -> Option<Result<u32>> {
    let upto = Offset::new(offset);
    let ranges = vec![SplitRange { split, after: Offset::ZERO, upto }];
    let records = vec![SourceRecord::new(split, upto, remove(row).key, op)];
    let input = Input::Source(Origin::default(), SourceBatch { resource_version: 1, ranges, records });
    let taken = |reply| if let BatchReply::Taken { records, .. } = reply { records } else { panic!("a gap") };
    Some(replies(&mut map.bench, input).pop()?.map(taken))
}

fn packed(map: &Payments, row: &str) -> bytes::Bytes {
    let Op::Put { value, .. } = map.payment(row, 0, 1.0).op else { unreachable!() };
    value
}

pub(super) fn put(map: &mut Payments, split: SplitId, offset: u64, row: &str) {
    let op = RecordOp::Put(packed(map, row));
    send(map, split, offset, row, op);
}

pub(super) fn replace(map: &mut Payments, offset: u64, row: &str, kind: ReplacementKind) {
    let replacement = Replacement { row: packed(map, row), kind, ..Replacement::default() };
    assert_eq!(send(map, OLD, offset, row, RecordOp::Replace(Box::new(replacement))), Some(Ok(1)));
}

pub(super) fn sweep(map: &mut Payments) -> Option<Result<u32>> {
    send(map, NEW, 9, "a0", RecordOp::Sweep)
}

fn rows(map: &Payments) -> usize {
    map.bench.core.reader().len(PAYMENTS).unwrap()
}

pub(super) fn expiring() -> Payments {
    open(Payments::of(1, &format!("ttl = '1s'\n{}", rolling(&[COUNT]))))
}

#[test]
fn an_update_is_an_event_only_if_its_row_was_never_counted() {
    let mut map = open(Payments::new());
    put(&mut map, OLD, 1, "a1");
    map.request(remove("a1"));
    replace(&mut map, 2, "a1", ReplacementKind::Update);
    replace(&mut map, 3, "a2", ReplacementKind::Update);
    replace(&mut map, 4, "a2", ReplacementKind::Update);
    put(&mut map, OLD, 5, "a3");
    assert_eq!(["a1", "a2", "a3"].map(|row| map.integer(row, "n")), [None, Some(1), Some(2)]);
}

#[test]
fn a_swept_row_counts_again_only_with_another_time_and_tombstones_expire() {
    let mut map = open(Payments::new());
    put(&mut map, OLD, 1, "a1");
    put(&mut map, OLD, 2, "a2");
    sweep(&mut map);
    put(&mut map, NEW, 10, "a1");
    let Op::Put { value, .. } = map.payment("a2", 5, 1.0).op else { unreachable!() };
    send(&mut map, NEW, 11, "a2", RecordOp::Put(value));
    assert_eq!(["a1", "a2"].map(|row| map.integer(row, "n")), [Some(0), Some(2)]);
    assert_eq!(map.bench.core.reader().len(PAYMENTS.marks()), Ok(2));
    map.pass_until(3_700_000);
    assert_eq!(map.bench.core.reader().len(PAYMENTS.marks()), Ok(0));
}

#[test]
fn after_an_expiry_only_a_move_or_a_newer_upsert_creates_a_row() {
    let mut map = expiring();
    replace(&mut map, 1, "a1", ReplacementKind::Upsert);
    map.pass_until(2_000);
    replace(&mut map, 2, "a1", ReplacementKind::Update);
    replace(&mut map, 3, "a1", ReplacementKind::Upsert);
    replace(&mut map, 4, "a2", ReplacementKind::Move);
    let Op::Put { value: row, .. } = map.payment("a3", 1_500, 1.0).op else { unreachable!() };
    let newer = Replacement { row, kind: ReplacementKind::Upsert, ..Replacement::default() };
    send(&mut map, OLD, 5, "a3", RecordOp::Replace(Box::new(newer)));
    assert_eq!((rows(&map), map.integer("a2", "n"), map.integer("a3", "n")), (2, None, Some(1)));
}

#[test]
fn a_refresh_keeps_the_expiry_and_rewrites_only_a_changed_row() {
    let mut map = expiring();
    put(&mut map, OLD, 1, "a1");
    let first = map.record("a1");
    map.pass_until(500);
    for (offset, amount, is_same) in [(1, 1.0, true), (2, 2.0, false)] {
        let Op::Put { value: row, .. } = map.payment("a1", 0, amount).op else { unreachable!() };
        let refresh = Replacement { row, kind: ReplacementKind::Refresh, ..Replacement::default() };
        send(&mut map, NEW, offset, "a1", RecordOp::Replace(Box::new(refresh)));
        let now = map.record("a1");
        assert_eq!(
            (now.expires_at(), now.row_version() == first.row_version()),
            (first.expires_at(), is_same)
        );
        assert_ne!(now.source_mark(), first.source_mark());
    }
}

#[test]
fn a_delete_leaves_a_row_that_another_table_has_taken_over() {
    let mut map = open(Payments::new());
    put(&mut map, OLD, 1, "a1");
    put(&mut map, OTHER, 1, "a1");
    for (split, left) in [(OLD, 1), (OTHER, 0)] {
        send(&mut map, split, 2, "a1", RecordOp::Remove);
        assert_eq!(rows(&map), left);
    }
}

#[test]
fn an_unchanged_column_needs_a_stored_row() {
    let mut map = open(Payments::new());
    let mut row = Builder::new(map.schema());
    row.set(0, Scalar::Str("a")).unwrap();
    row.set(2, Scalar::F64(2.0)).unwrap();
    let row = row.finish_partial().unwrap().into();
    let op = RecordOp::Replace(Box::new(Replacement { row, unchanged: vec![1], ..Replacement::default() }));
    assert_eq!(send(&mut map, OLD, 1, "a1", op.clone()).unwrap().unwrap_err().class, Class::NotFound);
    map.pay("a1", 7);
    assert_eq!(send(&mut map, OLD, 2, "a1", op.clone()), Some(Ok(1)));
    assert_eq!(map.integer("a1", "time"), Some(WALL + 7));
    // The value of a retained row may be outdated.
    send(&mut map, OLD, 3, "a1", RecordOp::Withdraw(Successor::at(remove("a1").key)));
    assert_eq!(send(&mut map, OLD, 4, "a1", op).unwrap().unwrap_err().class, Class::NotFound);
}

#[test]
fn an_upsert_skips_a_row_that_has_returned_and_then_expired() {
    let mut map = expiring();
    put(&mut map, OLD, 1, "a1");
    send(&mut map, OLD, 2, "a1", RecordOp::Withdraw(Successor::at(remove("a1").key)));
    put(&mut map, OLD, 3, "a1");
    map.pass_until(2_000);
    replace(&mut map, 4, "a1", ReplacementKind::Upsert);
    assert_eq!(rows(&map), 0);
}

#[test]
fn a_sweep_removes_only_the_stale_rows_of_its_source() {
    let mut map = open(Payments::new());
    (1..=5).for_each(|id| put(&mut map, OLD, id, &format!("a{id}")));
    put(&mut map, NEW, 1, "a1");
    send(&mut map, NEW, 2, "a2", RecordOp::Keep);
    put(&mut map, OTHER, 1, "a3");
    map.pay("a4", 0);
    assert_eq!((sweep(&mut map), rows(&map)), (Some(Ok(1)), 4));
    assert_eq!(map.request(remove("a5")), ["not applied"]);
}

#[test]
fn a_sweep_takes_bounded_steps() {
    let mut map = open(Payments::of(1, ""));
    (1..=300).for_each(|id| put(&mut map, OLD, id, &format!("a{id}")));
    assert_eq!(sweep(&mut map), Some(Ok(0)));
    assert!((150..300).contains(&rows(&map)));
    assert_eq!((sweep(&mut map), sweep(&mut map), rows(&map)), (Some(Ok(0)), Some(Ok(1)), 0));
}

#[test]
fn a_sweep_finds_a_row_that_was_not_committed_when_it_began() {
    let mut map = open(Payments::of(2, ""));
    put(&mut map, OLD, 1, "a1");
    for left in [1, 0] {
        assert_eq!(sweep(&mut map), None);
        map.acknowledge();
        assert_eq!(rows(&map), left);
    }
}

#[test]
fn a_sweep_waits_for_a_client_that_takes_a_row_over() {
    let mut map = open(Payments::new().bound());
    put(&mut map, OLD, 1, "a1");
    map.score(1, Ok(0.5));
    map.request(with_mode(PutMode::Rescore, map.payment("a1", 0, 2.0)));
    assert_eq!(sweep(&mut map), None);
    assert_eq!(map.score(2, Ok(0.5)), ["a1 n=0 by 1", "applied"]);
    assert_eq!(rows(&map), 1);
}
