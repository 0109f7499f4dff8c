//! The rebuild of live windows.

use embergrid_client::{Class, admin::StartRebuild};

use super::{CARDS, edited, finish, key, start};
use crate::rolling::number;

fn rebuild(entity: Option<&str>, values: &[&str]) -> StartRebuild {
    let values = values.iter().map(|value| value.to_string()).collect();
    StartRebuild { map: "payments".into(), entity: entity.map(str::to_owned), values, ..Default::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn forgotten_windows_return_under_load_and_across_a_kill() {
    let (mut cluster, client, payments) = start().await;
    payments.pay_at_once(0..140).await;
    for id in [0, 5] {
        payments.label(id, payments.time(200)).await.unwrap();
    }
    assert!(payments.map.forget_of("merchant", 0).await.unwrap() && payments.map.forget(0).await.unwrap());
    let job = async {
        let job = client.call(rebuild(None, &[])).await.unwrap().job;
        cluster.kill(2);
        finish(&client, job).await;
    };
    tokio::join!(job, payments.pay_at_once(140..700));
    payments.check_window_states(700).await;
    assert_eq!(number(&payments.map.get_features(0).await.unwrap(), "n"), Some(700 / CARDS));
    assert_eq!(payments.feature(0, "frauds").await, Some(2));
    payments.map.execute_on_key(key(5), "SET is_fraud = false").await.unwrap();
    assert_eq!(payments.feature(0, "frauds").await, Some(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_named_entities_are_rebuilt_and_a_short_ttl_takes_force() {
    let (_cluster, client, payments) = start().await;
    payments.pay(0..3).await;
    for id in [0, 1] {
        payments.map.execute_on_key(key(id), "SET merchant = 2").await.unwrap();
    }
    for wrong in
        [rebuild(Some("shop"), &[]), rebuild(Some("merchant"), &["0.0"]), rebuild(None, &["1"; 1_001])]
    {
        assert_eq!(client.call(wrong).await.unwrap_err().class, Class::Invalid);
    }
    let with_ttl = |ttl: &str| edited("[rolling]", &format!("ttl = '{ttl}'\n[rolling]"));
    client.create_map("payments", Some(&with_ttl("2d"))).await.unwrap();
    finish(&client, client.call(rebuild(Some("merchant"), &["0", "2"])).await.unwrap().job).await;
    for (merchant, count) in [(0, 0), (1, 1), (2, 3)] {
        payments.check_count(merchant, "seen_1d", count).await;
    }

    client.create_map("payments", Some(&with_ttl("1d"))).await.unwrap();
    assert_eq!(client.call(rebuild(None, &[])).await.unwrap_err().class, Class::Conflict);
    finish(&client, client.call(StartRebuild { force: true, ..rebuild(None, &[]) }).await.unwrap().job).await;
    payments.check_count(1, "seen_1d", 0).await;
}
