//! Rules 30, 34 and 35: window states at backups and learners, and after a failover.

use super::{fill::fill, jobs::fail_first, *};
use crate::partition::{
    Part,
    tests::rolling::{COUNT, PAYMENTS, Payments, SUM, payments, rolling},
};

fn cluster_with(map: &Payments, hosts: u64, in_sync: u64) -> Cluster {
    let mut cluster = Cluster::silent(hosts, in_sync, 1, map.view());
    cluster.settle();
    cluster
}

/// The row in the reply to a request.
fn written(cluster: &mut Cluster, map: &Payments, node: u64, request: Request) -> String {
    cluster.request(node, request);
    cluster.settle();
    map.shown(&cluster.replies.pop().unwrap().1.unwrap().record.unwrap())
}

#[test]
fn a_failover_loses_events_from_the_end_and_their_retries_are_admitted_again() {
    let map = Payments::new();
    let mut cluster = cluster_with(&map, 3, 3);
    let pay = |id| numbered(id, map.payment(&format!("a{id}"), 0, 1.0));
    cluster.request(1, pay(1));
    cluster.deliver_if(|letter| letter.from.0 == 1);
    cluster.request(1, pay(2));
    let heir = fail_first(&mut cluster);
    let rows = [3, 2, 1].map(|id| written(&mut cluster, &map, heir, pay(id)));
    assert_eq!(rows, ["a3 n=1", "a2 n=2", "a1 n=0"]);
}

#[test]
fn backups_fold_by_the_definition_in_the_log_whatever_their_catalog() {
    let mut map = Payments::new();
    let mut cluster = cluster_with(&map, 3, 3);
    let [before, after] = ["a1", "a2"].map(|row| map.payment(row, 0, 1.0));
    map.bench.apply(payments(&rolling(&[COUNT, SUM])));
    for (informed, request) in [(2, before), (1, after)] {
        cluster.input(informed, Input::View(map.view()));
        written(&mut cluster, &map, 1, request);
        cluster.live(200_000);
        cluster.assert_equal();
    }
}

#[test]
fn lateness_and_keep_change_at_one_entry_on_every_replica() {
    let mut map = Payments::new();
    let mut cluster = cluster_with(&map, 3, 3);
    map.bench.apply(payments(&rolling(&[COUNT]).replace("'2s'", "'30d'\nkeep = 1000")));
    // A backup learns of it before the primary, and the other one never.
    for (informed, ids) in [(2, 0..3), (1, 3..6)] {
        cluster.input(informed, Input::View(map.view()));
        for id in ids {
            let row = written(&mut cluster, &map, 1, map.payment(&format!("a{id}"), id, 1.0));
            assert_eq!(row, format!("a{id} n={id}"));
        }
        cluster.live(200_000);
        cluster.assert_equal();
    }
}

#[test]
fn a_learner_folds_the_events_that_its_copy_lacks_and_no_others() {
    let map = Payments::new();
    let mut cluster = cluster_with(&map, 2, 1);
    let mut ids = 0..;
    let mut pay = |cluster: &mut Cluster| {
        cluster.grant(1);
        cluster.request(1, map.payment(&format!("a{}", ids.next().unwrap()), 0, 1.0));
    };
    pay(&mut cluster);
    cluster.command(Command::AddLearner(NodeId(2)));
    cluster.configure_all();
    let is_window_state = |letter: &Letter| {
        let Body::Fill { part: Part::Rows { map, .. }, .. } = letter.frame.body else { return false };
        map == PAYMENTS.window_states()
    };
    // Events before the window state is copied, and while the copy is on its way.
    while !cluster.bag.iter().any(is_window_state) {
        pay(&mut cluster);
        cluster.deliver_if(|letter| !is_window_state(letter));
    }
    for _ in 0..3 {
        pay(&mut cluster);
        cluster.deliver_if(|letter| !is_window_state(letter));
    }
    fill(&mut cluster);
    cluster.live(200_000);
    cluster.assert_equal();
}

#[test]
fn the_progress_of_a_copy_counts_rows_and_no_window_states() {
    let map = Payments::new();
    let mut cluster = cluster_with(&map, 2, 1);
    cluster.grant(1);
    cluster.request(1, map.payment("a1", 0, 1.0));
    cluster.command(Command::AddLearner(NodeId(2)));
    cluster.configure_all();
    while let Some(copied) = cluster.core(1).account().unwrap().others[0].copied {
        assert!(copied <= 1);
        cluster.flush(1);
        cluster.deliver_if(|_| true);
    }
}
