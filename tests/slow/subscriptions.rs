//! A subscription never goes silent: it reports a partition that nobody can read, and leaves a node that is
//! cut off.

use std::{collections::BTreeSet, time::Duration};

use embergrid_client::{EventKind, Map, Sql, Subscribe, Subscription};
use embergrid_node::runtime::Options;
use embergrid_types::{Class, Key};
use serde_json::json;
use tokio::task::JoinSet;

use crate::{
    node::PAYMENTS,
    nodes::{Cluster, options, soon},
};

const ROWS: i64 = 60;

async fn payments(cluster: &Cluster) -> Map {
    let client = cluster.client(0).await;
    client.create_map("payments", Some(PAYMENTS)).await.unwrap();
    client.map("payments").await.unwrap()
}

/// Writes new rows, and checks that the subscriber gets exactly their events.
async fn assert_delivered(map: &Map, subscription: &mut Subscription, ids: &[i64]) {
    for id in ids {
        soon(map.set(*id, &json!({"amount": 1.0, "country": "DE"}))).await.unwrap();
    }

    let mut missing: BTreeSet<Key> = ids.iter().copied().map(Key::from).collect();
    while !missing.is_empty() {
        let event = soon(subscription.next()).await.unwrap();
        match event.kind {
            EventKind::Added => assert!(missing.remove(&event.key.unwrap())),
            EventKind::Bookmark | EventKind::Unavailable => {}
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_without_a_living_copy_is_reported_while_the_others_go_on() {
    let mut cluster = Cluster::found_with(3, Options { backup_count: 0, ..options() }).await;
    let map = payments(&cluster).await;
    let mut subscription = map.subscribe(Subscribe::default()).await.unwrap();
    assert_eq!(soon(subscription.next()).await.unwrap().kind, EventKind::SnapshotEnd);

    // After the loss of the leader, the node might be marked as down so late that the others count as cut
    // off.
    let grid = cluster.grid(0).clone();
    let victim = if grid.leader() == Some(cluster.grid(2).me()) { 1 } else { 2 };
    let gone = Some(cluster.grid(victim).me());
    let (stalled, served): (Vec<i64>, Vec<i64>) =
        (0..ROWS).partition(|id| grid.primary_of(grid.partition_of(&Key::from(*id))) == gone);
    let healthy: BTreeSet<_> = served.iter().map(|id| grid.partition_of(&Key::from(*id))).collect();
    drop(grid);

    cluster.kill(victim);
    let report = loop {
        let event = soon(subscription.next()).await.unwrap();
        if event.kind == EventKind::Unavailable && !healthy.contains(&event.partition) {
            break event;
        }
    };
    assert_eq!(report.key, None);
    assert_delivered(&map, &mut subscription, &served).await;

    cluster.restart(victim).await;
    cluster.wait_until_healthy().await;
    assert_delivered(&map, &mut subscription, &stalled).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_cut_off_ends_its_subscriptions_and_takes_none_until_it_is_back() {
    let mut cluster = Cluster::found(3).await;
    let map = payments(&cluster).await;
    let impatient = Subscribe { max_outage: Some(Duration::from_secs(1)), ..Subscribe::default() };
    let mut subscription = map.subscribe(impatient).await.unwrap();
    assert_eq!(soon(subscription.next()).await.unwrap().kind, EventKind::SnapshotEnd);

    cluster.kill(1);
    cluster.kill(2);
    let error = loop {
        if let Err(error) = soon(subscription.next()).await {
            break error;
        }
    };
    assert_eq!(error.class, Class::Unavailable);
    assert!(error.message.contains("could not resume"), "{error}");

    cluster.restart_together(&[1, 2]).await;
    cluster.wait_until_healthy().await;
    let resumed = Subscribe { from: subscription.token(), ..Subscribe::default() };
    let mut subscription = map.subscribe(resumed).await.unwrap();
    assert_delivered(&map, &mut subscription, &Vec::from_iter(0..ROWS)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_without_a_snapshot_gets_a_write_that_follows_it_at_once() {
    // With many partitions and subscribers, opening takes long enough for a write to overtake it.
    let cluster = Cluster::found_with(3, Options { partition_count: 271, ..options() }).await;
    let map = payments(&cluster).await;

    let mut subscribers = JoinSet::new();
    for id in 0..ROWS {
        let map = map.clone();
        subscribers.spawn(async move {
            let predicate = Some(Sql::new("amount = :id").bind("id", id as f64));
            let changes = Subscribe { predicate, no_snapshot: true, ..Subscribe::default() };
            let mut subscription = soon(map.subscribe(changes)).await.unwrap();
            soon(map.set(id, &json!({"amount": id as f64, "country": "DE"}))).await.unwrap();

            while soon(subscription.next()).await.unwrap().kind != EventKind::Added {}
        });
    }
    subscribers.join_all().await;
}
