//! Cluster time on real nodes. Wrong clocks are the simulator's matter: nodes in one process share theirs.

use embergrid_client::admin::ResetTime;
use embergrid_node::runtime::Grid;
use embergrid_types::Timestamp;

use crate::nodes::{Cluster, soon};

#[tokio::test(flavor = "multi_thread")]
async fn nodes_tell_each_other_the_time_and_an_operator_may_reset_it() {
    let cluster = Cluster::found(3).await;
    let all_know = |grid: &Grid| grid.clocks().values().filter(|clock| clock.skew_ms.is_some()).count() == 3;
    cluster.wait_until("all know the time", all_know).await;
    let client = cluster.client(0).await;
    for node in client.status(false).await.unwrap().nodes {
        assert!(node.clock.as_ref().is_some_and(|clock| clock.skew_ms.is_some() && !clock.wrong), "{node:?}");
    }
    let before = cluster.grid(0).time_of_day();
    assert!(
        soon(client.call(ResetTime {})).await.unwrap().time.parse::<Timestamp>().unwrap()
            >= Timestamp(before.0 - 2_000)
    );
    assert_eq!(cluster.grid(0).catalog().time_reset, cluster.grid(0).adopted());
}
