//! Rule 67: a row of history sends its events, and waits for its context and its scores.

use super::{super::rolling::binding, *};

#[test]
fn history_is_neither_read_for_nor_scored_and_counts() {
    let mut map = Payments::new(&[ROLLING, SALES, FRAUDS]);
    map.bench.deploy_reading(2, "n");
    map.apply(binding("on_deadline = 'store_unscored'"));
    let values = [("time", at(-9)), ("is_fraud", Scalar::Bool(true)), ("is_fraud_at", at(-5))];
    assert_eq!(map.request(map.payment("a1", PutMode::History, &values)), NOTHING);
    assert!(matches!(map.sent[..], [Exchange::Deliver(_)]));
    assert_eq!(map.settle(), ["a1 is_fraud=true is_fraud_at=-5 n=0 pending"]);
    assert!(!map.record("a1").unwrap().unscored(), "the replay asks for its scores");
    assert_eq!(map.update("a1", "SET loss = 2"), ["a1 is_fraud=true is_fraud_at=-5 loss=2 n=0 pending"]);
    assert_eq!(map.pay("b1", &[]), ["score 1"]);
    map.wait_until(5);
    assert_eq!(map.settle(), ["b1 frauds=1 n=0 sales=1"]);
}

#[test]
fn history_over_a_served_row_keeps_its_context() {
    let mut map = Payments::new(&[ROLLING, SALES]);
    map.pay("a1", &[]);
    assert_eq!(map.write(map.payment("a1", PutMode::History, &[])), ["a1 n=0 sales=0"]);
    assert_eq!(map.pay("b1", &[]), ["b1 n=0 sales=1"]);
}

#[test]
fn history_waits_longer_for_its_delivery() {
    let mut map = Payments::new(&[ROLLING, SALES]);
    map.request(map.payment("a1", PutMode::History, &[]));
    assert_eq!(map.wait_until(999), NOTHING);
    assert_eq!(map.wait_until(1_000), ["LateDelivery", "a1 n=0 pending"]);
}

#[test]
fn without_events_history_drops_the_lookups_of_a_row_only_if_it_changes_it() {
    let mut map = Payments::new(&[BLOCKED]);
    assert_eq!(map.pay("a1", &[]), ["a1 blocked=false"]);
    assert_eq!(map.write(map.payment("a1", PutMode::History, &[])), ["a1 blocked=false"]);
    let changed = map.payment("a1", PutMode::History, &[("shop", Scalar::Str("other"))]);
    assert_eq!(map.write(changed), ["a1 pending"]);
}

#[test]
fn a_pending_row_is_corrected_with_a_warning_and_sends_no_second_event() {
    let mut map = Payments::new(&[ROLLING, SALES]);
    let mut load = |values: &[_]| map.write(map.payment("a1", PutMode::History, values));
    let other = ("shop", Scalar::Str("other"));
    assert_eq!(load(&[]), ["a1 n=0 pending"]);
    assert_eq!(load(&[other]), ["a1 n=0 pending"]);
    assert_eq!(load(&[other, ("time", at(-1))]), ["a1 n=0 pending"]);
    assert_eq!(map.uncounted, ["shop", "time"]);
    assert_eq!(map.pay("b1", &[]), ["b1 n=0 sales=1"]);
    assert_eq!(map.pay("c1", &[other]), ["c1 n=0 sales=0"]);
}
