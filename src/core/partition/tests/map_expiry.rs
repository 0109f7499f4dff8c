//! Rule 24: the `ttl` and `max_idle` of a map.

use embergrid_base::row::{Expiry, schema_file::MapFile};
use embergrid_catalog::Command;
use embergrid_types::MapId;

use super::bench::*;
use crate::partition::{PutMode, Request};

pub(crate) const EXPIRING: MapId = MapId(3);

fn bench(expiry: Expiry) -> Bench {
    let mut bench = Bench::new();
    alter(&mut bench, expiry);
    bench
}

pub(crate) fn with_max_idle(ms: u64) -> Bench {
    bench(Expiry { ttl_ms: None, max_idle_ms: Some(ms) })
}

fn send(bench: &mut Bench, request: Request) {
    bench.request(Request { map: EXPIRING, ..request });
}

/// Lets time pass, with the ticks that the core asks for. Returns the number of rows that are left.
fn rows_after(bench: &mut Bench, ms: u64) -> usize {
    let until_us = bench.now_us + ms * 1_000;
    while let Some(due_us) = bench.core.next_deadline().filter(|due_us| *due_us <= until_us) {
        bench.tick(due_us);
    }
    bench.now_us = until_us;
    bench.core.reader().len(EXPIRING).unwrap()
}

#[test]
fn a_rows_own_ttl_wins_over_the_maps() {
    let mut bench = bench(Expiry { ttl_ms: Some(200), max_idle_ms: None });
    for request in [put_ttl(1, "a", "x", 100), put(2, "b", "x"), put_ttl(3, "c", "x", 300)] {
        send(&mut bench, request);
    }
    assert_eq!([99, 1, 99, 1, 99, 1].map(|ms| rows_after(&mut bench, ms)), [3, 2, 2, 1, 1, 0]);
}

#[test]
fn idle_rows_expire_never_early_and_as_late_as_documented() {
    for ms in [1, 500, 1_000, 3_875, 8_000, 86_400_000] {
        let mut bench = with_max_idle(ms);
        for _ in 0..5 {
            (0..1_500).for_each(|key| send(&mut bench, put(1, &key.to_string(), "x")));
            assert_eq!(rows_after(&mut bench, ms), 1_500, "{ms}");
            assert_eq!(rows_after(&mut bench, (ms / 4).max(2_000)), 0, "{ms}");
        }
    }
}

#[test]
fn every_access_by_key_keeps_a_row_and_a_scan_does_not() {
    let mut bench = with_max_idle(10_000);
    for key in ["read", "written", "tried", "scanned"] {
        send(&mut bench, put(1, key, "x"));
    }
    for rows in [4, 3, 3, 3] {
        assert_eq!(rows_after(&mut bench, 10_000), rows);
        assert!(bench.read(EXPIRING, "read").is_some());
        send(&mut bench, put(2, "written", "y"));
        send(&mut bench, put_if(3, "tried", "y", PutMode::IfAbsent));
        let reader = bench.core.reader();
        reader.scan(EXPIRING, reader.cursor_of(EXPIRING, key("scanned").packed()).unwrap()).unwrap();
    }
}

#[test]
fn a_read_saves_a_row_that_waits_for_its_turn_to_expire() {
    let mut bench = with_max_idle(10_000);
    let keys = || (0..2_000).map(|key| key.to_string());
    keys().for_each(|key| send(&mut bench, put(1, &key, "x")));
    while bench.tick(bench.core.next_deadline().unwrap()).is_empty() {}
    assert_eq!(keys().filter_map(|key| bench.read(EXPIRING, &key)).count(), 2_000 - 256);
    assert_eq!(rows_after(&mut bench, 10_000), 2_000 - 256);
}

#[test]
fn a_dropped_map_is_not_swept() {
    let mut bench = with_max_idle(10_000);
    bench.apply(Command::delete("map", "expiring"));
    bench.cut_over();
    assert_eq!(bench.core.next_deadline(), None);
}

fn alter(bench: &mut Bench, expiry: Expiry) {
    bench.apply(Command::apply_map(&MapFile { expiry, ..MapFile::plain("expiring") }));
    bench.cut_over();
}

#[test]
fn a_new_ttl_holds_for_later_puts() {
    let mut bench = bench(Expiry { ttl_ms: Some(200), max_idle_ms: None });
    send(&mut bench, put(1, "a", "x"));
    alter(&mut bench, Expiry { ttl_ms: Some(100), max_idle_ms: None });
    send(&mut bench, put(2, "b", "x"));
    alter(&mut bench, Expiry::default());
    send(&mut bench, put(3, "c", "x"));
    assert_eq!([99, 1, 99, 1, 1_000].map(|ms| rows_after(&mut bench, ms)), [3, 2, 2, 1, 1]);
}

#[test]
fn idle_time_starts_over_with_another_max_idle() {
    let mut bench = with_max_idle(10_000);
    send(&mut bench, put(1, "a", "x"));
    assert_eq!(rows_after(&mut bench, 9_000), 1);
    alter(&mut bench, Expiry::default());
    assert_eq!(rows_after(&mut bench, 50_000), 1);
    for ms in [10_000, 100_000] {
        alter(&mut bench, Expiry { ttl_ms: None, max_idle_ms: Some(ms) });
        assert_eq!(rows_after(&mut bench, ms), 1, "{ms}");
    }
    assert_eq!(rows_after(&mut bench, 25_000), 0);
}
