//! The writes of many connections share the ticks of a worker, and live ones do not wait behind a load.

use std::{future::poll_fn, sync::mpsc};

use embergrid_api::report::slow_writes::WriteStage;
use embergrid_client::{LoadInput, LoadOptions, LoadValue, Loader};
use embergrid_core::partition::{Op, PutMode, ReplyTo, Request};
use embergrid_node::runtime::Options;
use embergrid_types::Key;
use serde_json::json;
use tokio::{
    sync::oneshot,
    task::{JoinSet, yield_now},
};

use crate::{
    node::PAYMENTS,
    nodes::{Cluster, options, soon},
    scoring::{patients, screening},
};

const CLIENTS: u64 = 48;

/// The test's runtime has a single thread, so its clients have sent their writes once it has yielded often
/// enough.
#[tokio::test]
async fn writes_that_wait_in_many_connections_are_executed_together() {
    let cluster = Cluster::found_with(1, Options { workers: Some(1), backup_count: 0, ..options() }).await;
    let grid = cluster.grid(0);
    cluster.client(0).await.create_map("payments", Some(PAYMENTS)).await.unwrap();

    let row = json!({"amount": 1.0, "country": "DE"});
    let mut maps = Vec::new();
    for _ in 0..CLIENTS {
        let map = cluster.client(0).await.map("payments").await.unwrap();
        map.set(0_i64, &row).await.unwrap();
        maps.push(map);
    }

    // While the worker thread is blocked, one write of each client arrives in its sockets.
    let (has_blocked, blocked) = oneshot::channel();
    let (release, released) = mpsc::channel::<()>();
    grid.worker_threads()[0].spawn(async move {
        has_blocked.send(()).unwrap();
        released.recv().unwrap_err();
    });
    blocked.await.unwrap();

    let mut writes = JoinSet::new();
    for (key, map) in (1_i64..).zip(&maps) {
        let map = map.clone();
        let row = row.clone();
        writes.spawn(async move { map.set(key, &row).await.unwrap() });
    }
    for _ in 0..100 {
        yield_now().await;
    }

    let ticks = grid.metrics().worker_ticks("0");
    let before = ticks.value();
    drop(release);
    soon(writes.join_all()).await;

    // Timers and leases cause some ticks too.
    let taken = ticks.value() - before;
    assert!(taken <= CLIENTS / 2, "{CLIENTS} writes took {taken} ticks");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_live_write_is_scored_before_the_bulk_writes_that_came_earlier() {
    const LAST: u64 = 100;

    // Every batch runs on the worker's thread, so the writes leave the stage `score` batch by batch.
    let options = Options { workers: Some(1), backup_count: 0, inline_us: u64::MAX, ..options() };
    let cluster = Cluster::found_with(1, options).await;
    let grid = cluster.grid(0);
    let value = screening(&cluster.client(0).await).await.pack(&patients()[0].1).unwrap();

    let mut requests = Vec::new();
    for tag in 0..=LAST {
        let request = Request {
            reply_to: ReplyTo { connection: 0, tag },
            id: None,
            acknowledged_below: 0,
            fingerprint: Default::default(),
            map: grid.catalog().map("screening").unwrap().id,
            key: Key::from(tag.cast_signed()),
            op: Op::Put { value: value.clone(), mode: PutMode::Always, want_old: false, ttl: None },
            deadline_us: None,
            precedence: Default::default(),
            ranks: Vec::new(),
            is_bulk: tag != LAST,
        };
        requests.push((grid.partition_of(&request.key), Box::new(request)));
    }
    let mut connection = grid.connect();
    connection.submit(&mut requests);

    let mut replies = Vec::new();
    while replies.len() <= LAST as usize {
        soon(poll_fn(|cx| connection.poll_replies(cx, &mut replies))).await;
    }
    assert!(replies.iter().all(|reply| reply.answer.is_ok()));

    // All writes have entered that stage in one tick, so its duration gives their order.
    replies.sort_by_key(|reply| {
        reply.timeline.finish(0, 0).find(|(stage, _)| *stage == WriteStage::Score).unwrap().1
    });
    assert_eq!(replies[0].tag, LAST);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_by_key_is_a_live_request_and_a_scan_is_not() {
    let cluster = Cluster::found_with(1, Options { backup_count: 0, ..options() }).await;
    let pacer = cluster.grid(0).pacer();
    let client = cluster.client(0).await;
    client.create_map("payments", Some(PAYMENTS)).await.unwrap();
    let map = client.map("payments").await.unwrap();
    let query = async |condition| map.query(condition, None).await.unwrap().all().await.unwrap();

    query("amount > 0").await;
    assert!(!pacer.has_live_requests());

    // The pacer forgets a request after a second, so a slow machine may need another one.
    soon(async {
        while !pacer.has_live_requests() {
            query("id = 7").await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_of_a_stream_is_not_live_however_short_it_is() {
    let cluster = Cluster::found_with(1, Options { backup_count: 0, ..options() }).await;
    let client = cluster.client(0).await;
    client.create_map("payments", Some(PAYMENTS)).await.unwrap();
    let map = client.map("payments").await.unwrap();
    let row = map.pack(&json!({"amount": 1.0, "country": "DE"})).unwrap();

    let plan = map.description().plan_load(LoadOptions::default()).unwrap();
    let mut loader = Loader::new(map.clone(), plan, LoadInput::Stream);
    loader.push(1, Key::from(7), LoadValue::Row(row)).unwrap();
    loader.close();
    let answers = soon(loader.send()).await.unwrap().unwrap();

    assert!(answers[0].result.is_ok());
    assert!(!cluster.grid(0).pacer().has_live_requests());
}
