//! Rules 69 to 71: the batches of sources, in a map with rolling features and in one without.

use std::sync::Arc;

use embergrid_types::{CatalogVersion, Error, MapId, Offset, SplitId};

use super::{
    Payments,
    bench::{self, Bench, SCORED},
    *,
};
use crate::partition::{
    BatchReply, RecordCounts, RecordOp, ReplyTo, SourceBatch, SourceRecord, SplitRange, SplitView, Watermark,
    WorkReply,
};

const SPLIT: SplitId = SplitId(9);

/// The next view of a bench, in which the split is open for resource version 1, or closed.
fn view_with(bench: &mut Bench, map: Option<MapId>) -> Input {
    bench.catalog.version = CatalogVersion(bench.catalog.version.0 + 1);
    let mut view = View::compile(&bench.catalog).unwrap();
    view.splits
        .extend(map.map(|map| (SPLIT, SplitView { map, resource_version: Some(1), ..SplitView::default() })));
    Input::View(Arc::new(view))
}

/// The range `(after, upto]`, whose first records are these puts and removals.
pub(super) fn batch(after: u64, upto: u64, requests: Vec<Request>) -> Input {
    let record = |(request, offset): (Request, u64)| {
        let op = if let Op::Put { value, .. } = request.op { RecordOp::Put(value) } else { RecordOp::Remove };
        SourceRecord {
            ranks: request.ranks,
            ..SourceRecord::new(SPLIT, Offset::new(offset), request.key, op)
        }
    };
    let ranges = vec![SplitRange { split: SPLIT, after: Offset::new(after), upto: Offset::new(upto) }];
    let records = requests.into_iter().zip(after + 1..).map(record).collect();
    Input::Source(ReplyTo::default(), SourceBatch { resource_version: 1, ranges, records })
}

fn watermark(bench: &Bench) -> u64 {
    let row = bench.core.reader().read(MapId::WATERMARKS, Watermark::key(SPLIT).packed(), || 0).unwrap();
    Watermark::offset(row.as_ref(), Offset::ZERO).major
}

/// The replies to an input.
pub(super) fn replies(bench: &mut Bench, input: Input) -> Vec<Result<BatchReply>> {
    let mut effects = Vec::new();
    bench.core.handle(bench.now(), input, &mut effects);
    let reply = |effect| match effect {
        Effect::WorkReply(_, reply) => Some(reply.and_then(WorkReply::into_source)),
        _ => None,
    };
    effects.into_iter().filter_map(reply).collect()
}

fn taken(records: u32, repeats: u32) -> [Result<BatchReply>; 1] {
    [Ok(BatchReply::Taken { records, repeats, too_late: false, counts: RecordCounts::default() })]
}

fn scored(nonce: u64, result: Result<()>) -> Input {
    let result = result.map(|()| [Score { column: 1, value: ScoreValue::F32(0.5) }].into_iter().collect());
    Input::Scored { ticket: Ticket { epoch: Epoch(1), nonce }, result }
}

pub(super) fn open(mut map: Payments) -> Payments {
    let view = view_with(&mut map.bench, Some(PAYMENTS));
    map.input(view);
    map.acknowledge();
    map
}

fn cards() -> Bench {
    let mut bench = Bench::bound("");
    let view = view_with(&mut bench, Some(SCORED));
    replies(&mut bench, view);
    bench
}

fn three_cards() -> Input {
    batch(0, 3, ["a", "b", "c"].map(|key| bench::card(0, key, 1.0)).into())
}

#[test]
fn a_repeated_batch_brings_back_no_row_and_counts_no_event_again() {
    let mut map = open(Payments::new());
    let payments = vec![map.payment("a1", 0, 1.0), map.payment("a2", 1, 1.0), map.payment("a3", 2, 1.0)];
    assert_eq!(replies(&mut map.bench, batch(0, 2, payments[..2].to_vec())), taken(2, 0));
    map.request(remove("a1"));
    assert_eq!(replies(&mut map.bench, batch(0, 7, payments)), taken(3, 2));
    assert_eq!((map.row("a3").as_str(), watermark(&map.bench)), ("a3 n=2", 7));
    assert_eq!(map.bench.core.reader().len(PAYMENTS), Ok(2));
}

#[test]
fn a_batch_beyond_the_watermark_is_a_gap() {
    let mut map = open(Payments::new());
    let late = batch(4, 5, vec![map.payment("a1", 0, 1.0)]);
    assert_eq!(replies(&mut map.bench, late), [Ok(BatchReply::Gap)]);
    assert_eq!((map.bench.core.reader().len(PAYMENTS), watermark(&map.bench)), (Ok(0), 0));
}

