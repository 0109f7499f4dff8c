//! Rules 59 to 61: a write reads its context between its admission and its scores.

use embergrid_types::{CatalogVersion, Epoch, Generation};

use super::{super::rolling::binding, *};
use crate::partition::ReadId;

#[test]
fn a_write_reads_all_sections_at_once() {
    let mut map = Payments::new(&[ROLLING, SALES, BLOCKED]);
    assert_eq!(map.begin("a1"), NOTHING);
    assert!(matches!(map.sent[..], [Exchange::Read(_), Exchange::Read(_)]));
    assert_eq!(map.settle(), ["a1 blocked=false n=0 sales=0"]);
    map.request(bench::put(0, "b", ""));
    assert_eq!(map.pay("b1", &[]), ["b1 blocked=true n=0 sales=1"]);
    assert_eq!(map.pay("a1", &[]), ["a1 blocked=false n=0 sales=0"], "an overwrite keeps its context");
}

#[test]
fn a_null_entity_is_no_event_and_no_miss() {
    let mut map = Payments::new(&[ROLLING, SALES]);
    assert_eq!(map.request(map.payment("a1", PutMode::Always, &[("shop", Scalar::Null)])), ["a1 n=0"]);
    assert_eq!((map.sent.len(), map.outbox()), (0, 0));
}

#[test]
fn a_dry_run_reads_and_is_no_event() {
    let mut map = Payments::new(&[ROLLING, SALES]);
    map.pay("a1", &[]);
    assert_eq!(map.write(map.payment("b1", PutMode::DryRun, &[])), ["b1 n=0 sales=1"]);
    assert_eq!(map.pay("b1", &[]), ["b1 n=0 sales=1"]);
}

#[test]
fn a_lookup_sees_no_uncommitted_row() {
    let mut map = Payments::of(2, Limits::default(), &[BLOCKED]);
    map.request(bench::put(0, "a", ""));
    map.pay("a1", &[]);
    assert_eq!(map.acknowledge(), ["answered", "a1 blocked=false"]);
}

#[test]
fn an_event_that_has_read_waits_for_the_earlier_ones_of_its_card() {
    let mut map = Payments::new(&[ROLLING, BLOCKED]);
    map.begin("a1");
    let first = map.intercept();
    assert_eq!(map.pay("a2", &[]), NOTHING);
    assert_eq!(map.pay("b1", &[]), ["b1 blocked=false n=0"]);
    map.begin("a3");
    let third = map.intercept();
    map.receive(first);
    assert_eq!(map.pass(), ["a1 blocked=false n=0", "a2 blocked=false n=1"]);
    map.receive(third);
    assert_eq!(map.pass(), ["a3 blocked=false n=2"]);
}

#[test]
fn a_lost_read_is_repeated() {
    let mut map = Payments::new(&[ROLLING, BLOCKED]);
    map.begin("a1");
    map.intercept();
    assert_eq!(map.wait_until(13), NOTHING);
    assert_eq!(map.settle(), ["a1 blocked=false n=0"]);
}

#[test]
fn at_the_deadline_the_open_sections_are_null_and_named() {
    let mut map = Payments::new(&[ROLLING, SALES, FRAUDS, BLOCKED]);
    map.begin("a1");
    map.pass();
    let mut answers = map.intercept();
    let lookup = answers.split_off(2);
    map.receive(lookup);
    assert_eq!(map.wait_until(49), NOTHING);
    assert_eq!(map.wait_until(50), ["MissedRead(\"shop\")"]);
    assert_eq!(map.receive(answers), NOTHING);
    assert_eq!(map.settle(), ["a1 blocked=false missed:shop n=0"]);
    assert_eq!(map.pay("b1", &[]), ["b1 blocked=false frauds=0 n=0 sales=1"], "it is an event all the same");
}

#[test]
fn the_deadline_of_a_request_ends_its_reads() {
    let mut map = Payments::new(&[ROLLING, BLOCKED]);
    map.request(Request { deadline_us: Some(5_000), ..map.payment("a1", PutMode::Always, &[]) });
    assert_eq!(map.wait_until(5), ["MissedRead(\"blocked\")", "a1 missed:blocked n=0"]);
}

#[test]
fn an_event_that_is_too_late_for_its_entity_misses_at_once() {
    let mut map = Payments::new(&[ROLLING, SALES]);
    map.pay("a1", &[]);
    assert_eq!(map.pay("b1", &[("time", at(-2_001))]), ["MissedRead(\"shop\")", "b1 missed:shop n=0"]);
}

#[test]
fn answers_for_another_primary_attempt_or_write_are_ignored() {
    let mut map = Payments::new(&[ROLLING, BLOCKED]);
    map.begin("a1");
    let [Exchange::Read(read)] = &map.sent[..] else { panic!("{:?}", map.sent) };
    let id = read.id;
    let (generation, epoch) = read.id.began;
    let stale = [
        ReadId { began: (generation, Epoch(epoch.0 + 1)), ..id },
        ReadId { began: (Generation(generation.0 + 1), epoch), ..id },
        ReadId { catalog: CatalogVersion(id.catalog.0 - 1), ..id },
        ReadId { operation: id.operation + 1, ..id },
        ReadId { section: id.section + 1, ..id },
    ];
    assert_eq!(map.receive(stale.map(|id| Exchange::Values { id, row: None }).into()), NOTHING);
    map.pass();
    let answer = map.intercept();
    assert_eq!(map.receive([answer.clone(), answer].concat()), ["a1 blocked=false n=0"]);
}

#[test]
fn a_read_of_a_later_schema_is_not_answered() {
    let mut ahead = Payments::new(&[ROLLING, BLOCKED]);
    ahead.apply(payments(&["computed = [{ name = 'twice', expr = '2 * amount' }]\n", ROLLING, BLOCKED]));
    ahead.begin("a1");
    let mut behind = Payments::new(&[ROLLING, BLOCKED]);
    behind.receive(ahead.intercept());
    assert_eq!(behind.sent, []);
}

#[test]
fn an_event_that_reads_during_a_cut_over_counts_once_and_keeps_its_order() {
    let mut map = Payments::new(&[ROLLING, SALES]);
    map.begin("a1");
    map.begin("a2");
    map.apply(payments(&["computed = [{ name = 'twice', expr = '2 * n' }]\n", ROLLING, SALES]));
    assert_eq!(map.settle(), ["a1 n=0 sales=0 twice=0", "a2 n=1 sales=1 twice=2"]);
    assert_eq!(map.pay("a3", &[]), ["a3 n=2 sales=2 twice=4"]);
}

#[test]
fn the_deadline_of_a_score_begins_after_the_reads() {
    let mut map = Payments::new(&[ROLLING, BLOCKED]);
    map.bench.deploy_reading(2, "n");
    map.apply(binding("on_deadline = 'store_unscored'"));
    map.begin("a1");
    assert_eq!(map.wait_until(10), NOTHING);
    assert_eq!(map.settle(), ["score 1"]);
    assert_eq!(map.wait_until(14), NOTHING);
    assert_eq!(map.wait_until(15)[0], "a1 blocked=false n=0");
}
