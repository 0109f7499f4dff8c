//! Dry runs and reads of features.

use super::*;

fn dry_run(map: &mut Payments, row: &str) -> Vec<String> {
    map.request(with_mode(PutMode::DryRun, map.payment(row, 0, 1.0)))
}

fn features(map: &mut Payments, ms: Option<i64>) -> Vec<String> {
    map.request(about("a0", Op::Features { at: ms.map(|ms| Timestamp(WALL + ms)), entity: None }))
}

#[test]
fn a_dry_run_shows_what_a_put_would_store_and_leaves_nothing() {
    let mut map = Payments::new();
    map.pay("a1", 0);
    let before = map.bench.core.position();
    assert_eq!(dry_run(&mut map, "a2"), ["a2 n=1"]);
    assert_eq!(dry_run(&mut map, "a1"), ["a1 n=0"]);
    assert_eq!(map.bench.core.position(), before);
    assert_eq!(map.pay("a2", 0), ["a2 n=1"]);
}

#[test]
fn a_dry_run_has_all_scores_or_says_why_not() {
    let mut map = Payments::new();
    map.apply(binding("mode = 'async'"));
    ["a1", "a2", "a3"].into_iter().for_each(|row| drop(dry_run(&mut map, row)));
    assert_eq!(map.score(2, Ok(0.2)), ["a2 n=0 by 1"]);
    assert_eq!(map.score(1, Err(Error::invalid("null"))), ["invalid"]);
    assert_eq!(map.pass_until(5), ["deadline"]);
}

#[test]
fn a_dry_run_holds_up_neither_another_nor_a_write_of_its_key() {
    let mut map = Payments::new().bound();
    assert_eq!(dry_run(&mut map, "a1"), ["score 1: a1 n=0"]);
    assert_eq!(dry_run(&mut map, "a1"), ["score 2: a1 n=0"]);
    assert_eq!(map.pay("a1", 0), ["score 3: a1 n=0"]);
    assert_eq!(dry_run(&mut map, "a1"), NOTHING, "it follows the write");
    assert_eq!(map.request(remove("a1")), NOTHING);
    assert_eq!(map.score(1, Ok(0.1)), ["a1 n=0 by 1"]);
    assert_eq!(map.score(3, Ok(0.3)), ["a1 n=0 by 1", "score 4: a1 n=0", "applied"]);
}

#[test]
fn reads_do_not_count_events_that_may_yet_be_lost() {
    let mut map = Payments::new().bound();
    map.pay("a1", 0);
    assert_eq!(features(&mut map, None), ["a0 n=0"]);
    assert_eq!(dry_run(&mut map, "a2"), ["score 2: a2 n=0"]);
    map.score(1, Ok(0.1));
    assert_eq!(features(&mut map, None), ["a0 n=1"]);
}

#[test]
fn a_window_ends_when_it_is_read() {
    let mut map = Payments::new();
    map.pay("a1", 0);
    map.pay("a2", 3_000);
    assert_eq!(features(&mut map, None), ["a0 n=2"], "with an event that is ahead of the clock");
    assert_eq!(features(&mut map, Some(3_001)), ["a0 n=2"]);
    assert_eq!(features(&mut map, Some(3_000)), ["invalid"], "the window state has moved on");
    assert_eq!(features(&mut map, Some(60_001)), ["invalid"]);
    let before = map.bench.core.position();
    map.pass_until(10_000);
    assert_eq!(features(&mut map, None), ["a0 n=1"]);
    assert_eq!(map.bench.core.position(), before);
}

#[test]
fn an_entity_without_a_window_state_is_read_only_within_the_lateness() {
    let mut map = Payments::new();
    assert_eq!(features(&mut map, Some(-1_000)), ["a0 n=0"]);
    assert_eq!(features(&mut map, Some(-3_000)), ["invalid"], "its state may have been deleted since");
}

#[test]
fn a_map_without_features_has_dry_runs_only() {
    let mut map = Payments::of(1, "");
    assert_eq!(features(&mut map, None), ["invalid"]);
    assert_eq!(dry_run(&mut map, "a1"), ["a1"]);
    assert_eq!(map.request(remove("a1")), ["not applied"]);
}
