//! Search and ranking: `predict`, lookups and distances in a `SELECT`.

use std::collections::BTreeSet;

use embergrid_client::{Client, Deployment, Sql, Statement};
use embergrid_node::runtime::Options;
use embergrid_types::{Class, Error};
use serde_json::{Value, json};

use crate::{
    node,
    nodes::{Cluster, options, soon},
    scoring::{model, patients, screening, text},
};

const RISK: &str = "predict('breast-cancer@champion', 'probabilities.malignant'";

async fn rows(client: &Client, statement: impl Into<Statement>) -> Result<Vec<Value>, Error> {
    soon(async { client.sql(statement).await?.all().await }).await
}

async fn load(client: &Client, count: usize) {
    let map = client.map("screening").await.unwrap();
    assert!(map.put_all(patients().into_iter().take(count)).await.unwrap().iter().all(Result::is_ok));
}

#[tokio::test(flavor = "multi_thread")]
async fn candidates_are_scored_on_their_nodes_by_the_version_that_the_result_names() {
    let cluster = Cluster::found_with(3, Options { partition_count: 7, ..options() }).await;
    let client = cluster.client(0).await;
    client.create_map("screening", Some(&text("cluster/screening.schema.toml"))).await.unwrap();
    client.deploy(model()).await.unwrap();
    let binding = text("cluster/screening.binding.toml").replace("deadline_ms = 50", "deadline_ms = 60000");
    client.apply_binding(&binding).await.unwrap();
    load(&client, 200).await;

    let ids = Vec::from_iter(patients().iter().step_by(2).map(|(id, _)| *id));
    for (node, condition) in ["__key IN (:ids)", "mean_radius > 12", "TRUE"].into_iter().enumerate() {
        let client = cluster.client(node).await;
        let best = |score: &str| {
            let text = format!(
                "SELECT __key, {score} AS s FROM screening WHERE {condition} ORDER BY s, 1 LIMIT 5 OFFSET 30"
            );
            Sql::new(text).bind("ids", ids.clone())
        };
        let ranked = client.sql(best(&format!("{RISK})"))).await.unwrap();
        assert_eq!(ranked.models(), ["breast-cancer@1"]);
        let ranked = ranked.all::<Value>().await.unwrap();
        let stored = rows(&client, best("malignant")).await.unwrap();
        assert_eq!((ranked.len(), stored.len()), (5, 5));
        for (ranked, stored) in ranked.iter().zip(stored) {
            assert_eq!(ranked["__key"], stored["__key"]);
            assert!((ranked["s"].as_f64().unwrap() - stored["s"].as_f64().unwrap()).abs() < 1e-6);
        }
    }
    let streamed = rows(&client, format!("SELECT {RISK}) FROM screening LIMIT 150")).await.unwrap();
    assert_eq!(streamed.len(), 150);
    // The rows of one batch exceed a page, which is truncated.
    let long =
        Sql::new(format!("SELECT __key, {RISK}), :long FROM screening")).bind("long", "x".repeat(100_000));
    let long = rows(&client, long).await.unwrap();
    let keys = BTreeSet::from_iter(long.iter().map(|row| row["__key"].to_string()));
    assert_eq!((long.len(), keys.len()), (200, 200));
    let grouped = format!(
        "SELECT __model.\"screening-malignant\" AS model, count(*) AS n, max(abs({RISK}) - malignant)) < 1e-6 AS agree \
         FROM screening GROUP BY 1"
    );
    assert_eq!(
        rows(&client, grouped).await,
        Ok(vec![json!({"model": "breast-cancer@1", "n": 200, "agree": true})])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn features_come_from_columns_parameters_lookups_and_expressions() {
    let node = node::start().await;
    let client = node.client().await;
    screening(&client).await;
    load(&client, 3).await;
    let (id, patient) = &patients()[1];
    let numbers =
        || patient.as_object().unwrap().iter().filter_map(|(name, value)| Some((name, value.as_f64()?)));
    let is_stored = format!("SELECT abs({RISK}) - :it_malignant) < 1e-6 AS same");
    let same = Ok(vec![json!({"same": true})]);

    // Without columns, the call runs once.
    let given = |text: &str| numbers().fold(Sql::new(text), |sql, (name, value)| sql.bind(name, value));
    assert_eq!(rows(&client, given(&is_stored).lookup("it", "screening", *id)).await, same);
    let named = is_stored.replace(") -", ", mean_radius => :it_mean_radius + 0 * p.mean_area) -");
    let one_row = Sql::new(format!("{named} FROM screening p WHERE p.__key = :id")).bind("id", *id);
    assert_eq!(rows(&client, one_row.lookup("it", "screening", *id)).await, same);
    let whole = "SELECT abs(dot(predict('breast-cancer', 'probabilities'), [1, 1]) - 1) < 1e-6 AS same";
    assert_eq!(rows(&client, given(whole)).await, same);

    // The lookup `mean` gives the feature `mean_area`, although no placeholder names it.
    let means = "format = 1\nmap = 'means'\nkey = { name = 'id', type = 'i64' }\ncolumns = [{ name = 'area', type = 'f64' }]";
    client.create_map("means", Some(means)).await.unwrap();
    client.map("means").await.unwrap().set(1, &json!({"area": patient["mean_area"]})).await.unwrap();
    let others = numbers().filter(|(name, _)| *name != "mean_area");
    let implicit = others.fold(Sql::new(&is_stored), |sql, (name, value)| sql.bind(name, value));
    let implicit = implicit.lookup("it", "screening", *id).lookup("mean", "means", 1);
    assert_eq!(rows(&client, implicit).await, same);

    let from = |list: &str| Sql::new(format!("SELECT {list} FROM screening"));
    let null_in_one_row = format!("{RISK}, mean_area => CASE WHEN __key <> {id} THEN mean_area END)");
    let cases: [(Statement, _, _); 9] = [
        (
            from(&format!("{RISK})")).bind("mean_area", 1).into(),
            Class::Invalid,
            "both a column and a parameter".to_owned(),
        ),
        (
            Sql::new(format!("SELECT {RISK})")).into(),
            Class::Invalid,
            "neither a column nor a parameter".to_owned(),
        ),
        (
            from(&format!("{RISK}, mean_aera => 1)")).into(),
            Class::Invalid,
            "did you mean `mean_area`".to_owned(),
        ),
        (
            from(&format!("{RISK}, mean_area => [1, 2])")).into(),
            Class::Invalid,
            "takes 30 elements".to_owned(),
        ),
        (from(&null_in_one_row).into(), Class::Invalid, format!("row {id}: the feature `mean_area` is null")),
        (from("predict('absent', 'label')").into(), Class::NotFound, "absent".to_owned()),
        (from("predict('breast-cancer', 'risk')").into(), Class::Invalid, "no output `risk`".to_owned()),
        (
            Sql::new(format!("SELECT 1 FROM screening WHERE {RISK}) > 0.5")).into(),
            Class::Invalid,
            "WHERE cannot".to_owned(),
        ),
        (
            from("1").lookup("it", "screening", -1),
            Class::NotFound,
            "lookup `it`: the map `screening` has no row".to_owned(),
        ),
    ];
    for (statement, class, expected) in cases {
        let error = rows(&client, statement).await.unwrap_err();
        assert!(error.class == class && error.to_string().contains(&expected), "{expected}: {error}");
    }

    client.deploy(Deployment { manifest: None, alias: None, ..model() }).await.unwrap();
    let both = client.sql(from(&format!("{RISK}), predict('breast-cancer', 'label')"))).await.unwrap();
    assert_eq!(both.models(), ["breast-cancer@1", "breast-cancer@2"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_ends_when_its_version_is_removed() {
    let cluster = Cluster::found_with(2, Options { partition_count: 7, ..options() }).await;
    let client = cluster.client(0).await;
    client.create_map("screening", Some(&text("cluster/screening.schema.toml"))).await.unwrap();
    client.deploy(Deployment { alias: None, ..model() }).await.unwrap();
    let map = client.map("screening").await.unwrap();
    let (_, patient) = &patients()[0];
    for first in (0..8_000).step_by(500) {
        assert!(
            map.put_all((first..first + 500).map(|id| (id, patient)))
                .await
                .unwrap()
                .iter()
                .all(Result::is_ok)
        );
    }
    // Far more than flow control lets the node send ahead, so that the scan waits.
    let statement = Sql::new("SELECT predict('breast-cancer', 'label'), :long FROM screening");
    let waiting = client.sql(statement.bind("long", "x".repeat(2_000))).await.unwrap();
    client.remove_model("breast-cancer", None).await.unwrap();
    let error = soon(waiting.all::<Value>()).await.unwrap_err();
    assert!(
        error.class == Class::Conflict && error.message.contains("`breast-cancer@1` was removed"),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_nearest_rows_are_found_from_a_parameter_or_a_lookup() {
    let cluster = Cluster::found_with(2, Options { partition_count: 7, ..options() }).await;
    let client = cluster.client(1).await;
    let schema = "format = 1\nmap = 'points'\nkey = { name = 'id', type = 'i64' }\ncolumns = [{ name = 'v', type = 'vector<f32,2>', nullable = true }]";
    client.create_map("points", Some(schema)).await.unwrap();
    let map = client.map("points").await.unwrap();
    assert!(
        map.put_all((0..100).map(|id| (id, json!({"v": [id, 1]})))).await.unwrap().iter().all(Result::is_ok)
    );

    let nearest =
        |to: &str| Sql::new(format!("SELECT id FROM points ORDER BY l2_distance(v, {to}), id LIMIT 3"));
    let expected = Ok(vec![json!({"id": 40}), json!({"id": 39}), json!({"id": 41})]);
    assert_eq!(rows(&client, nearest(":q").bind("q", [40.0, 1.0])).await, expected);
    assert_eq!(rows(&client, nearest(":it_v").lookup("it", "points", 40)).await, expected);
    let error = rows(&client, nearest(":q").bind("q", [1, 2, 3])).await.unwrap_err();
    assert!(error.message.contains("vectors of one length, not of 2 and 3"), "{error}");

    // A null keeps the type of its column.
    map.set(100, &json!({"v": null})).await.unwrap();
    let error = rows(&client, Sql::new("SELECT dot(:it_v, [1, 2, 3])").lookup("it", "points", 100))
        .await
        .unwrap_err();
    assert!(error.message.contains("not of 2 and 3"), "{error}");

    assert_eq!(rows(&client, "SHOW TABLES").await, Ok(vec![json!({"name": "points"})]));
    let vector = json!({"column_name": "v", "column_type": "vector<f32,2>", "null": "YES", "key": null});
    assert_eq!(rows(&client, "DESCRIBE points").await.unwrap()[1], vector);
}
