//! Rule 101: the latest map has the newest event of each entity, and flags its silence.

use super::*;
use crate::partition::{Change, JobBatch, JobWork, ReplyTo, replica::window_states::entity_of};

const NEWEST: MapId = MapId(4);
const LATEST: &str = "[rolling.latest]\nmap = 'newest'\ncolumns = ['amount', 'risk']\nsilent_after = '1s'\n";

fn with_latest(replicas: u64, features: &[&str]) -> Payments {
    Payments::of(replicas, &(rolling(features) + LATEST))
}

impl Payments {
    /// The latest row of a card: its time on the bench's clock, and its other values.
    fn card(&self, card: &str) -> String {
        let Some(record) = self.bench.read(NEWEST, card) else { return "none".into() };
        let row = RowRef::new(self.bench.catalog.map("newest").unwrap().schema().unwrap(), record.value());
        let row = row.unwrap();
        let values: String = row.values().skip(1).map(|value| format!(" {value}")).collect();
        format!("{}:{values}", row.i64(0).unwrap() - WALL)
    }

    /// The committed changes of latest rows.
    fn latest_changes(&self) -> usize {
        let entries = self.bench.core.log().after_seq(Seq(0)).unwrap();
        let is_latest = |change: &&Change| change.row().is_some_and(|(map, ..)| map == NEWEST);
        entries.map(|entry| entry.changes.iter().filter(is_latest).count()).sum()
    }
}

#[test]
fn the_newest_event_wins_and_of_equal_times_the_later_one() {
    // A map without features has events too.
    for features in [&[COUNT][..], &[]] {
        let mut map = with_latest(1, features);
        map.request(map.payment("a1", 10, 1.0));
        map.request(map.payment("a2", 9, 2.0));
        map.request(map.payment("b1", 0, 3.0));
        assert_eq!([map.card("a"), map.card("b")], ["10: 1 null false", "0: 3 null false"]);
        map.request(map.payment("a3", 10, 4.0));
        assert_eq!(map.request(map.payment("a4", DAY_MS, 5.0)).last().unwrap(), "invalid");
        map.request(with_mode(PutMode::DryRun, map.payment("a5", 20, 6.0)));
        map.request(with_mode(PutMode::History, map.payment("b2", LAST_YEAR, 7.0)));
        assert_eq!([map.card("a"), map.card("b")], ["10: 4 null false", "0: 3 null false"]);
    }
}

#[test]
fn a_wrong_time_does_not_hide_the_events_behind_it() {
    for features in [&[COUNT][..], &[]] {
        let mut map = Payments::of(1, &(rolling(features) + "future = 'now'\n" + LATEST));
        for (row, ms, expected) in [
            ("a1", -5_000, -5_000),
            ("a2", DAY_MS, 0),
            ("a3", -5_001, 0),
            ("a4", -4_000, -4_000),
            ("a5", -4_500, -4_000),
            ("b1", LAST_YEAR, LAST_YEAR),
            ("b2", -DAY_MS, -DAY_MS),
            ("b3", LAST_YEAR + 1, LAST_YEAR + 1),
        ] {
            map.pay(row, ms);
            assert_eq!(map.card(&row[..1]), format!("{expected}: 1 null false"), "{row}");
        }
    }
}

#[test]
fn a_row_expires_after_its_silence_or_without_one() {
    let forgetting = format!("{LATEST}forget_after = '3s'");
    for (latest, silent) in [(forgetting.clone(), " true"), (forgetting.replace("silent_after", "#"), "")] {
        let mut map = Payments::of(1, &(rolling(&[COUNT]) + &latest));
        map.pay("a1", 0);
        map.pass_until(2_999);
        assert_eq!(map.card("a"), format!("0: 1 null{silent}"));
        map.pass_until(3_001);
        assert_eq!(map.card("a"), "none");
    }
}

