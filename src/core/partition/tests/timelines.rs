//! The time that a write waits counts towards the stage in which it waits.

use embergrid_api::report::slow_writes::WriteStage::{self, *};
use embergrid_types::Seq;

use super::bench::*;
use crate::partition::{Body, Core, DiskWrite, Input, Limits};

/// The stages of the reply with this index, for a write that arrived at time 0 and is answered now.
fn stages(bench: &Bench, reply: usize) -> Vec<(WriteStage, u64)> {
    bench.timelines[reply].finish(0, bench.now_us).collect()
}

/// Tells the primary that its disk has all entries.
fn log_all(bench: &mut Bench) {
    let mut writes = Vec::new();
    bench.core.take_writes(|write| writes.push(write));
    for write in writes {
        if let DiskWrite::Confirm(receipt) = write {
            bench.input(Input::Written(receipt));
        }
    }
}

/// A primary with a disk and one backup, whose first entry is committed.
fn durable_pair() -> Bench {
    let mut bench = Bench::new();
    bench.core = Core::durable(setup(2, Limits::default()), None, 0);
    bench.hear(2, Body::Lease { sent_us: 0 });
    bench.cut_over();
    log_all(&mut bench);
    bench.hear(2, Body::Prepared { upto: Seq(1) });
    bench
}

#[test]
fn a_write_waits_for_its_key_and_then_for_its_score() {
    let mut bench = Bench::bound("");
    bench.now_us = 10;
    bench.request(card(1, "a", 1.0));
    bench.request(card(2, "a", 2.0));

    bench.now_us = 310;
    bench.scored(1, 0.1);
    assert_eq!(stages(&bench, 0), [(Queue, 10), (Score, 300)]);

    bench.now_us = 350;
    bench.scored(2, 0.2);
    assert_eq!(stages(&bench, 1), [(Queue, 10), (Lock, 300), (Score, 40)]);
}

#[test]
fn replication_is_the_wait_that_remains_after_the_disk() {
    let mut bench = durable_pair();
    bench.request(put(1, "a", "x"));
    bench.now_us = 100;
    log_all(&mut bench);

    // The receipt for a later entry does not change the times of the first one.
    bench.request(put(2, "b", "y"));
    bench.now_us = 130;
    log_all(&mut bench);

    bench.now_us = 900;
    bench.hear(2, Body::Prepared { upto: Seq(3) });
    assert_eq!(stages(&bench, 0), [(Disk, 100), (Replication, 800)]);
    assert_eq!(stages(&bench, 1), [(Queue, 100), (Disk, 30), (Replication, 770)]);
}

#[test]
fn a_backup_that_is_faster_than_the_disk_takes_no_time() {
    let mut bench = durable_pair();
    bench.request(put(1, "a", "x"));
    bench.now_us = 50;
    bench.hear(2, Body::Prepared { upto: Seq(2) });

    bench.now_us = 700;
    log_all(&mut bench);
    assert_eq!(stages(&bench, 0), [(Disk, 700)]);
}
