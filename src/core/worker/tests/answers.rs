//! What is kept for retries is bounded for all partitions of a node together (protocol rule 11).

use std::sync::Arc;

use crate::{
    catalog::{Catalog, Configuration, Replica},
    partition::{Limits, Request, Timing, View, tests::bench::*},
    worker::{Effect, Input, Setup, Worker},
};
use embergrid_base::types::{
    Class, Epoch, Error, Generation, JoinId, NodeId, Now, PartitionId, PlacementVersion, RequestId, SessionId,
};

const PARTITIONS: u16 = 50;
const VALUE: usize = 10_000;
const BUDGET: usize = 40 * VALUE;

/// The only holder of all partitions.
fn worker() -> Worker {
    let mut worker = Worker::new(Setup {
        me: NodeId(1),
        number: 0,
        workers: 1,
        partitions: PARTITIONS,
        limits: Limits { node_answer_bytes: BUDGET, ..Limits::default() },
        timing: Timing::default(),
        seed: 0,
        feed_steps: u64::MAX,
    });
    let sole = Configuration::sole(Generation(1), Epoch(1), Replica { join: JoinId(1), node: NodeId(1) });
    let catalog = Catalog::placed(PlacementVersion(1), vec![sole; usize::from(PARTITIONS)]);
    let view = View::compile(&Bench::bound("").catalog).unwrap();
    let inputs = [
        Input::View(Arc::new(view)),
        Input::Placement(Arc::new(catalog)),
        Input::Lease { until_us: u64::MAX },
    ];
    inputs.into_iter().for_each(|input| drop(tick(&mut worker, input)));
    worker
}

/// One input in a tick of its own; the refusals among the answers.
fn tick(worker: &mut Worker, input: Input) -> Vec<Error> {
    let mut effects = Vec::new();
    worker.handle(Now::default(), input, &mut effects);
    worker.flush(Now::default(), &mut effects);
    let refusal = |effect| match effect {
        Effect::Reply { answer, .. } => answer.err(),
        _ => None,
    };
    effects.into_iter().filter_map(refusal).collect()
}

/// Replaces a row; the answer shows the one before, and nothing is ever acknowledged.
fn replace(partition: u16, session: u64, number: u64) -> Input {
    let id = RequestId { session: SessionId(session), number };
    let request = put(number, "a", &"x".repeat(VALUE));
    Input::Request(PartitionId(partition), Box::new(Request { id: Some(id), ..request }))
}

#[test]
fn a_session_that_never_acknowledges_does_not_fill_the_node() {
    let mut worker = worker();
    let kept = |worker: &Worker| -> usize {
        (0..PARTITIONS).map(|partition| worker.core(PartitionId(partition)).unwrap().answer_bytes()).sum()
    };
    let mut number = 0;
    for _ in 0..20 {
        for partition in 0..PARTITIONS {
            number += 1;
            assert_eq!(tick(&mut worker, replace(partition, 1, number)), []);
            assert!(kept(&worker) <= BUDGET + 3 * VALUE, "{}", kept(&worker));
        }
    }
    let refused = tick(&mut worker, replace(0, 1, 1));
    assert_eq!(refused[0].class, Class::Deadline, "it is not executed again: {refused:?}");
    assert_eq!(tick(&mut worker, replace(PARTITIONS - 1, 1, number)), [], "the last answer is there still");
}
