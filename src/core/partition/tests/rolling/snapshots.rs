//! Rule 38: the rows and the window states of a snapshot are as of the same entry.

use super::*;
use crate::partition::{Core, DiskWrite, Dormant};

#[test]
fn an_event_that_is_sent_again_after_the_loss_of_a_replaced_log_counts_once() {
    let mut map = Payments::new();
    map.pay("a1", 0);
    map.pay("a2", 1);
    let limits = Limits::default();
    let mut damaged = map.bench.core.into_dormant();
    let mut writes = Vec::new();
    damaged.end_recovery(true);
    Core::durable(bench::setup(1, limits), Some(damaged), 0).take_writes(|write| writes.push(write));
    let logged = writes.iter().filter(|write| matches!(write, DiskWrite::Entry { .. })).count();
    let Some(DiskWrite::Save { snapshot, .. }) = writes.pop() else { panic!("no snapshot ends {writes:?}") };

    let loaded = Dormant::load(snapshot.parts.into_iter(), &limits, 7).unwrap();
    assert_eq!(loaded.committed().seq, Seq(logged as u64), "subscribers can still read the whole log");
    map.bench.core = Core::durable(bench::setup(1, limits), Some(loaded), 0);
    map.input(Input::Lease { until_us: u64::MAX });
    map.cut_over();
    map.pay("a2", 1);
    assert_eq!(map.pay("a3", 2), ["a3 n=2"]);
}
