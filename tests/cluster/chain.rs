//! An embedding and a model that reads it, through three nodes.

use std::time::Duration;

use embergrid_api::report::comparison::Baseline;
use embergrid_base::row::Scalar;
use embergrid_client::{
    Client, Deployment, Map,
    admin::{Apply, Backtest, BacktestReport, Compare, Shadow, StartScoring},
};
use embergrid_types::Class;
use serde_json::{Value, json};

use crate::{
    job_end::over,
    nodes::{Cluster, soon},
    requests::json_of,
    stumps::stumps,
};

const RESOURCES: &str = r#"
format = 1
[map.tickets]
key = { name = "id", type = "i64" }
columns = [{ name = "x", type = "f64" }, { name = "note", type = "str", nullable = true }]
scores = [{ name = "embedding", type = "vector<f32,2>" }, { name = "urgency", type = "f64" }]

[binding.embed]
map = "tickets"
model = "embed@live"
deadline_ms = 60000
outputs = { embedding = "probabilities" }

[binding.triage]
map = "tickets"
model = "triage@1"
deadline_ms = 60000
outputs = { urgency = "prediction" }
"#;

/// An odd version gives [1, 0] for a high `x`, and [0, 1] for a low one. An even version swaps them.
fn embedder(version: usize) -> Deployment {
    let mut leaves = [[-200, 200], [200, -200]];
    leaves.rotate_left((version - 1) % 2);
    Deployment {
        alias: Some("live".into()),
        ..stumps(("embed", version), "multiclass num_class:2", ("x", 1), &leaves)
    }
}

async fn tickets(client: &Client) -> Map {
    client.deploy(embedder(1)).await.unwrap();
    client.deploy(stumps(("triage", 1), "regression", ("embedding", 2), &[[1, 9]])).await.unwrap();
    client.call(Apply::document("tickets.toml", RESOURCES)).await.unwrap();
    client.map("tickets").await.unwrap()
}

async fn scores(cluster: &Cluster, id: i64) -> Value {
    let (_, stored) =
        json_of(&cluster.nodes[1].address, "GET", &format!("/v1/maps/tickets/rows/{id}"), "").await;
    json!([stored["row"]["embedding"], stored["row"]["urgency"]])
}

#[tokio::test(flavor = "multi_thread")]
async fn an_embedding_is_stored_searched_and_read_by_another_model() {
    let cluster = Cluster::found(3).await;
    let client = cluster.client(0).await;
    let map = tickets(&client).await;
    let put = map.put(1, &json!({ "x": 1.0 })).await.unwrap();
    let Some(Scalar::Vector(embedding)) = put.score("embedding") else { panic!("{put:?}") };
    assert_eq!(
        (Vec::from_iter(embedding.iter()), put.score("urgency")),
        (vec![1.0, 0.0], Some(Scalar::F64(9.0)))
    );

    let address = cluster.nodes[2].address.clone();
    let (_, put) = json_of(&address, "PUT", "/v1/maps/tickets/rows/2", r#"{"x": 0}"#).await;
    let values = [0, 1].map(|at| put["scores"][at]["values"].clone());
    assert_eq!(values, [json!({ "embedding": [0.0, 1.0] }), json!({ "urgency": 1.0 })]);
    let search = "SELECT id FROM tickets ORDER BY cosine_distance(embedding, predict('embed', 'probabilities', x => :q)) LIMIT 1";
    let body = json!({ "statement": search, "parameters": { "q": 0.25 } }).to_string();
    assert_eq!(json_of(&address, "POST", "/v1/sql", &body).await.1["rows"], json!([[2]]));

    // A backtest of the earlier model shows its effect on the later one.
    client.deploy(Deployment { alias: None, ..embedder(2) }).await.unwrap();
    let (_, found) = json_of(&address, "POST", "/v1/sql", &body).await;
    assert_eq!(found["rows"], json!([[2]]), "the search must stay with the version of the column");
    let model = Some("embed@2".into());
    let backtest =
        Backtest { binding: "embed".into(), model, baseline: Baseline::Stable, ..Backtest::default() };
    let condition = Some("id = 1".into());
    let job = client.call(Backtest { condition, ..backtest }).await.unwrap().job;
    let report = client.call(BacktestReport { job }).await.unwrap();
    let score = &report.scores[0];
    assert!(score.column == "urgency" && score.baseline > score.candidate, "{report:?}");

    let rejection = client.set_alias("embed", "live", 2).await.unwrap_err();
    assert_eq!(rejection.class, Class::Conflict);
    assert!(rejection.to_string().contains("`embergrid job score tickets --binding embed`"), "{rejection}");
    let (status, moved) =
        json_of(&address, "PUT", "/v1/models/embed/aliases/live?force=true", r#"{"version": 2}"#).await;
    assert!(status == 200 && moved["changes"].to_string().contains("job score tickets"), "{moved}");
    assert_eq!(scores(&cluster, 1).await, json!([[1.0, 0.0], 9.0]));

    let scoring = StartScoring { map: "tickets".into(), binding: "embed".into(), ..StartScoring::default() };
    over(&client, client.call(scoring).await.unwrap().job).await;
    soon(async {
        while scores(&cluster, 1).await[1].is_null() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    assert_eq!(scores(&cluster, 1).await, json!([[0.0, 1.0], 1.0]));

    assert_eq!(client.deploy(embedder(3)).await.unwrap_err().class, Class::Conflict);
    let forced = client.deploy(Deployment { force: true, ..embedder(3) }).await.unwrap();
    assert!(forced.changes.concat().contains("job score tickets"), "{forced:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_model_behind_an_async_one_is_compared_on_live_writes() {
    let cluster = Cluster::found(1).await;
    let client = cluster.client(0).await;
    let map = tickets(&client).await;
    let resources = RESOURCES.replace("deadline_ms = 60000", "mode = 'async'");
    client.call(Apply { force: true, ..Apply::document("tickets.toml", resources) }).await.unwrap();
    client.deploy(stumps(("triage", 2), "regression", ("embedding", 2), &[[2, 3]])).await.unwrap();
    let binding = || "triage".to_owned();
    client
        .call(Shadow { binding: binding(), model: Some("triage@2".into()), ..Shadow::default() })
        .await
        .unwrap();
    let report = soon(async {
        loop {
            map.remove(1).await.unwrap();
            map.put(1, &json!({ "x": 1.0 })).await.unwrap();
            let report = client.call(Compare { binding: binding(), since: None }).await.unwrap();
            if !report.scores.is_empty() {
                return report;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    assert!(report.scores[0].baseline > report.scores[0].candidate, "{report:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reference_tells_which_features_of_an_input_are_vectors() {
    let cluster = Cluster::found(1).await;
    let mut model = stumps(("mixed", 1), "regression", ("embedding', 'x", 3), &[[1, 9]]);
    let rows = (0..1_000).map(|at| format!("{}\n", json!({ "x": at, "embedding": [at % 2, 0] })));
    model.files.push(("rows.jsonl".into(), String::from_iter(rows).into()));
    let deployed =
        cluster.client(0).await.deploy(Deployment { reference: Some("rows.jsonl".into()), ..model }).await;
    assert_eq!(deployed.unwrap().drift.unwrap(), "drift is measured against 1000 rows");
}
