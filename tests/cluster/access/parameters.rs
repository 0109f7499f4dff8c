//! Parameters are as confidential as literals, and are bound only for a caller who has the grants.

use embergrid_client::{Class, Sql};
use serde_json::json;

use super::{Guarded, admin};
use crate::{job_end::over, node::PAYMENTS};

#[tokio::test(flavor = "multi_thread")]
async fn the_audit_log_and_a_job_show_no_more_of_a_value_than_of_a_literal() {
    let guarded = Guarded::start().await;
    let client = guarded.client(&admin()).await;
    client.create_map("payments", Some(PAYMENTS)).await.unwrap();
    let map = client.map("payments").await.unwrap();
    map.put(1, &json!({ "amount": 1.0, "country": "DE" })).await.unwrap();
    let secret = |text: &str| Sql::new(text).bind("x", "it's secret").bind("unused", "secret too");
    map.query(secret("country = :x"), None).await.unwrap().all().await.unwrap();
    let job = map.execute_where(secret("country <> :x"), secret("SET country = :x")).await.unwrap().job;

    let shown = format!("{:?}", over(&client, job).await);
    assert!(shown.contains("s secret") && !shown.contains("secret too"), "{shown}");
    let vendor = client.add_user("vendor", ["admin:payments", "write:payments"]).await.unwrap();
    let vendor = guarded.client(&vendor).await;
    let hidden = format!("{:?}", vendor.job(job).await.unwrap());
    assert!(!hidden.contains("secret"), "{hidden}");
    let rejected = vendor.map("payments").await.unwrap().execute_on_key(1, secret("SET country = :y")).await;
    assert_eq!(rejected.unwrap_err().class, Class::Denied);
    drop((map, client, vendor));

    let log = format!("{:?}", guarded.stop().await);
    assert!(log.contains("where country") && !log.contains("secret"), "{log}");
}
