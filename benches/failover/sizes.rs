//! Does size slow a failover? One cluster has many rows with a `ttl` of a day, and another has none. Both run
//! all the time, and lose a node in alternating order.
//!
//! Before each kill, the map also gets *probes*: rows that expire just after the kill, while their partition
//! has no primary. They make this the worst case, because a new primary then has to scan nearly every shard.
//! From the failure timeout on, a client reads the probes and counts the map. Its reads wait for the new
//! primaries, and must not find a probe.

use std::{
    ops::Range,
    time::{Duration, Instant},
};

use bytes::Bytes;
use embergrid_client::{Map, PutOptions};
use embergrid_types::Key;
use tokio::task::JoinSet;

use crate::{
    CALM, ROWS,
    clock::now,
    cluster::Cluster,
    harness::{Arguments, Cell, Payments, Report, alternate},
    writers::Writers,
};

const MAP: &str = "sessions";
const VALUE: Bytes = Bytes::from_static(&[b'x'; 32]);
/// Rows in one call, and the number of callers that load them.
const BATCH: usize = 2_048;
const LOADERS: i64 = 4;

/// The keys of the probes: about four in each shard of 271 partitions.
const PROBES: Range<i64> = -4_096..0;
/// One in so many of them is read. The count covers the others.
const READ_EVERY: usize = 8;
const PROBE_TTL: Duration = Duration::from_secs(1);
/// The time from the kill to the expiry of the first probe.
const FIRST_EXPIRY: Duration = Duration::from_millis(50);
/// The default `failure_timeout_ms`. Until then, a primary that has lost its backup still serves reads, and
/// cannot commit an expiry.
const FAILURE_TIMEOUT: Duration = Duration::from_millis(500);

/// One of the two clusters.
struct Side {
    name: &'static str,
    cluster: Cluster,
    map: Map,
    rows: u64,
    kills: u64,
    /// The probes that were read or counted after their time.
    expired_reads: u64,
}

/// Measures both clusters, and prints the report.
pub(crate) fn compare(rows: u64, arguments: &Arguments) {
    let payments = Payments::prepare(ROWS);
    let mut full = Side::load("with rows", rows);
    let mut empty = Side::load("empty", 0);
    let full_writers = full.cluster.start_writers(&payments);
    let empty_writers = empty.cluster.start_writers(&payments);

    let mut kill_full = || full.kill_one(&full_writers);
    let mut kill_empty = || empty.kill_one(&empty_writers);
    let figures = alternate(arguments.rounds, &mut [&mut kill_full, &mut kill_empty]);
    let lost = full.cluster.stop_writers(full_writers).lost + empty.cluster.stop_writers(empty_writers).lost;
    let expired_reads = full.expired_reads + empty.expired_reads;

    let mut report = Report::new("failover");
    let mut medians = Vec::new();
    for (name, rounds) in [format!("{rows} rows with a ttl"), "an empty map".to_owned()].iter().zip(figures) {
        let mut waits_ms = rounds.concat();
        waits_ms.sort_by(f64::total_cmp);
        let median = waits_ms[waits_ms.len() / 2];
        report.add(Cell::alone(format!("{name}, longest wait for a write, p50"), "ms", median));
        report.add(Cell::alone(
            format!("{name}, longest wait for a write, max"),
            "ms",
            waits_ms[waits_ms.len() - 1],
        ));
        medians.push(median);
    }
    report.add(Cell::alone("p50 with rows, of that with an empty map", "%", 100.0 * medians[0] / medians[1]));
    report.add(Cell::alone("expired rows read", "rows", expired_reads as f64));
    report.add(Cell::alone("writes lost", "writes", lost as f64));
    report.print(arguments.format);

    assert_eq!(lost, 0, "acknowledged writes are lost");
    assert_eq!(expired_reads, 0, "expired rows were read");
}

impl Side {
    /// Starts a cluster, and loads so many rows.
    fn load(name: &'static str, rows: u64) -> Self {
        let cluster = Cluster::found(&[]);
        cluster.nodes[0].command(&["map", "create", MAP, "--plain", "--ttl", "1d"]);
        let map = cluster.runtime.block_on(cluster.client.map(MAP)).expect("the map was created");

        let start = now();
        cluster.runtime.block_on(async {
            let mut loaders = JoinSet::new();
            for loader in 0..LOADERS {
                let keys = rows as i64 * loader / LOADERS..rows as i64 * (loader + 1) / LOADERS;
                loaders.spawn(put_rows(map.clone(), keys, None));
            }
            loaders.join_all().await;
        });
        eprintln!("{name}: loaded {rows} rows in {:.1?}", start.elapsed());

        Side { name, cluster, map, rows, kills: 0, expired_reads: 0 }
    }

    /// Writes the probes, and kills a node. Returns the longest wait for a write, in milliseconds.
    fn kill_one(&mut self, writers: &Writers) -> Vec<f64> {
        std::thread::sleep(CALM);

        let kill_at = now() + PROBE_TTL - FIRST_EXPIRY;
        self.cluster.runtime.block_on(put_rows(self.map.clone(), PROBES, Some(PROBE_TTL)));
        let expired_at = now() + PROBE_TTL + FIRST_EXPIRY;

        // This waits for a healthy cluster: on a busy machine, the burst of probes can make a node time out.
        let target = self.cluster.next_target(self.kills);
        self.kills += 1;
        let kill_at = kill_at.max(now());
        let read_at = expired_at.max(kill_at + FAILURE_TIMEOUT);
        let reader = self.cluster.runtime.spawn(count_probes(self.map.clone(), self.rows, read_at));

        std::thread::sleep(kill_at.saturating_duration_since(now()));
        let kill = self.cluster.kill_one(writers, target, &format!("{}, kill {}", self.name, self.kills));
        self.expired_reads += self.cluster.runtime.block_on(reader).expect("the probes can be read");
        vec![kill.wait.as_secs_f64() * 1e3]
    }
}

/// Writes a row for each key, with this time to live or else that of the map.
async fn put_rows(map: Map, mut keys: Range<i64>, ttl: Option<Duration>) {
    while !keys.is_empty() {
        let row = |key: i64| (Key::from(key), VALUE, PutOptions { condition: None, ttl });
        let batch: Vec<_> = keys.by_ref().take(BATCH).map(row).collect();
        for put in map.set_all_raw_with(&batch).await.expect("the cluster answers") {
            put.expect("the row is stored");
        }
    }
}

/// Waits until `start`. Returns the number of probes that gets find, plus those that a count includes besides
/// `rows` others.
async fn count_probes(map: Map, rows: u64, start: Instant) -> u64 {
    tokio::time::sleep_until(start.into()).await;
    let (found, size) = tokio::join!(map.get_all_raw(PROBES.step_by(READ_EVERY)), map.size());

    let found =
        found.expect("the cluster answers").into_iter().filter_map(|row| row.expect("a partition answers"));
    let counted = size.expect("the map can be counted").checked_sub(rows).expect("no row is lost");
    found.count() as u64 + counted
}
