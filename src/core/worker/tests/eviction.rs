//! Caches are evicted on a full node, for writes to any map in any partition (protocol rule 12).

use std::{ops::Range, sync::Arc};

use embergrid_base::row::schema_file::{MapFile, WhenFull};
use embergrid_catalog::Command;
use embergrid_types::{Class, Error, MapId, NodeId, Now, PartitionId};

use super::sole::{PARTITIONS, sole_holder, tick};
use crate::{
    partition::{Limits, Request, tests::bench::*},
    worker::{Input, Worker},
};

/// A full node whose cache has the rows of these keys, with 100 bytes each.
struct FullNode {
    worker: Worker,
    cache: MapId,
}

impl FullNode {
    fn new(keys: Range<u64>) -> Self {
        let mut bench = Bench::new();
        bench.apply(Command::apply_map(&MapFile { when_full: WhenFull::Evict, ..MapFile::plain("cache") }));
        let cache = bench.catalog.map("cache").unwrap().id;
        let mut node = FullNode { worker: sole_holder(&bench.catalog, Limits::default()), cache };
        keys.for_each(|key| assert_eq!(node.put(cache, key, 100), []));
        tick(&mut node.worker, Input::RowLimit(0));
        node
    }

    fn put(&mut self, map: MapId, key: u64, bytes: usize) -> Vec<Error> {
        let request = Request { map, ..put(key, &key.to_string(), &"x".repeat(bytes)) };
        tick(&mut self.worker, Input::Request(partition_of(key), Box::new(request)))
    }

    /// Reads rows, and counts those that are there.
    fn read(&self, map: MapId, keys: Range<u64>) -> usize {
        let is_there = |key: &u64| {
            let reader = self.worker.core(partition_of(*key)).unwrap().reader();
            reader.read(map, self::key(&key.to_string()).packed(), || 0).unwrap().is_some()
        };
        keys.filter(is_there).count()
    }
}

fn partition_of(key: u64) -> PartitionId {
    PartitionId((key % u64::from(PARTITIONS)) as u16)
}

#[test]
fn a_cache_is_evicted_for_another_map_until_it_is_empty() {
    let mut node = FullNode::new(0..1_000);
    let before = node.worker.row_bytes();
    let stored = (0..1_000).take_while(|key| node.put(PLAIN, *key, 300).is_empty()).count() as u64;
    assert!((380..480).contains(&stored), "{stored}");
    assert_eq!((node.read(node.cache, 0..1_000), node.read(PLAIN, 0..stored)), (0, stored as usize));
    assert!(node.worker.row_bytes() <= before + before / 4, "fewer rows have less overhead");
    for map in [PLAIN, node.cache] {
        assert_eq!(node.put(map, 5_000, 1)[0].class, Class::Overloaded);
    }
    assert_ne!(node.worker.next_deadline(), 0, "there is nothing left to try");
}

#[test]
fn a_row_that_is_larger_than_the_cache_of_its_partition_is_stored_and_stays() {
    let mut node = FullNode::new(0..1_000);
    let before = node.worker.row_bytes();
    for key in 1_000..1_100 {
        assert_eq!(node.put(node.cache, key, 10_000), []);
        assert_eq!(node.read(node.cache, key..key + 1), 1, "row {key}");
        let bytes = node.worker.row_bytes();
        assert!((before * 3 / 4..before * 3 / 2).contains(&bytes), "{bytes} of {before}, after row {key}");
    }
}

#[test]
fn a_cache_keeps_its_size_however_long_the_node_seems_full() {
    let mut node = FullNode::new(1_000..2_000);
    (2_000..6_000).for_each(|key| assert_eq!(node.put(node.cache, key, 100), []));
    assert!((950..=1_000).contains(&node.read(node.cache, 1_000..6_000)));
}

#[test]
fn what_is_read_stays_in_a_cache() {
    let mut node = FullNode::new(0..5_000);
    for key in 5_000..8_000 {
        if key % 100 == 0 {
            node.read(node.cache, 0..200);
        }
        assert_eq!(node.put(node.cache, key, 100), []);
    }
    let read = node.read(node.cache, 0..200);
    let unread = node.read(node.cache, 200..400);
    assert!(read >= 140 && unread <= 40, "{read} and {unread} of 200");
}

#[test]
fn a_debt_that_is_too_large_for_one_tick_is_paid_in_the_next() {
    let mut node = FullNode::new(0..25_000);
    assert_eq!(node.put(PLAIN, 0, 3_000_000), []);
    assert_eq!(node.worker.next_deadline(), 0);
    tick(&mut node.worker, Input::Tick);
    assert_eq!(node.put(PLAIN, 1, 100), []);
}

#[test]
fn a_node_that_stays_full_evicts_without_a_write() {
    let mut node = FullNode::new(0..1_000);
    let before = node.worker.row_bytes();
    for _ in 0..8 {
        let now = Now { mono_us: node.worker.next_deadline(), ..Now::default() };
        node.worker.handle(now, Input::Tick, &mut Vec::new());
        node.worker.flush(now, &mut Vec::new());
    }
    let freed = before - node.worker.row_bytes();
    assert!((before / 32..before / 8).contains(&freed), "{freed} of {before}");
    tick(&mut node.worker, Input::RowLimit(u64::MAX));
    assert_eq!(node.worker.next_deadline(), u64::MAX);
}

#[test]
fn only_partitions_on_the_full_node_evict() {
    let mut node = FullNode::new(0..1_000);
    tick(&mut node.worker, Input::RowLimit(u64::MAX));
    let rows = node.read(node.cache, 0..1_000);
    tick(&mut node.worker, Input::Full(Arc::new([NodeId(9)].into())));
    assert_eq!(node.put(PLAIN, 0, 10_000), []);
    assert_eq!(node.read(node.cache, 0..1_000), rows);
}
