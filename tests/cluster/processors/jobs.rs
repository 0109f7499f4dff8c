//! Jobs that update each row exactly once.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use embergrid_client::{
    Sql,
    admin::{CancelJob, ResumeJob},
    report::job::{Job, JobState},
};
use embergrid_node::runtime::Grid;
use embergrid_types::{MapId, PartitionId};

use super::*;
use crate::{job_end::over, node, nodes::soon, proxy::Proxy};

fn counts(job: &Job) -> (JobState, u64, u64) {
    (job.state, job.done.unwrap(), job.rejected.unwrap())
}

/// The map `counters`, in which `n` equals the key.
async fn counters(client: &Client, rows: i64) -> Map {
    deploy(client, "counter").await;
    let map = client.map("counters").await.unwrap();
    for keys in Vec::from_iter(0..rows).chunks(2_000) {
        assert!(
            map.put_all(keys.iter().map(|key| (*key, json!({ "n": key }))))
                .await
                .unwrap()
                .iter()
                .all(Result::is_ok)
        );
    }
    map
}

/// The total increment of each row, by key.
async fn added(map: &Map) -> Vec<i64> {
    let rows = map.query("", None).await.unwrap().all().await.unwrap();
    let mut added = vec![0; rows.len()];
    for (key, row) in rows {
        let key: usize = key.to_string().parse().unwrap();
        added[key] = row.columns().unwrap().i64(0).unwrap() - key as i64;
    }
    added
}

