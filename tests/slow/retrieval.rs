//! Point-in-time retrieval through the SDK and HTTP, on three nodes.

use embergrid_client::{Class, Pairs, RetrieveOptions, Scalar, Timestamp};
use serde_json::json;

use crate::{
    nodes::{Cluster, soon},
    payments::{WITH_CONTEXT, purchase},
    requests::json_of,
};

const HOUR_MS: i64 = 3_600_000;
const WEEK_MS: i64 = 168 * HOUR_MS;

#[tokio::test(flavor = "multi_thread")]
async fn the_features_of_past_times_are_retrieved_while_a_node_fails() {
    let mut cluster = Cluster::found(3).await;
    cluster.wait_until_healthy().await;
    let client = cluster.client(0).await;
    let now = cluster.grid(0).time_of_day();
    client.create_map("payments", Some(WITH_CONTEXT)).await.unwrap();
    let map = client.map("payments").await.unwrap();

    // A payment every three hours for 15 days. They arrive only now.
    let time = |id: i64| Timestamp(now.0 - (120 - id) * 3 * HOUR_MS);
    let merchant = |id: i64| format!("m{}", id % 3);
    for id in 0..120 {
        soon(map.put(id, &purchase(id % 7, &merchant(id), time(id)))).await.unwrap();
    }
    cluster.kill(2);

    // The pairs are the payments themselves, the newest first. None counts itself.
    let pairs = Pairs::from_iter((0..120).rev().map(|id| (merchant(id), time(id))));
    let mut options =
        RetrieveOptions { entity: Some("merchant".into()), history: true, ..Default::default() };
    let retrieved = soon(map.retrieve_features(pairs.clone(), &options)).await.unwrap();
    assert_eq!((retrieved.len(), retrieved.caveats().incomplete), (120, 0));
    for (id, row) in (0..120).rev().zip(retrieved.rows()) {
        let counts = |other: &i64| merchant(*other) == merchant(id) && time(id).0 - time(*other).0 < WEEK_MS;
        assert_eq!(row, [Scalar::I64((0..id).filter(counts).count() as i64), Scalar::I64(0)], "{id}");
    }

    options.history = false;
    let rejection = soon(map.retrieve_features(pairs, &options)).await.unwrap_err();
    assert_eq!(rejection.class, Class::Invalid);
    assert!(rejection.hint.unwrap().contains("history=true"));

    // The card has windows of its own and a section, and HTTP takes both kinds of times.
    let body =
        json!([[0, time(14).to_string()], [null, time(14).0], ["0", time(14).0 + 1], [99, time(14).0]]);
    let path = "/v1/maps/payments/features?history=true&features=card_frauds,n";
    let (_, answer) = json_of(&cluster.nodes[1].address, "POST", path, &body.to_string()).await;
    let columns = json!([{"name": "card_frauds", "type": "i64"}, {"name": "n", "type": "i64"}]);
    assert_eq!(answer, json!({"columns": columns, "rows": [[0, 2], [null, null], [0, 3], [0, 0]]}));

    for (path, body) in [
        (path, json!([["card-0", time(14).0]])),
        (path, json!([[0, now.0 + WEEK_MS]])),
        (path, json!([[0, "2025-01-01 12:00"]])),
        (path, json!([[0]])),
        ("/v1/maps/payments/features?features=merchant_n", json!([])),
        ("/v1/maps/payments/features?entity=shop", json!([])),
    ] {
        assert_eq!(
            json_of(&cluster.nodes[1].address, "POST", path, &body.to_string()).await.0,
            400,
            "{body}"
        );
    }
}
