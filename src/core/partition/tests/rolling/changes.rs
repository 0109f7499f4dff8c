//! Rules 97 and 98: replacements, and the sweep of a resync.

use embergrid_types::{CatalogVersion, Class, Offset, SplitId};

use super::{sources::replies, *};
use crate::partition::{
    BatchReply, RecordOp, Replacement, ReplacementKind, ReplyTo, SourceBatch, SourceRecord, SplitRange,
    SplitView,
    view::sources::{OnDelete, SourceRules},
};

/// The split of another source, and two of the source under test.
const OTHER: SplitId = SplitId(3);
const OLD: SplitId = SplitId(4);
const NEW: SplitId = SplitId(5);

fn open(mut map: Payments) -> Payments {
    map.bench.catalog.version = CatalogVersion(map.bench.catalog.version.0 + 1);
    let mut view = View::compile(&map.bench.catalog).unwrap();
    for (split, source) in [(OTHER, 1), (OLD, 2), (NEW, 2)] {
        let rules = if view.maps[&PAYMENTS].map.is_event_map() {
            SourceRules { on_delete: OnDelete::Ignore, ..SourceRules::default() }
        } else {
            SourceRules { tags_as: Some(source), ..SourceRules::default() }
        };
        let rules = Arc::new(rules);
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
fn send(map: &mut Payments, split: SplitId, offset: u64, row: &str, op: RecordOp) -> Option<Result<u32>> {
    let upto = Offset::new(offset);
    let ranges = vec![SplitRange { split, after: Offset::ZERO, upto }];
    let records = vec![SourceRecord::new(split, upto, remove(row).key, op)];
    let input = Input::Source(ReplyTo::default(), SourceBatch { resource_version: 1, ranges, records });
    let taken = |reply| if let BatchReply::Taken { records, .. } = reply { records } else { panic!("a gap") };
    Some(replies(&mut map.bench, input).pop()?.map(taken))
}

fn packed(map: &Payments, row: &str) -> bytes::Bytes {
    let Op::Put { value, .. } = map.payment(row, 0, 1.0).op else { unreachable!() };
    value
}

fn put(map: &mut Payments, split: SplitId, offset: u64, row: &str) {
    let op = RecordOp::Put(packed(map, row));
    send(map, split, offset, row, op);
}

fn replace(map: &mut Payments, offset: u64, row: &str, kind: ReplacementKind) {
    let replacement = Replacement { row: packed(map, row), kind, ..Replacement::default() };
    assert_eq!(send(map, OLD, offset, row, RecordOp::Replace(Box::new(replacement))), Some(Ok(1)));
}

fn sweep(map: &mut Payments) -> Option<Result<u32>> {
    send(map, NEW, 9, "a0", RecordOp::Sweep)
}

fn rows(map: &Payments) -> usize {
    map.bench.core.reader().len(PAYMENTS).unwrap()
}

fn state_map() -> Payments {
    open(Payments::of(1, ""))
}

#[test]
fn an_update_without_a_row_is_no_event_but_a_state_map_inserts_it() {
    for (mut map, expected) in [(open(Payments::new()), 0), (state_map(), 1)] {
        replace(&mut map, 1, "a1", ReplacementKind::Update);
        replace(&mut map, 2, "a2", ReplacementKind::Refresh);
        assert_eq!(rows(&map), expected);
    }
}

#[test]
fn an_event_survives_a_delete_and_a_sweep_and_its_next_insert_is_a_repeat() {
    let mut map = open(Payments::new());
    put(&mut map, OLD, 1, "a1");
    let served = map.record("a1");
    send(&mut map, OLD, 2, "a1", RecordOp::Remove);
    assert_eq!(sweep(&mut map), Some(Ok(1)));
    put(&mut map, NEW, 10, "a1");
    put(&mut map, NEW, 11, "a2");
    assert_eq!((map.record("a1"), map.integer("a2", "n")), (served, Some(1)));
}

#[test]
fn an_upsert_is_an_event_only_if_it_is_newer_than_every_expired_row() {
    let mut map = open(Payments::of(1, &format!("ttl = '1s'\n{}", rolling(&[COUNT]))));
    replace(&mut map, 1, "a1", ReplacementKind::Upsert);
    map.pass_until(2_000);
    replace(&mut map, 2, "a1", ReplacementKind::Upsert);
    let Op::Put { value: row, .. } = map.payment("a2", 1_500, 1.0).op else { unreachable!() };
    let newer = Replacement { row, kind: ReplacementKind::Upsert, ..Replacement::default() };
    send(&mut map, OLD, 3, "a2", RecordOp::Replace(Box::new(newer)));
    assert_eq!((rows(&map), map.integer("a2", "n")), (1, Some(1)));
}

#[test]
fn a_refresh_keeps_the_expiry_and_rewrites_only_a_changed_row() {
    let mut map = open(Payments::of(1, "ttl = '1s'"));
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
        assert_ne!(now.source_tag(), first.source_tag());
    }
}

#[test]
fn a_delete_leaves_a_row_that_another_table_has_taken_over() {
    let mut map = state_map();
    put(&mut map, OLD, 1, "a1");
    put(&mut map, OTHER, 1, "a1");
    for (split, left) in [(OLD, 1), (OTHER, 0)] {
        send(&mut map, split, 2, "a1", RecordOp::Remove);
        assert_eq!(rows(&map), left);
    }
}

#[test]
fn an_unchanged_column_needs_a_stored_row() {
    let mut map = state_map();
    let mut row = Builder::new(map.schema());
    row.set(0, Scalar::Str("a")).unwrap();
    row.set(2, Scalar::F64(2.0)).unwrap();
    let row = row.finish_partial().unwrap().into();
    let op = RecordOp::Replace(Box::new(Replacement { row, unchanged: vec![1], ..Replacement::default() }));
    assert_eq!(send(&mut map, OLD, 1, "a1", op.clone()).unwrap().unwrap_err().class, Class::NotFound);
    map.pay("a1", 7);
    assert_eq!(send(&mut map, OLD, 2, "a1", op.clone()), Some(Ok(1)));
    assert_eq!(map.integer("a1", "time"), Some(WALL + 7));
}

#[test]
fn a_sweep_removes_only_the_stale_rows_of_its_source() {
    let mut map = state_map();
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
    let mut map = state_map();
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
    let mut map = open(Payments::of(1, "").bound());
    put(&mut map, OLD, 1, "a1");
    map.score(1, Ok(0.5));
    map.request(with_mode(PutMode::Rescore, map.payment("a1", 0, 2.0)));
    assert_eq!(sweep(&mut map), None);
    assert_eq!(map.score(2, Ok(0.5)), ["a1 by 1", "applied"]);
    assert_eq!(rows(&map), 1);
}