#[test]
fn events_that_are_not_committed_are_compared_and_not_shown() {
    let mut map = with_latest(2, &[COUNT]);
    map.request(map.payment("a1", 10, 1.0));
    map.request(map.payment("a2", 9, 2.0));
    assert_eq!(map.card("a"), "none");
    map.acknowledge();
    assert_eq!(map.card("a"), "10: 1 null false");
}

#[test]
fn a_latest_row_follows_its_own_event_and_outlives_it() {
    let mut map = with_latest(1, &[COUNT]);
    map.apply(binding("mode = 'async'"));
    map.pay("a1", 0);
    map.pay("a2", 0);
    map.score(2, Ok(0.5));
    map.score(1, Ok(0.25));
    assert_eq!(map.card("a"), "0: 1 0.5 false");
    map.correct("a1", 5, 7.0);
    assert_eq!(map.card("a"), "0: 1 0.5 false", "a correction is no event");
    map.correct("a2", 0, 8.0);
    map.request(remove("a2"));
    assert_eq!(map.card("a"), "0: 8 0.5 false");
}

#[test]
fn a_silence_is_flagged_once_and_only_a_newer_event_ends_it() {
    let mut map = with_latest(1, &[COUNT]);
    map.pay("a1", 0);
    map.pass_until(600);
    map.pay("a2", 600);
    map.pass_until(1_599);
    map.correct("a2", 600, 2.0);
    assert_eq!(map.card("a"), "600: 2 null false");
    map.pass_until(1_600);
    assert_eq!((map.card("a").as_str(), map.latest_changes()), ("600: 2 null true", 4));

    map.pay("a3", 599);
    map.pass_until(5_000);
    assert_eq!(map.latest_changes(), 4);
    map.correct("a2", 600, 3.0);
    assert_eq!(map.card("a"), "600: 3 null true");
    map.pay("a4", 5_000);
    assert_eq!(map.card("a"), "5000: 1 null false");
}

#[test]
fn a_latest_map_gains_columns_and_silence_with_the_next_event() {
    let mut map = Payments::new();
    map.pay("a1", 0);
    map.apply(payments(&(rolling(&[COUNT]) + "[rolling.latest]\nmap = 'newest'")));
    map.pay("a1", 0);
    map.pay("b1", 0);
    assert_eq!([map.card("a"), map.card("b")], ["none", "0:"]);
    map.apply(payments(&(rolling(&[COUNT]) + LATEST)));
    map.pass_until(2_000);
    assert_eq!(map.card("b"), "0: null null null");
    map.pay("b2", 2_000);
    assert_eq!(map.card("b"), "2000: 1 null false");

    map.apply(Command::delete("map", "newest"));
    assert_eq!(map.pay("b3", 2_000), ["b3 n=2"]);
    map.pass_until(4_000);
}

#[test]
fn no_request_changes_a_latest_row() {
    let mut map = with_latest(1, &[COUNT]);
    map.pay("a1", 0);
    let value = map.bench.read(NEWEST, "a").unwrap().value().to_vec().into();
    for op in [
        Op::Put { value, mode: PutMode::Always, want_old: false, ttl: None },
        Op::Remove { expected: None, want_old: false },
        Op::SetTtl { ttl: None },
    ] {
        assert_eq!(map.request(bench::op(0, NEWEST, "a", op)), ["invalid"]);
    }
    assert_eq!(map.latest_changes(), 1);
}

#[test]
fn an_entity_that_is_forgotten_by_name_loses_its_latest_row() {
    let mut map = with_latest(1, &[COUNT]);
    map.pay("a1", 0);
    for (idle_since, expected) in [(Some(Timestamp(WALL)), "0: 1 null false"), (None, "none")] {
        let entities = vec![entity_of(&remove("a1").key).unwrap()];
        let work = JobWork::Forget { ids: vec![PAYMENTS], entities, idle_since };
        let view = map.view().maps[&PAYMENTS].clone();
        map.input(Input::Job(JobBatch { reply_to: ReplyTo::default(), map: view, work }));
        assert_eq!(map.card("a"), expected);
    }
}
