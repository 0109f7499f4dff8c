//! Rules 23, 24 and 108: a new primary serves before it has looked at its rows, and nobody reads those that
//! have expired meanwhile.

use embergrid_definitions::expr::StepBudget;

use super::*;
use crate::{
    feed,
    feed::{Start, SubscriberId},
    filter::RowFilter,
    partition::PutMode,
};

/// The rows `0` to `599` expire while the primary is down, and `kept` does not. The second node has just
/// begun to serve.
fn failed_over() -> Cluster {
    let mut cluster = Cluster::new(2, 2, 1);
    for key in 0..600 {
        cluster.request(1, put_ttl(1, &key.to_string(), "x", 300));
    }
    cluster.request(1, put_ttl(2, "kept", "x", 60_000));
    fail_over(&mut cluster);
    cluster
}

/// The first node commits what it has, and fails. The second begins to serve 600 ms later.
fn fail_over(cluster: &mut Cluster) {
    cluster.settle();
    // Only the next heartbeat tells the backup of the commit.
    cluster.live(150_000);
    cluster.replied();

    cluster.lose_if(|_| true);
    cluster.host(1).crash();
    cluster.command(Command::Fail(NodeId(1)));
    cluster.configure(2);
    cluster.now_us += 600_000;
    cluster.grant(2);
    assert!(cluster.is_serving(2));
}

/// Gives the new primary enough ticks for its background work.
fn run_ticks(cluster: &mut Cluster) {
    for _ in 0..5 {
        cluster.flush(2);
        cluster.input(2, Input::Tick);
    }
    cluster.flush(2);
}

#[test]
fn a_new_primary_serves_other_rows_while_it_removes_the_overdue_ones() {
    let mut cluster = failed_over();
    let reader = cluster.core(2).reader();
    assert_eq!(reader.len(PLAIN), Ok(601));
    assert!(cluster.read(2, PLAIN, "kept").unwrap().is_some());
    assert_eq!(cluster.read(2, PLAIN, "7"), Err(NotServing::Overdue));
    assert_eq!(reader.check_not_overdue(PLAIN), Err(NotServing::Overdue));
    assert_eq!(reader.check_not_overdue(SCORED), Ok(()));

    run_ticks(&mut cluster);
    assert_eq!(cluster.read(2, PLAIN, "7"), Ok(None));
    assert_eq!(reader.check_not_overdue(PLAIN), Ok(()));
    assert_eq!(reader.len(PLAIN), Ok(1));
}

#[test]
fn a_write_does_not_see_an_overdue_row() {
    let mut cluster = failed_over();
    cluster.request(2, put_if(3, "7", "new", PutMode::IfAbsent));
    cluster.request(2, put(4, "8", "new"));
    assert_eq!(cluster.replied(), ["reply 3 applied v604", "reply 4 applied v606"]);
}

#[test]
fn a_snapshot_waits_until_the_overdue_rows_are_gone() {
    let mut cluster = failed_over();
    let subscribe = feed::Input::Subscribe {
        id: SubscriberId(1),
        attempt: 1,
        filter: RowFilter::compile(&cluster.view.maps[&PLAIN].map, None).unwrap(),
        kinds: feed::EventKinds::ALL,
        start: Start::Snapshot,
        credits: 10_000,
        snapshot_credits: 10_000,
    };
    cluster.input(2, Input::Feed(PARTITION, subscribe));
    run_ticks(&mut cluster);
    cluster.input(2, Input::Heartbeat);
    cluster.flush(2);

    let mut rows = 0;
    let mut has_ended = false;
    for delivery in std::mem::take(&mut cluster.events) {
        match delivery {
            feed::Delivery::Message(_, feed::Message::Snapshot { events }) => rows += events.len(),
            feed::Delivery::Message(_, feed::Message::SnapshotEnd { .. }) => has_ended = true,
            feed::Delivery::Message(_, feed::Message::Opened { .. }) | feed::Delivery::Heartbeat(_) => {}
            other => panic!("{other:?}"),
        }
    }
    assert_eq!((rows, has_ended), (1, true));
}

#[test]
fn a_new_primary_finds_the_rows_without_scores_while_it_serves() {
    let view = View::compile(&Bench::bound("mode = \"async\"").catalog).unwrap();
    let mut cluster = Cluster::silent(2, 2, 1, Arc::new(view));
    cluster.settle();
    for key in ["a", "b", "c"] {
        cluster.request(1, card(1, key, 1.0));
    }
    fail_over(&mut cluster);
    assert_eq!(cluster.core(2).unscored(), 0, "it has visited no row yet");

    // A row that is written before the scan is queued already, and is not scored twice.
    cluster.scores.clear();
    cluster.request(2, card(2, "a", 2.0));
    run_ticks(&mut cluster);
    assert_eq!((cluster.core(2).unscored(), cluster.scores.len()), (3, 3));
}

#[test]
fn snapshots_that_wait_for_overdue_rows_share_the_budget_of_the_feed() {
    let cluster = failed_over();
    let core = cluster.core(2);
    let reader = core.reader();
    let steps = StepBudget::new(10_000);
    let source = feed::FeedInput { log: core.log(), reader: &reader, view: core.view(), steps: &steps };

    let mut feed = feed::Feed::default();
    let mut effects = Vec::new();
    for id in 0..20 {
        let subscribe = feed::Input::Subscribe {
            id: SubscriberId(id),
            attempt: 1,
            filter: RowFilter::compile(&source.view.maps[&PLAIN].map, None).unwrap(),
            kinds: feed::EventKinds::ALL,
            start: Start::Snapshot,
            credits: 10_000,
            snapshot_credits: 10_000,
        };
        feed.handle(subscribe, &source, &mut effects);
    }

    // Each of them may search 600 rows.
    feed.advance(&source, &mut effects);
    assert!(feed.has_work(source.log, source.view));
}

#[test]
fn rows_that_expire_while_the_primary_has_no_lease_are_overdue_when_it_gets_one() {
    let mut cluster = Cluster::new(2, 2, 1);
    for key in 0..600 {
        cluster.request(1, put_ttl(1, &key.to_string(), "x", 300));
    }
    cluster.request(1, put_ttl(2, "kept", "x", 60_000));
    cluster.settle();

    // Both nodes are paused for longer than the lease, and neither is replaced.
    cluster.now_us += 600_000;
    cluster.input(1, Input::Tick);
    cluster.flush(1);
    cluster.deliver_if(is_beacon);
    cluster.flush(2);
    cluster.deliver_if(is_beacon);

    assert!(cluster.read(1, PLAIN, "kept").unwrap().is_some());
    assert_eq!(cluster.read(1, PLAIN, "7"), Err(NotServing::Overdue));
}
