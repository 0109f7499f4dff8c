//! Versions and aliases, and the way of modules to nodes and backups.

use super::*;
use crate::{node, nodes::soon};

/// A module that returns this number.
fn returning(number: u8) -> Bytes {
    by_hand(&format!(
        r#"(data (i32.const 0) "\{number:02x}") (func (export "process") (call $set_reply (i32.const 0) (i32.const 1)))"#
    ))
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_select_a_version_and_numbers_are_not_reused() {
    let node = node::start().await;
    let client = node.client().await;
    let map = node.blobs().await;
    let deploy = async |number, alias| {
        let deployed = client.deploy_processor("p", returning(number), alias).await.unwrap();
        (deployed.version, deployed.created)
    };
    let call = |name| invoke(&map, 1, name, Value::Null);
    assert_eq!(
        [deploy(10, None).await, deploy(10, Some("live")).await, deploy(20, None).await],
        [(1, true), (1, false), (2, true)]
    );
    assert_eq!([call("p").await, call("p@live").await, call("p@1").await].map(Result::unwrap), [20, 10, 10]);
    assert_fails(call("p@3").await, "it has `live`, `2`, `1`");
    assert_fails(client.remove_processor("p", Some(1)).await, "the alias `live` names p@1");
    client.remove_processor("p", Some(2)).await.unwrap();
    assert_eq!((call("p").await.unwrap(), deploy(20, None).await), (json!(10), (3, true)));
    client.remove_processor("p", None).await.unwrap();
    assert_fails(call("p").await, "there is no processor `p`");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_missed_the_deploy_and_a_restored_cluster_run_the_module() {
    let mut cluster = Cluster::found(3).await;
    cluster.wait_until_healthy().await;
    cluster.kill(2);
    cluster.wait_until("the node is down", |grid| grid.catalog().up().len() == 2).await;
    let client = patient_client(&cluster).await;
    deploy(&client, "counter").await;
    cluster.restart(2).await;
    cluster.wait_until_healthy().await;
    cluster
        .wait_until("every node leads partitions", |grid| {
            (0..100).any(|key| grid.is_here(grid.partition_of(&key.into())))
        })
        .await;
    let add_to_all = async |client: &Client| {
        let map = client.map("counters").await.unwrap();
        let add = Invocation::new("counter", &1).unwrap();
        map.invoke_all(0..100, &add)
            .await
            .unwrap()
            .into_iter()
            .map(|it| it.unwrap().value::<i64>().unwrap())
            .sum::<i64>()
    };
    assert_eq!(soon(add_to_all(&client)).await, 100);

    let directory = tempfile::tempdir().unwrap();
    let restored = node::start().await;
    client.backup(directory.path(), drop).await.unwrap();
    restored.client().await.restore(directory.path(), drop).await.unwrap();
    assert_eq!(add_to_all(&restored.client().await).await, 200);
}