#[test]
fn records_are_scored_together_and_appended_in_order_without_a_deadline() {
    let mut map = open(Payments::new().bound());
    let payments = vec![map.payment("a1", 0, 1.0), map.payment("b2", 0, 1.0), map.payment("a3", 1, 1.0)];
    assert_eq!(map.input(batch(0, 3, payments)), ["score 1: a1 n=0", "score 2: b2 n=0", "score 3: a3 n=1"]);
    assert_eq!(map.pass_until(1_000), NOTHING);
    map.score(3, Ok(0.3));
    map.score(2, Ok(0.2));
    assert_eq!(watermark(&map.bench), 0);
    assert_eq!(map.score(1, Ok(0.1)), ["applied"]);
    assert_eq!(["a1", "b2", "a3"].map(|row| map.row(row)), ["a1 n=0 by 1", "b2 n=0 by 1", "a3 n=1 by 1"]);
    assert!(["a1", "b2", "a3"].map(|row| map.record(row).row_version()).is_sorted());
}

#[test]
fn records_and_a_clients_event_of_one_entity_keep_the_order_of_their_admission() {
    let mut map = open(Payments::new().bound());
    map.pay("a1", 0);
    let payments = vec![map.payment("a2", 1, 1.0), map.payment("b3", 1, 1.0)];
    map.input(batch(0, 2, payments));
    map.pay("b4", 2);
    (2..=4).for_each(|nonce| assert_eq!(map.score(nonce, Ok(0.5)), NOTHING));
    assert_eq!(map.score(1, Ok(0.5)), ["a1 n=0 by 1", "b4 n=1 by 1", "applied"]);
    assert!(["a1", "a2", "b3", "b4"].map(|row| map.record(row).row_version()).is_sorted());
}

#[test]
fn a_second_record_of_a_key_and_a_removal_wait_for_their_predecessors() {
    let mut bench = cards();
    let requests = vec![bench::card(0, "a", 1.0), bench::card(0, "a", 2.0), bench::remove(0, "a", None)];
    assert_eq!(replies(&mut bench, batch(0, 3, requests)), []);
    assert_eq!((replies(&mut bench, scored(1, Ok(()))), watermark(&bench)), (vec![], 1));
    assert!(matches!(
        replies(&mut bench, scored(2, Ok(())))[..],
        [Ok(BatchReply::Taken { records: 3, repeats: 0, .. })]
    ));
    assert_eq!((bench.row(SCORED, "a").as_str(), watermark(&bench)), ("none", 3));
}

#[test]
fn a_batch_stops_at_a_rejection_and_reports_it_when_that_record_comes_first() {
    let mut bench = cards();
    replies(&mut bench, three_cards());
    replies(&mut bench, scored(3, Ok(())));
    replies(&mut bench, scored(2, Err(Error::invalid("NaN"))));
    assert_eq!(replies(&mut bench, scored(1, Ok(()))), taken(1, 0));
    assert_eq!((bench.row(SCORED, "c").as_str(), watermark(&bench), bench.core.under_way()), ("none", 1, 0));

    replies(&mut bench, batch(1, 3, vec![bench::card(0, "b", 1.0), bench::card(0, "c", 1.0)]));
    assert_eq!(replies(&mut bench, scored(4, Err(Error::invalid("NaN")))), [Err(Error::invalid("NaN"))]);
    assert_eq!((watermark(&bench), bench.core.under_way()), (1, 0));
}

#[test]
fn a_second_reader_waits_for_the_first_and_finds_only_repeats() {
    let mut bench = cards();
    replies(&mut bench, three_cards());
    replies(&mut bench, three_cards());
    replies(&mut bench, scored(1, Ok(())));
    replies(&mut bench, scored(2, Ok(())));
    assert_eq!(replies(&mut bench, scored(3, Ok(()))), [taken(3, 0), taken(3, 3)].concat());
}

#[test]
fn another_model_stops_the_records_that_wait_for_the_old_one() {
    let mut bench = cards();
    replies(&mut bench, three_cards());
    replies(&mut bench, scored(1, Ok(())));
    bench.deploy(2);
    let view = view_with(&mut bench, Some(SCORED));
    assert_eq!(replies(&mut bench, view), taken(1, 0));
    assert_eq!((watermark(&bench), bench.core.under_way()), (1, 0));
}

#[test]
fn the_reply_waits_for_the_commit() {
    let mut map = open(Payments::of(2, &rolling(&[COUNT])));
    let first = vec![map.payment("a1", 0, 1.0)];
    assert_eq!(map.input(batch(0, 1, first.clone())), NOTHING);
    assert_eq!(map.input(batch(0, 1, first)), NOTHING);
    assert_eq!(map.acknowledge(), ["applied", "applied"]);
}

#[test]
fn a_closed_split_has_no_watermark_and_takes_no_batch() {
    let mut map = open(Payments::new());
    assert_eq!(replies(&mut map.bench, batch(0, 5, Vec::new())), taken(0, 0));
    let view = view_with(&mut map.bench, None);
    map.input(view);
    assert_eq!(map.bench.core.reader().len(MapId::WATERMARKS), Ok(0));
    assert_eq!(map.input(batch(0, 6, Vec::new())), ["unavailable"]);
}
