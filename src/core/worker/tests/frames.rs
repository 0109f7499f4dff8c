//! The frames of one tick leave together, as far as they fit into a message.

use std::sync::Arc;

use embergrid_catalog::{Catalog, Configuration, Replica};
use embergrid_types::{Epoch, Generation, Incarnation, JoinId, NodeId, Now, PartitionId, PlacementVersion};

use crate::{
    partition::{Body, Frame, Limits, Timing, View, tests::bench::*},
    worker::{Input, Setup, Traffic, Worker},
};

const PARTITIONS: u16 = 3;

/// The primary of all partitions, each with a backup on the same other node, which has agreed to it.
fn worker() -> Worker {
    let mut worker = Worker::new(Setup {
        me: NodeId(1),
        incarnation: Incarnation(1),
        number: 0,
        workers: 1,
        partitions: PARTITIONS,
        limits: Limits::default(),
        timing: Timing::default(),
        reports_commits: false,
        feed_steps: u64::MAX,
        seed: 0,
    });
    let replica = |node| Replica { join: JoinId(node), node: NodeId(node) };
    let configuration = Configuration {
        in_sync: vec![replica(1), replica(2)],
        ..Configuration::sole(Generation(1), Epoch(1), replica(1))
    };
    let catalog = Catalog::placed(PlacementVersion(1), vec![configuration; usize::from(PARTITIONS)]);
    let view = View::compile(&Bench::bound("").catalog).unwrap();
    let leases = (0..PARTITIONS).map(|partition| Frame {
        partition: PartitionId(partition),
        generation: Generation(1),
        epoch: Epoch(1),
        from: JoinId(2),
        to: JoinId(1),
        body: Body::Lease { sent_us: 0 },
    });
    let inputs = [Input::View(Arc::new(view)), Input::Placement(Arc::new(catalog))];
    inputs.into_iter().for_each(|input| handle(&mut worker, input));
    leases.for_each(|lease| worker.handle_frame(Now::default(), lease, &mut Vec::new()));
    worker
}

fn handle(worker: &mut Worker, input: Input) {
    worker.handle(Now::default(), input, &mut Vec::new());
}

/// The tick is over: how many frames each message has.
fn messages(worker: &mut Worker) -> Vec<(NodeId, Traffic, usize)> {
    worker.flush(Now::default(), &mut Vec::new());
    let mut messages = Vec::new();
    worker.frames.send(|to, traffic, frames| messages.push((to, traffic, frames.count())));
    messages
}

#[test]
fn one_message_has_what_all_partitions_say_to_a_node() {
    let mut worker = worker();
    messages(&mut worker);
    for partition in 0..PARTITIONS {
        for tag in 0..4 {
            handle(&mut worker, Input::Request(PartitionId(partition), Box::new(put(tag, "a", "x"))));
        }
    }
    assert_eq!(messages(&mut worker), [(NodeId(2), Traffic::Replication, 3)]);
    assert_eq!(messages(&mut worker), []);
}

#[test]
fn what_does_not_fit_leaves_in_the_next_message() {
    let mut worker = worker();
    let value = "x".repeat(3 << 20);
    messages(&mut worker);
    for partition in 0..PARTITIONS {
        handle(&mut worker, Input::Request(PartitionId(partition), Box::new(put(1, "a", &value))));
    }
    let sizes: Vec<usize> = messages(&mut worker).into_iter().map(|(.., frames)| frames).collect();
    assert_eq!(sizes, [2, 1]);
}
