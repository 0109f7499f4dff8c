//! Statements over a subquery, which run in two phases, and `random()`.

use std::collections::BTreeSet;

use embergrid_client::{Client, Sql, Statement, admin::CancelQuery};
use embergrid_node::runtime::Options;
use embergrid_types::{Class, Error};
use serde_json::{Value, json};

use crate::{
    cards::cards,
    node,
    nodes::{Cluster, options, soon},
    requests::json_of,
    running_queries::{error_of, long_cards, running},
    scoring::{patients, screening},
};

async fn rows(client: &Client, statement: impl Into<Statement>) -> Result<Vec<Value>, Error> {
    soon(async { client.sql(statement).await?.all().await }).await
}

#[tokio::test(flavor = "multi_thread")]
async fn both_phases_run_on_all_nodes_and_interfaces() {
    let cluster = Cluster::found_with(2, Options { partition_count: 5, ..options() }).await;
    let client = cluster.client(0).await;
    let map = cards(&client, 100, "").await;
    // The id 41 exists under a second affinity, and that row must not be taken for the first.
    map.set(41, &json!({"card": 19, "note": "other"})).await.unwrap();

    // The scan needs a streaming call, while the point read is answered on the session.
    for (node, condition) in ["card <> 19", "card IN (0, 1, 2, 3)"].into_iter().enumerate() {
        let statement = format!(
            "SELECT id, near.distance FROM (SELECT *, abs(id - :wanted) AS distance FROM cards \
             WHERE {condition} ORDER BY distance LIMIT 3) near WHERE id <> 42 ORDER BY id DESC LIMIT 5"
        );
        let found = rows(&cluster.client(node).await, Sql::new(&statement).bind("wanted", 41)).await;
        assert_eq!(found, Ok(vec![json!({"id": 41, "distance": 0}), json!({"id": 40, "distance": 1})]));

        let request = json!({"statement": statement, "parameters": {"wanted": 41}}).to_string();
        let (_, reply) = json_of(&cluster.nodes[1].address, "POST", "/v1/sql", &request).await;
        assert_eq!(reply["rows"], json!([[41, 0], [40, 1]]));
    }

    // Without an order, the first phase ends while reads are still in flight.
    for (limit, expected) in [(0, 0), (7, 7), (500, 101)] {
        let statement = format!("SELECT count(*) AS n FROM (SELECT id FROM cards LIMIT {limit})");
        assert_eq!(rows(&client, statement).await, Ok(vec![json!({"n": expected})]));
    }

    // Every node and both phases draw the same number for a row, and the next query draws another.
    let lowest = "SELECT count(*) AS n, count(DISTINCT r) AS numbers, max(r) AS highest \
                  FROM (SELECT random() AS r FROM cards ORDER BY r LIMIT 20)";
    let mut highest = BTreeSet::new();
    for _ in 0..3 {
        let drawn = rows(&client, lowest).await.unwrap().remove(0);
        assert_eq!((&drawn["n"], &drawn["numbers"]), (&json!(20), &json!(20)));
        assert!(drawn["highest"].as_f64().unwrap() < 0.6, "{drawn}");
        highest.insert(drawn["highest"].to_string());
    }
    assert_eq!(highest.len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_model_scores_only_the_rows_and_reads_only_the_columns_of_the_subquery() {
    let node = node::start().await;
    let client = node.client().await;
    screening(&client).await;
    let map = client.map("screening").await.unwrap();
    assert!(map.put_all(patients().into_iter().take(40)).await.unwrap().iter().all(Result::is_ok));

    let risk = "predict('breast-cancer@champion', 'probabilities.malignant')";
    let stored = "SELECT id FROM screening WHERE mean_radius < 14 AND malignant > 0.5 ORDER BY id";
    let stored = rows(&client, stored).await.unwrap();
    assert!(!stored.is_empty());

    // The model fails on a null, so it must not see the large tumours. The computed column comes first, and
    // so takes the name of the feature.
    let small = "CASE WHEN mean_radius < 14 THEN mean_area END";
    let count = rows(&client, "SELECT count(*) AS n FROM screening WHERE mean_radius < 14").await.unwrap();
    let smallest = format!("FROM screening ORDER BY mean_radius LIMIT {}", count[0]["n"]);
    let of_outer = format!("(SELECT {small} AS mean_area, * {smallest}) WHERE {risk} > 0.5");
    let inner_risk = risk.replace(')', &format!(", mean_area => {small})"));
    let of_inner = format!("(SELECT id, {inner_risk} AS risk {smallest}) WHERE risk > 0.5");
    let guarded = format!(
        "(SELECT {small} AS mean_area, * FROM screening LIMIT 40) WHERE {risk} > 0.5 AND mean_area IS NOT NULL"
    );
    for source in [&of_outer, &of_inner, &guarded] {
        let scored = client.sql(format!("SELECT id FROM {source} ORDER BY id")).await.unwrap();
        assert_eq!(scored.models(), ["breast-cancer@1"]);
        assert_eq!(scored.all::<Value>().await.unwrap(), stored);
    }

    let steps = rows(&client, format!("EXPLAIN SELECT id FROM {of_inner} LIMIT 3")).await.unwrap();
    let steps = Vec::from_iter(steps.iter().map(|step| step["step"].as_str().unwrap()));
    assert_eq!(steps, ["scan", "sort", "limit", "key lookup", "predict", "filter", "sort", "limit"]);

    // A model may also choose the rows.
    let safest = |score: &str| {
        format!("SELECT max(malignant) AS worst FROM (SELECT * FROM screening ORDER BY {score} LIMIT 5)")
    };
    assert_eq!(rows(&client, safest(risk)).await.unwrap(), rows(&client, safest("malignant")).await.unwrap());

    let hidden = rows(&client, format!("SELECT {risk} FROM (SELECT id {smallest})")).await.unwrap_err();
    assert!(hidden.message.contains("neither a column nor a parameter"), "{hidden}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn both_phases_are_one_query_to_list_and_cancel() {
    let node = node::start().await;
    let client = node.client().await;
    long_cards(&client).await;

    // The client has its first rows, so the query waits in its second phase.
    let waiting = client.sql("SELECT note FROM (SELECT * FROM cards LIMIT 400)").await.unwrap();
    let [query] = running(&client).await.try_into().unwrap();
    assert_eq!(query.text, "SELECT note FROM (SELECT * FROM cards LIMIT ?)");
    assert!(query.partitions_done <= query.partitions);

    client.call(CancelQuery { query: query.query }).await.unwrap();
    assert_eq!(error_of(waiting).await.class, Class::Conflict);
    node.stop().await;
}
