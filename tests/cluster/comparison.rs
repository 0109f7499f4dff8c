//! Shadows and backtests on three nodes: every row counts once.

use std::time::Duration;

use embergrid_api::{
    admin::{
        AdminCall, Backtest, BacktestReport, Canary, Compare, PauseJob, ResetLost, ResumeJob, Rollback,
        Shadow,
    },
    report::comparison::{Baseline, Comparison},
};
use embergrid_catalog::{Command, Durability, GuardCounts, JobTask, NewJob};
use embergrid_client::{Client, Result, Sql};
use embergrid_node::runtime::{Grid, Options};
use serde_json::Value;

use crate::{
    job_end::over,
    nodes::{Cluster, options, soon},
    scoring::{model, patients, text},
};

const BINDING: &str = "screening-malignant";

/// Writes rows, and waits until the shadows have compared `total`.
async fn write(client: &Client, rows: &[(i64, Value)], total: u64) -> Comparison {
    let map = client.map("screening").await.unwrap();
    let puts = map.put_all(rows.iter().map(|(id, row)| (*id, row))).await.unwrap();
    assert!(puts.iter().all(Result::is_ok));
    soon(async {
        loop {
            match client.call(Compare { binding: BINDING.into(), since: None }).await.unwrap() {
                report if report.compared == total => return report,
                _ => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    })
    .await
}

/// Creates the map with its binding, and returns the file of that.
async fn bind(client: &Client) -> String {
    client.create_map("screening", Some(&text("cluster/screening.schema.toml"))).await.unwrap();
    client.deploy(model()).await.unwrap();
    let stable = text("cluster/screening.binding.toml").replace("deadline_ms = 50", "deadline_ms = 60000");
    client.apply_binding(&stable).await.unwrap();
    stable
}

async fn run(client: &Client, backtest: Backtest) -> Result<Comparison> {
    soon(client.call(BacktestReport { job: client.call(backtest).await?.job })).await
}

async fn control(cluster: &Cluster, client: &Client, action: impl AdminCall) {
    client.call(action).await.unwrap();
    let version = cluster.grid(0).adopted();
    cluster.wait_until("all have cut over", |grid| grid.adopted() >= version).await;
}

/// The command that repeats the last backtest, to be added up by this node.
fn repeated_on(grid: &Grid) -> Command {
    let last = grid.catalog().jobs().last().unwrap().clone();
    let mut new = NewJob::new("screening", last.task.clone(), last.started_at);
    let JobTask::Backtest { home, .. } = &mut new.task else { panic!("{last:?}") };
    let leads = |at: &_| grid.primary_of(*at) == Some(grid.me());
    *home = grid.partitions().find(leads).unwrap();
    Command::StartJob(new)
}

fn guard_counts(cluster: &Cluster, step: u32) -> GuardCounts {
    let mut sum = GuardCounts::default();
    (0..3).for_each(|node| sum.merge(&cluster.grid(node).guard_counts(BINDING, 2, step)));
    sum
}

#[tokio::test(flavor = "multi_thread")]
async fn shadows_and_backtests_add_up_over_the_nodes() {
    let cluster = Cluster::found(3).await;
    let client = cluster.client(0).await;
    let stable = bind(&client).await;
    let shadow = |file| Shadow { binding: BINDING.into(), file: Some(file), ..Shadow::default() };
    let backtest = || Backtest { binding: BINDING.into(), ..Default::default() };
    let with_map = shadow("[map.m]\n[binding.other]".into());
    let rejected = client.call(with_map).await.unwrap_err();
    assert!(rejected.message.contains("got the binding `other`"), "{rejected}");
    let fails_on_tenths = stable.replace("coalesce(mean_texture, 19.3)", "20 + 1 / (__key % 10)");
    control(&cluster, &client, shadow(fails_on_tenths.clone())).await;

    let patients = patients();
    let live = write(&client, &patients[..100], 100).await;
    assert_eq!((live.rows, live.skipped, live.candidate.failed, live.warnings.len()), (100, 0, 10, 0));
    assert_eq!(
        guard_counts(&cluster, 1),
        GuardCounts { compared: 100, failed: 10, ..GuardCounts::default() }
    );
    let labelled = Backtest { label: Some("diagnosis = 'malignant'".into()), ..backtest() };
    let rejected = client.call(Backtest { threshold: Some(f64::NAN), ..labelled.clone() }).await.unwrap_err();
    assert!(rejected.message.starts_with("`threshold`"), "{rejected}");
    let stored = run(&client, labelled).await.unwrap();
    let error = stored.candidate.error.unwrap();
    let rejected =
        run(&client, Backtest { label: Some("1 / (__key - 7) > 0".into()), ..backtest() }).await.unwrap_err();
    assert!(error.contains("zero") && rejected.message.contains("the label of row"), "{error}, {rejected}");
    let kept = format!("{:?}", cluster.grid(0).catalog().jobs());
    assert!(!kept.contains("zero"), "an error may quote its row: {kept}");
    assert_eq!((stored.rows, stored.scores, stored.quality.unwrap().sampled), (100, live.scores, 90));

    control(
        &cluster,
        &client,
        Canary {
            binding: BINDING.into(),
            revision: None,
            percent: "100".parse().unwrap(),
            by: None,
            force: false,
        },
    )
    .await;
    write(&client, &patients[100..150], 150).await;
    let step =
        GuardCounts { compared: 50, failed: 5, served: 50, served_failed: 5, ..GuardCounts::default() };
    assert_eq!([1, 2].map(|step| guard_counts(&cluster, step)), [GuardCounts::default(), step]);
    for (baseline, served_by_candidate) in [(Baseline::Served, 45), (Baseline::Stable, 0)] {
        let report = run(&client, Backtest { baseline, ..backtest() }).await.unwrap();
        assert_eq!((report.rows, report.skipped), (150, served_by_candidate));
    }
    for (file, served_by_it) in [(fails_on_tenths, 45), (stable, 0)] {
        let options = Backtest { file: Some(file), ..backtest() };
        assert_eq!(run(&client, options).await.unwrap().skipped, served_by_it);
    }

    control(&cluster, &client, Rollback { binding: BINDING.into(), ..Rollback::default() }).await;
    over(&client, client.start_job("screening", BINDING, Sql::new("__key <= 30")).await.unwrap().job).await;
    for (baseline, scored_by_job) in [(Baseline::Served, 30), (Baseline::Stable, 0)] {
        let report = run(&client, Backtest { baseline, ..backtest() }).await.unwrap();
        assert_eq!((report.rows, report.skipped), (150, scored_by_job));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backtest_outlives_a_pause_and_the_node_that_was_to_run_it() {
    let mut cluster = Cluster::found(3).await;
    let client = cluster.client(0).await;
    bind(&client).await;
    let map = client.map("screening").await.unwrap();
    map.put_all(patients()[..50].iter().map(|(id, row)| (*id, row))).await.unwrap();
    let backtest = Backtest { binding: BINDING.into(), baseline: Baseline::Stable, ..Default::default() };
    let expected = run(&client, backtest).await.unwrap();

    // The same job again. It cannot begin before the failover.
    let follower = (1..3).find(|node| cluster.grid(0).leader() != Some(cluster.grid(*node).me())).unwrap();
    cluster.wait_until("all know the job", |grid| grid.catalog().jobs().len() == 1).await;
    let start = repeated_on(cluster.grid(follower));
    cluster.kill(follower);
    let grid = cluster.grid(0);
    let job = 2;
    let pause = async {
        grid.follow().wait_for(|catalog| catalog.jobs().len() == 2).await.map(drop).unwrap();
        client.call(PauseJob { job }).await
    };
    let (started, paused) = tokio::join!(grid.propose(start), pause);
    started.unwrap();
    // On a starved machine the job may be done before the pause.
    if paused.is_ok() {
        let rejected = client.call(BacktestReport { job }).await.unwrap_err();
        assert_eq!(rejected.message, format!("job {job} is paused"));
        client.call(ResumeJob { job }).await.unwrap();
    }
    let report = soon(client.call(BacktestReport { job })).await.unwrap();
    assert_eq!((report.rows, report.scores), (expected.rows, expected.scores));
    assert_eq!(client.job(job).await.unwrap().done, Some(expected.rows));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_backtest_keeps_the_rows_that_it_has_tested() {
    let options = Options { backup_count: 0, durability: Durability::Off, ..options() };
    let mut cluster = Cluster::found_with(3, options).await;
    let client = cluster.client(0).await;
    bind(&client).await;
    let map = client.map("screening").await.unwrap();
    map.put_all(patients()[..50].iter().map(|(id, row)| (*id, row))).await.unwrap();
    let backtest = Backtest { binding: BINDING.into(), baseline: Baseline::Stable, ..Default::default() };
    run(&client, backtest).await.unwrap();

    // The backtest is started again, and the partitions of a dead node keep it from ending. That node must
    // not return: rebalancing could move the backtest to it, and a backtest that moves starts over.
    cluster.kill(2);
    cluster.wait_until("the node is down", |grid| grid.catalog().up().len() == 2).await;
    cluster.grid(0).propose(repeated_on(cluster.grid(0))).await.unwrap();
    cluster
        .wait_until("it has tested rows", |grid| {
            grid.catalog().jobs().nth(1).is_some_and(|job| job.tally.done > 0)
        })
        .await;
    let tested = client.call(PauseJob { job: 2 }).await.unwrap().done.unwrap();

    control(&cluster, &client, ResetLost { unavailable: true }).await;
    map.remove_where("__key >= 0").await.unwrap();
    assert_eq!(map.size().await.unwrap(), 0);
    client.call(ResumeJob { job: 2 }).await.unwrap();
    let report = soon(client.call(BacktestReport { job: 2 })).await.unwrap();
    assert!(report.rows >= tested, "{} of {tested}", report.rows);
    assert_eq!(client.job(2).await.unwrap().done, Some(report.rows));
}
