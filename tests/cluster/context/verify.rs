//! The verification of served features. `tests/slow/verify.rs` has a day of payments.

use std::time::Duration;

use embergrid_client::{
    Class, Client,
    admin::{StartErasure, StartRebuild, StartVerification},
    report::verification::{Check, Verification},
};

use super::{CUSTOMERS, Payments, edited, finish};
use crate::{
    nodes::{Cluster, soon},
    requests::request,
};

fn verification(sample: Option<f64>) -> StartVerification {
    StartVerification { map: "payments".into(), sample, ..Default::default() }
}

async fn verify(client: &Client) -> Verification {
    let job = client.call(verification(None)).await.unwrap().job;
    finish(client, job).await;
    client.job(job).await.unwrap().verification.unwrap()
}

/// One node with twenty payments, which ended a few seconds ago.
async fn start() -> (Cluster, Client, Payments) {
    let cluster = Cluster::found(1).await;
    let client = cluster.client(0).await;
    let start = embergrid_client::Timestamp(cluster.grid(0).time_of_day().0 - 30_000);
    let payments = Payments::create(&client, "payments", start).await;
    payments.pay(0..20).await;
    (cluster, client, payments)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_window_state_is_reported_until_a_rebuild_and_an_erasure_is_named() {
    let (_cluster, client, payments) = start().await;
    assert_eq!(client.call(verification(Some(0.0))).await.unwrap_err().class, Class::Invalid);
    client.create_map("plain", Some(&CUSTOMERS.replace("customers", "plain"))).await.unwrap();
    let without_windows = StartVerification { map: "plain".into(), ..verification(None) };
    assert_eq!(client.call(without_windows).await.unwrap_err().class, Class::Invalid);

    // Payment 23 is the next of that merchant, and is served a count of 0.
    assert!(payments.map.forget_of("merchant", 3).await.unwrap());
    payments.pay([23]).await;
    let report = verify(&client).await;
    assert_eq!(report.failed, ["seen_1d", "seen_1m"]);
    let examples = report.features.iter().filter(|feature| feature.feature == "seen_1d").map(|feature| {
        let [example] = &feature.examples[..] else { panic!("{feature:?}") };
        (feature.check, &*example.entity, example.key.as_deref(), &*example.served, &*example.recomputed)
    });
    assert_eq!(
        Vec::from_iter(examples),
        [(Check::States, "3", None, "1", "5"), (Check::Context, "3", Some("23"), "0", "4")]
    );

    let rebuild = StartRebuild { map: "payments".into(), ..Default::default() };
    finish(&client, client.call(rebuild).await.unwrap().job).await;
    let erasure = StartErasure { map: "payments".into(), values: vec!["99".into()], ..Default::default() };
    let erasure = client.call(erasure).await.unwrap().job;
    let report = verify(&client).await;
    assert_eq!((report.failed.len(), report.erasure_jobs), (0, vec![erasure]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scheduled_verification_sets_the_metrics() {
    let (cluster, client, payments) = start().await;
    assert!(payments.map.forget_of("merchant", 3).await.unwrap());
    let scheduled = edited("keep = 1000", "keep = 1000\nverify = { every = '1d', max_share = 0.05 }");
    client.create_map("payments", Some(&scheduled)).await.unwrap();

    let metrics = soon(async {
        loop {
            let (_, metrics) = request(&cluster.nodes[0].address, "GET", "/metrics", "").await;
            if metrics.contains("embergrid_verify_differing_ratio{") {
                return metrics;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    })
    .await;
    for line in [
        r#"embergrid_verify_differing_ratio{map="payments",feature="seen_1d",check="states"} 0.2"#,
        r#"embergrid_verify_differing_ratio{map="payments",feature="n",check="rows"} 0"#,
        r#"embergrid_verify_max_ratio{map="payments"} 0.05"#,
        r#"embergrid_verify_interval_seconds{map="payments"} 86400"#,
    ] {
        assert!(metrics.lines().any(|found| found == line), "{line} is not in {metrics}");
    }
}
