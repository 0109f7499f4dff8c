//! Catch-up traffic: the bytes that one of three nodes receives after it was away for 10 s under load.
//!
//! The cluster holds twenty times the rows that are written meanwhile, so a full copy stands out. With three
//! copies the node has missed every write. With two it has missed two thirds, and the others may have
//! replaced its replicas.

use std::{
    thread::{scope, sleep},
    time::Duration,
};

use embergrid_client::Client;

use crate::{
    CALLERS, LOGGED_BYTES, MB, Options,
    clock::now,
    cluster::Cluster,
    harness::{Cell, Load, Report, Server, plain},
    placement::is_even,
    rows::{self, ROW_BYTES, VALUE_BYTES},
};

const PRELOADED: u64 = 2_000_000;
/// Writes a second.
const RATE: u64 = 10_000;
/// The duration of the load before the kill, and after it.
const BEFORE: Duration = Duration::from_secs(5);
const AWAY: Duration = Duration::from_secs(10);
/// The time over which idle traffic is measured.
const IDLE: Duration = Duration::from_secs(3);
/// The index of the node that is killed. Clients ask the first node for the status.
const VICTIM: usize = 2;
const RECEIVED_BYTES: &str = "embergrid_peer_bytes_received_total";

/// The bytes written while the node was away.
struct Written {
    keys_and_values: f64,
    /// In one replica's log. The bytes of a write are measured before the kill, when logs hold no copied
    /// partitions.
    logged: f64,
}

/// The traffic to the node from its start until the cluster is healthy and balanced.
struct Received {
    seconds: f64,
    bytes: f64,
    /// The bytes that an idle node receives in the same time: heartbeats and leases.
    idle: f64,
}

pub(crate) fn run(options: &Options, report: &mut Report) {
    let size = PRELOADED / options.shared.divisor;
    let rate = RATE / options.shared.divisor;
    for copies in [3, 2] {
        let mut cluster = Cluster::found(&[("EMBERGRID_NODE__BACKUP_COUNT", &(copies - 1).to_string())]);
        cluster.runtime.block_on(rows::preload(&cluster.client, size)).expect("stored");
        cluster.wait_for("the cluster is balanced", true, is_even);
        let written = kill_under_load(&mut cluster, rate, copies);
        let received = rejoin(&mut cluster);
        cluster
            .runtime
            .block_on(async { rows::check(&cluster.connect().await, size).await })
            .expect("served");
        add(report, copies, &written, &received);
    }
}

fn kill_under_load(cluster: &mut Cluster, rate: u64, copies: u32) -> Written {
    let load = Load { callers: CALLERS, batch: 1, requests: rate * (BEFORE + AWAY).as_secs() };
    let logged_at_first = logged(&cluster.nodes);
    let (others, victim) = cluster.nodes.split_at_mut(VICTIM);
    scope(|scope| {
        scope.spawn(|| plain::ours(&others[0], "set", VALUE_BYTES, load, Some(rate)));
        sleep(BEFORE);
        let logged_before = (logged(others) + logged(victim) - logged_at_first) / f64::from(copies);
        let before = cluster.runtime.block_on(writes_so_far(&cluster.client)) as f64;
        victim[0].kill();
        let missed = load.requests as f64 - before;
        Written { keys_and_values: missed * ROW_BYTES as f64, logged: missed * logged_before / before }
    })
}

fn logged(nodes: &[Server]) -> f64 {
    nodes.iter().map(|node| node.metric(LOGGED_BYTES)).sum()
}

/// Every write of the load adds a row.
async fn writes_so_far(client: &Client) -> u64 {
    client.map(plain::MAP).await.expect("the load has begun").size().await.expect("the nodes answer")
}

fn rejoin(cluster: &mut Cluster) -> Received {
    cluster.wait_for("the node is missed", false, |status| !is_even(status));
    let start = now();
    cluster.nodes[VICTIM].start_again();
    // The status of each partition is left out: asking for it adds to the peers' traffic.
    cluster.wait_for("the node has its share", false, |status| {
        is_even(status) && status.nodes.iter().all(|node| node.learners == 0)
    });
    let node = &cluster.nodes[VICTIM];
    let seconds = start.elapsed().as_secs_f64();
    let bytes = node.metric(RECEIVED_BYTES);
    Received { seconds, bytes, idle: idle_bytes_per_s(node) * seconds }
}

fn idle_bytes_per_s(node: &Server) -> f64 {
    // The last hand-overs settle first.
    sleep(IDLE);
    let before = node.metric(RECEIVED_BYTES);
    sleep(IDLE);
    (node.metric(RECEIVED_BYTES) - before) / IDLE.as_secs_f64()
}

fn add(report: &mut Report, copies: u32, written: &Written, received: &Received) {
    let catch_up = received.bytes - received.idle;
    for (name, unit, value) in [
        ("healthy and balanced after", "s", received.seconds),
        ("written meanwhile, keys and values", "MB", written.keys_and_values / MB),
        ("written meanwhile, log bytes", "MB", written.logged / MB),
        ("received in all", "MB", received.bytes / MB),
        ("idle traffic in that time", "kB", received.idle / 1e3),
        ("received less idle / keys and values", "%", 100.0 * catch_up / written.keys_and_values),
        ("received less idle / log bytes", "%", 100.0 * catch_up / written.logged),
    ] {
        report.add(Cell::alone(format!("rejoin, {copies} copies: {name}"), unit, value));
    }
}