/// One job adds 1 by SQL and another 1,000 by a processor. A client adds a million at a time.
async fn add_beside_clients_and_through_a_failover(rows: i64) {
    let mut cluster = Cluster::found(3).await;
    cluster.wait_until_healthy().await;
    let client = patient_client(&cluster).await;
    let map = counters(&client, rows).await;
    let is_over = AtomicBool::new(false);
    let mut expected = vec![1_001; rows as usize];
    let writing = async {
        while !is_over.load(Relaxed) {
            let keys = [(); 20].map(|()| fastrand::i64(0..rows));
            assert!(
                map.execute_on_keys(keys, "SET n = n + 1000000").await.unwrap().iter().all(Result::is_ok)
            );
            keys.into_iter().for_each(|key| expected[key as usize] += 1_000_000);
        }
    };
    let running = async {
        let jobs = [
            map.invoke_where(None, &Invocation::new("counter", &1_000).unwrap()).await.unwrap().job,
            map.execute_where(Sql::new("n >= 0"), "SET n = n + 1").await.unwrap().job,
        ];
        let has_begun = |grid: &Grid| {
            let has_position = |at| {
                matches!(
                    grid.read(PartitionId(at), MapId::JOB_POSITIONS, &i64::from(jobs[0]).into()),
                    Ok(Some(_))
                )
            };
            (0..grid.partition_count()).any(has_position)
                || grid.catalog().jobs().any(|job| job.state.is_over())
        };
        cluster.wait_until("every node has updated rows", has_begun).await;
        cluster.kill(2);
        for job in jobs {
            assert_eq!(counts(&over(&client, job).await), (JobState::Done, rows as u64, 0));
        }
        is_over.store(true, Relaxed);
    };
    tokio::join!(writing, running);
    assert!(added(&map).await == expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_add_once_beside_clients_and_through_a_failover() {
    // `.ci/run --long` runs it with optimisation.
    add_beside_clients_and_through_a_failover(if cfg!(debug_assertions) { 3_000 } else { 100_000 }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_changes_only_matching_rows_and_counts_those_that_it_cannot() {
    let node = node::start().await;
    let client = node.client().await;
    let map = counters(&client, 6).await;
    assert_fails(map.execute_where(None, "SET m = 1").await, "`m`");
    assert_fails(map.execute_where(Sql::new("m = 1"), "SET n = 1").await, "`m`");
    assert_fails(
        map.invoke_where(None, &Invocation::new("nobody", &1).unwrap()).await,
        "there is no processor",
    );
    assert_eq!(client.jobs().await.unwrap(), []);

    let job = map.invoke_where(None, &Invocation::new("counter", "one").unwrap()).await.unwrap();
    assert_eq!(counts(&over(&client, job.job).await), (JobState::Failed, 0, 6));
    assert_fails(
        map.execute_where(Sql::new("9 / (n - 3) <> 0"), "SET n = 1").await,
        "no row was updated: row 3",
    );
    let job =
        map.execute_where(Sql::new("n >= 2"), "SET n = CASE WHEN n <> 4 THEN n + 10 END").await.unwrap();
    let job = over(&client, job.job).await;
    assert_eq!(counts(&job), (JobState::Done, 3, 1));
    assert!(job.rejection.as_deref().unwrap().starts_with("row 4: SET n"), "{job:?}");
    assert_eq!(added(&map).await, [0, 0, 10, 10, 0, 10]);
    map.execute_on_key(2, "SET n = id + 1").await.unwrap();
    over(&client, map.execute_where(Sql::new("id > 2"), "SET n = id + 2").await.unwrap().job).await;
    assert_eq!(added(&map).await, [0, 0, 1, 2, 2, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_whose_reply_is_lost_is_repeated_and_gives_the_first_job() {
    let node = node::start().await;
    let client = node.client().await;
    let proxy = Proxy::start(&node.address).await;
    let map = counters(&client, 6).await;
    let behind_proxy = Client::connect(&proxy.address).await.unwrap().map("counters").await.unwrap();
    proxy.deafen();
    let cut = async {
        soon(async { while client.jobs().await.unwrap().iter().all(|job| job.state != JobState::Done) {} })
            .await;
        proxy.cut().await;
    };
    let (job, ()) = tokio::join!(behind_proxy.execute_where(None, "SET n = n + 1"), cut);
    assert_eq!((job.unwrap().job, client.jobs().await.unwrap().len()), (1, 1));
    assert_eq!(added(&map).await, [1; 6]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_pauses_while_its_model_is_missing_and_keeps_its_version() {
    let node = node::start().await;
    let client = node.client().await;
    deploy(&client, "balance-check").await;
    let map = client.map("accounts").await.unwrap();
    map.put_all((0..100).map(|key| (key.to_string(), json!({ "cents": 10_000 })))).await.unwrap();
    let fee = Invocation::new("balance-check", &json!({ "cents": 5 })).unwrap();
    let job = over(&client, map.invoke_where(None, &fee).await.unwrap().job).await;
    assert!(
        job.state == JobState::Paused
            && job.reason.as_deref().unwrap().contains("there is no model `withdrawals`"),
        "{job:?}"
    );
    let same = Invocation::from_json("balance-check@1", r#"{ "cents": 5 }"#.into()).unwrap();
    assert_fails(map.invoke_where(None, &same).await, "makes this update of `accounts` already");
    assert_fails(client.remove_processor("balance-check", None).await, "job 1 runs balance-check@1");

    client.deploy_processor("balance-check", by_hand(COUNTS_CALLS), None).await.unwrap();
    assert_fails(map.invoke_where(None, &fee).await, "makes this update of `accounts` already");
    client.deploy(withdrawals()).await.unwrap();
    client.call(ResumeJob { job: job.job }).await.unwrap();
    let job = over(&client, job.job).await;
    assert_eq!((counts(&job), &job.reason), ((JobState::Done, 100, 0), &None));
    assert_eq!(map.query("cents = 9995", None).await.unwrap().all().await.unwrap().len(), 100);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_stops_within_a_partition_counts_its_rows() {
    let node = node::start().await;
    let client = node.client().await;
    deploy(&client, "balance-check").await;
    let map = client.map("accounts").await.unwrap();
    // Only the last account covers the fee, so only its call asks for the model, which is missing.
    let rows = [("a", 1), ("b", 1), ("c", 9)].map(|(key, cents)| (("bank", key), json!({ "cents": cents })));
    map.put_all(rows).await.unwrap();
    let fee = Invocation::new("balance-check", &json!({ "cents": 5 })).unwrap();
    let job = over(&client, map.invoke_where(Sql::new("abs(cents) > 0"), &fee).await.unwrap().job).await;
    assert_eq!(counts(&job), (JobState::Paused, 2, 0));
    assert_eq!(counts(&client.jobs().await.unwrap()[0]), (JobState::Paused, 2, 0));
    assert_fails(map.invoke_where(Sql::new(" ABS(\"cents\")>0"), &fee).await, "already");
    assert_eq!(counts(&client.call(CancelJob { job: job.job }).await.unwrap()), (JobState::Cancelled, 2, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_fails_at_a_later_row_on_which_its_condition_fails() {
    let node = node::start().await;
    let client = node.client().await;
    deploy(&client, "balance-check").await;
    let map = client.map("accounts").await.unwrap();
    map.put_all([("a", json!({ "cents": 9 }))]).await.unwrap();
    let fee = Invocation::new("balance-check", &json!({ "cents": 5 })).unwrap();
    let job = over(&client, map.invoke_where(Sql::new("9 / cents > 0"), &fee).await.unwrap().job).await;
    assert_eq!(counts(&job), (JobState::Paused, 0, 0), "its model is missing");
    map.put_all([("a", json!({ "cents": 0 }))]).await.unwrap();
    client.call(ResumeJob { job: job.job }).await.unwrap();
    let job = over(&client, job.job).await;
    assert_eq!(counts(&job), (JobState::Failed, 0, 1));
    assert!(
        job.reason.as_deref().unwrap().contains("its condition fails")
            && job.rejection.as_deref().unwrap().starts_with("row a: in"),
        "{job:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_pauses_if_its_model_takes_other_features() {
    let node = node::start().await;
    let client = node.client().await;
    let map = counters(&client, 6).await;
    deploy(&client, "script").await;
    client.deploy(withdrawals()).await.unwrap();
    let steps = Invocation::new("script", &json!([{ "score": ["withdrawals", "label", {}] }])).unwrap();
    let job = over(&client, map.invoke_where(None, &steps).await.unwrap().job).await;
    assert!(
        counts(&job) == (JobState::Paused, 0, 0) && job.reason.as_deref().unwrap().contains("is not given"),
        "{job:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_job_that_is_cancelled_counts_the_rows_that_it_has_changed() {
    let node = node::start().await;
    let client = node.client().await;
    deploy(&client, "script").await;
    let map = client.map("counters").await.unwrap();
    map.put_all((0..2_000_i64).map(|key| (("one partition", key), json!({ "n": 0 })))).await.unwrap();
    let slow = Invocation::new("script", &json!([{ "spin": 500_000 }, { "set": { "n": 1 } }])).unwrap();
    let job = map.invoke_where(None, &slow).await.unwrap().job;
    let changed = async || map.query("n = 1", None).await.unwrap().all().await.unwrap().len() as u64;
    soon(async { while changed().await == 0 {} }).await;
    let job = client.call(CancelJob { job }).await.unwrap();
    assert_eq!(counts(&job), (JobState::Cancelled, changed().await, 0));
}
