//! Rules 31, 60 and 63 for a primary whose messages to other partitions are never answered.

use embergrid_catalog::Configuration;
use embergrid_types::JoinId;

use super::{
    replay::{PEERS, with_peers},
    *,
};

impl Payments {
    /// A write that has an event for another entity, and reads nothing. Its reply waits for a second.
    fn send_event(&mut self, row: &str, ms: i64) -> Vec<String> {
        self.request(with_mode(PutMode::History, self.payment(row, ms, 1.0)))
    }
}

#[test]
fn the_reply_to_another_request_waits_for_a_commit_but_not_for_its_delivery() {
    let mut map = Payments::of(2, &with_peers());
    assert_eq!(map.send_event("a1", 0), NOTHING);
    assert_eq!(map.request(remove("b1")), NOTHING);
    assert_eq!(map.acknowledge(), ["not applied"]);
}

#[test]
fn a_reply_stops_waiting_during_a_hand_over() {
    let mut map = Payments::of(2, &with_peers());
    map.send_event("a1", 0);
    let before = Configuration::clone(map.bench.core.configuration());
    let appointed = Configuration { epoch: Epoch(2), successor: Some(JoinId(2)), ..before };
    map.input(Input::Configuration(Arc::new(appointed)));
    map.bench.core.flush(map.bench.now(), &mut Vec::new());
    assert_eq!(map.acknowledge(), NOTHING);
    map.bench.core.flush(map.bench.now(), &mut Vec::new());
    assert!(!map.bench.core.is_serving());
    map.bench.now_us = 1_000_000;
    let replies = map.input(Input::Tick);
    assert!(matches!(&replies[..], [reply] if reply.starts_with("a1 ")), "{replies:?}");
}

#[test]
fn a_dry_run_counts_no_incidents() {
    let definition = format!("computed = [{{ name = 'ratio', expr = '1 / n' }}]\n{}", with_peers());
    for (mode, incidents) in [(PutMode::Always, 2), (PutMode::DryRun, 0)] {
        let mut map = Payments::of(1, &definition);
        map.request(with_mode(mode, map.payment("a1", 0, 1.0)));
        map.bench.now_us = 50_000;
        let effects = map.effects(Input::Tick);
        assert_eq!(effects.iter().filter(|effect| matches!(effect, Effect::Incident(..))).count(), incidents);
    }
}

#[test]
fn an_event_is_not_late_for_an_entity_without_features() {
    let mut map = Payments::of(1, &(rolling(&[]) + PEERS));
    map.send_event("a1", 0);
    assert_eq!(map.send_event("a2", -5_000), NOTHING);
}
