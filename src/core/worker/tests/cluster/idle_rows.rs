//! Rule 24: a new primary resets the idle time.

use super::*;
use crate::partition::tests::map_expiry::{EXPIRING, with_max_idle};

fn hand_over(cluster: &mut Cluster, to: u64) {
    cluster.command(Command::Appoint(NodeId(to)));
    cluster.configure_all();
    cluster.live(150_000);
    assert!(cluster.judge_proposal());
    cluster.configure_all();
    cluster.live(150_000);
    assert!(cluster.is_serving(to));
}

#[test]
fn a_read_at_another_primary_is_not_forgotten() {
    let view = View::compile(&with_max_idle(10_000).catalog).unwrap();
    let mut cluster = Cluster::silent(2, 2, 1, Arc::new(view));
    cluster.settle();
    cluster.request(1, Request { map: EXPIRING, ..put(1, "a", "x") });
    cluster.live(9_000_000);
    hand_over(&mut cluster, 2);
    assert!(cluster.read(2, EXPIRING, "a").unwrap().is_some());
    hand_over(&mut cluster, 1);
    for (us, rows) in [(9_700_000, 1), (3_000_000, 0)] {
        cluster.live(us);
        assert_eq!([1, 2].map(|node| cluster.core(node).reader().len(EXPIRING)), [Ok(rows); 2]);
    }
}
