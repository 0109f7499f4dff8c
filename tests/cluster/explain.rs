//! Explanations of stored rows at every node of a cluster, also after the binding has changed.

use embergrid_api::report::explanation::Explanation;
use embergrid_catalog::RECENT_REVISIONS;
use embergrid_client::{
    Client, Deployment, Map,
    admin::{BindingRevisions, StartScoring},
};
use embergrid_types::Class;
use serde_json::json;

use crate::{
    alterations::apply,
    job_end::over,
    nodes::Cluster,
    requests::json_of,
    scoring::{patients, screening},
};

/// A LightGBM model: 10 if the first input is above 0, plus 2 if the second is, plus 4 if the third is. Half
/// of all rows are.
fn stumps() -> Deployment {
    let tree = |(at, value): (usize, &u32)| {
        format!(
            "Tree={at}\nnum_leaves=2\nsplit_feature={at}\nthreshold=0\nleft_child=-1\nright_child=-2\n\
             leaf_value=0 {value}\nleaf_count=1 1\ninternal_count=2\n\n"
        )
    };
    let file = format!(
        "tree\nversion=v4\nnum_class=1\nnum_tree_per_iteration=1\nmax_feature_idx=2\nobjective=regression\n\
         feature_names=a b c\nfeature_infos=none none none\n\n{}end of trees\n",
        [10, 2, 4].iter().enumerate().map(tree).collect::<String>()
    );
    Deployment {
        name: "stumps".into(),
        manifest: Some(MANIFEST.into()),
        model_file: "model.txt".into(),
        files: vec![("model.txt".into(), file.into())],
        ..Default::default()
    }
}

const MANIFEST: &str = r#"
format = 1
name = "stumps"
version = 1
file = "model.txt"
kind = "lightgbm"
inputs = [{ name = "features", type = "f64", features = ["pair", "last"] }]
"#;

const SCHEMA: &str = r#"
format = 1
key = { name = "id", type = "i64" }
columns = [{ name = "pair", type = "vector<f32,2>" }, { name = "x", type = "f64" }]
scores = [{ name = "y", type = "f64" }, { name = "why", type = "str" }]
"#;

fn binding(version: u32, last: &str) -> String {
    format!(
        "format = 1\nname = 'sum'\nmap = 'points'\nmodel = 'stumps@{version}'\ndeadline_ms = 60000\n\
         features = {{ last = '{last}' }}\noutputs = {{ y = 'prediction' }}"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_explains_a_row_by_its_revision_until_that_is_gone() {
    let cluster = Cluster::found(3).await;
    let client = cluster.client(0).await;
    client.create_map("points", Some(SCHEMA)).await.unwrap();
    client.deploy(stumps()).await.unwrap();
    client
        .deploy(Deployment { manifest: Some(MANIFEST.replace("version = 1", "version = 2")), ..stumps() })
        .await
        .unwrap();
    let map = client.map("points").await.unwrap();
    let row = json!({ "pair": [1, -1], "x": 3 });
    map.set(0, &row).await.unwrap();
    for (key, version, last) in [(1, 1, "x - 5"), (2, 2, "x + 5"), (3, 2, "x")] {
        client.apply_binding(&binding(version, last)).await.unwrap();
        map.set(key, &row).await.unwrap();
    }
    let (_, rejection) =
        json_of(&cluster.nodes[0].address, "GET", "/v1/maps/points/rows/1/explain?score=Y", "").await;
    assert!(rejection.to_string().contains("`Y`"), "the name keeps its case: {rejection}");
    for node in &cluster.nodes {
        for (key, value, contribution) in [(1, -2.0, -2.0), (2, 8.0, 2.0)] {
            let (_, json) =
                json_of(&node.address, "GET", &format!("/v1/maps/points/rows/{key}/explain"), "").await;
            let Explanation { scored_by, rows, .. } = serde_json::from_value(json).unwrap();
            assert_eq!((scored_by.unwrap().revision, rows[0].base), (key, 8.0));
            assert_eq!(rows[0].values, [json!([1.0, -1.0]), json!(value)]);
            let rounded: Vec<f32> = rows[0].contributions.iter().map(|it| *it as f32).collect();
            assert_eq!(rounded, [5.0 - 1.0, contribution], "a vector is one feature");
        }
    }
    assert!(
        client.remove_model("stumps", Some(1)).await.unwrap().concat().contains("no longer be explained")
    );
    cluster.wait_until("it is removed", |grid| grid.catalog().model_version("stumps", 1).is_err()).await;
    for (key, part) in [(0, "is null"), (1, "stumps@1")] {
        let error = map.explain(key, None).await.unwrap_err();
        assert!(error.class == Class::NotFound && error.message.contains(part), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn other_models_need_reference_rows() {
    let cluster = Cluster::found(1).await;
    let map = screening(&cluster.client(0).await).await;
    let (key, row) = patients().remove(0);
    map.set(key, &row).await.unwrap();
    let error = map.explain(key, None).await.unwrap_err();
    assert!(error.class == Class::Invalid && error.hint.unwrap().contains("`reference`"));
}

#[tokio::test(flavor = "multi_thread")]
async fn reasons_are_rejected_for_a_booster_without_node_counts() {
    let cluster = Cluster::found(1).await;
    let client = cluster.client(0).await;
    let mut model = stumps();
    let file = &mut model.files[0].1;
    *file = String::from_utf8_lossy(file).replace("leaf_count=1 1\ninternal_count=2\n", "").into();
    client.create_map("points", Some(SCHEMA)).await.unwrap();
    client.deploy(model).await.unwrap();
    let with_reasons = binding(1, "x") + "\nreasons = { column = 'why', when = 'true' }";
    let error = client.apply_binding(&with_reasons).await.unwrap_err();
    assert!(error.message.contains("without reference rows"), "{error}");
}

const DECIDED_SCHEMA: &str = "format = 1
key = { name = 'id', type = 'i64' }
columns = [{ name = 'pair', type = 'vector<f32,2>' }, { name = 'x', type = 'f64' }, { name = 'z', type = 'f64' }]
scores = [{ name = 'y', type = 'f64' }, { name = 'decision', type = 'str' }, { name = 'rule', type = 'str' }]
";
const TWICE: &str = "computed = [{ name = 'twice', expr = '2 * x' }]";
const RULES: &str = "
[decision]
column = 'decision'
rule_column = 'rule'
rules = [{ name = 'high', when = 'y > 12 and z > 0', then = 'decline' }]
otherwise = 'approve'
fallback = 'review'";

fn point() -> serde_json::Value {
    json!({ "pair": [1, -1], "x": 3, "z": 1 })
}

/// Row 0 is older than the binding. Row 1 is declined by revision 1, which reads `twice` and scores 14.
/// Revision 2 would score 10.
async fn decided(client: &Client) -> Map {
    client.create_map("points", Some(&format!("{DECIDED_SCHEMA}{TWICE}"))).await.unwrap();
    client.deploy(stumps()).await.unwrap();
    let map = client.map("points").await.unwrap();
    map.set(0, &point()).await.unwrap();
    client.apply_binding(&(binding(1, "twice") + RULES)).await.unwrap();
    map.set(1, &point()).await.unwrap();
    client.apply_binding(&(binding(1, "x - 5") + RULES)).await.unwrap();
    map
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_replaces_the_score_behind_a_decision_only_if_it_is_told_to() {
    let cluster = Cluster::found(1).await;
    let client = cluster.client(0).await;
    let map = decided(&client).await;
    for (include_decided, counts, score) in [(false, (1, 1), 14.0), (true, (2, 0), 10.0)] {
        let job = client
            .call(StartScoring {
                map: "points".into(),
                binding: "sum".into(),
                include_decided,
                ..Default::default()
            })
            .await;
        let job = over(&client, job.unwrap().job).await;
        assert_eq!((job.done.unwrap(), job.kept_for_decisions.unwrap_or(0)), counts);
        assert_eq!(map.explain(1, None).await.unwrap().rows[0].score, score);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_is_explained_by_a_retired_input() {
    let cluster = Cluster::found(1).await;
    let client = cluster.client(0).await;
    let map = decided(&client).await;
    let error = client.create_map("points", Some(DECIDED_SCHEMA)).await.unwrap_err();
    assert!(error.class == Class::Conflict && error.to_string().contains("force=true"), "{error}");
    let changes =
        client.create_map_with("points", Some(DECIDED_SCHEMA), true).await.unwrap().changes.concat();
    assert!(changes.contains("cannot be rolled back to revision 1"), "{changes}");
    assert_eq!(map.explain(1, None).await.unwrap().rows[0].values[1], json!(6.0));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_explanation_says_that_an_input_was_redefined_or_dropped() {
    let cluster = Cluster::found(1).await;
    let client = cluster.client(0).await;
    let map = decided(&client).await;
    client.apply_binding(&(binding(1, "twice") + RULES)).await.unwrap();
    let schema = DECIDED_SCHEMA.replace("format = 1", "[map.points]");

    // The model gives the same score for the new value, so only the redefinition tells that it is another.
    let changes = apply(&client, &(schema.clone() + &TWICE.replace('2', "3")), &[], true).await.unwrap();
    assert!(changes.contains("training-serving skew"), "{changes}");
    let row: serde_json::Value = map.get(1).await.unwrap().unwrap();
    assert_eq!((&row["twice"], &row["y"], &row["decision"]), (&json!(9.0), &json!(14.0), &json!("decline")));
    assert!(map.explain(1, None).await.unwrap_err().message.contains("`twice` has been redefined"));

    map.set(2, &point()).await.unwrap();
    assert_eq!(map.explain(2, None).await.unwrap().rows[0].values[1], json!(9.0));
    client.apply_binding(&(binding(1, "x") + RULES)).await.unwrap();
    apply(&client, &schema, &["points.twice"], true).await.unwrap();
    let error = map.explain(2, None).await.unwrap_err();
    assert!(error.message.contains("no longer fits the map") && error.message.contains("`twice`"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_explanation_says_that_a_job_has_changed_the_inputs() {
    let cluster = Cluster::found(1).await;
    let client = cluster.client(0).await;
    let map = decided(&client).await;
    assert!(!map.explain(1, None).await.unwrap().scored_by.unwrap().inputs_changed);
    over(&client, map.execute_where(None, "SET z = 0").await.unwrap().job).await;
    assert!(map.explain(1, None).await.unwrap().scored_by.unwrap().inputs_changed);
    over(&client, map.execute_where(None, "SET x = -1").await.unwrap().job).await;
    let error = map.explain(1, None).await.unwrap_err();
    assert!(error.class == Class::Conflict && error.message.contains("inputs have changed"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_revision_stays_while_a_row_names_it() {
    let cluster = Cluster::found(2).await;
    let client = cluster.client(0).await;
    let map = decided(&client).await;
    // Afterwards only a rule names revision 1, and only a score revision 2.
    let job = client
        .call(StartScoring {
            map: "points".into(),
            binding: "sum".into(),
            include_decided: true,
            ..Default::default()
        })
        .await;
    over(&client, job.unwrap().job).await;
    let revision = |limit: usize| binding(1, "x - 5") + RULES.replace("12", &format!("{limit}.5")).as_str();
    for limit in 0..=RECENT_REVISIONS {
        client.apply_binding(&revision(limit)).await.unwrap();
    }
    cluster.wait_until("revision 3 is dropped", |grid| grid.catalog().binding_at("sum", 3).is_err()).await;
    let log = client.call(BindingRevisions { binding: "sum".into(), map: None }).await.unwrap();
    assert_eq!(Vec::from_iter(log.revisions.iter().take(3).map(|one| one.revision)), [1, 2, 4]);

    map.remove(1).await.unwrap();
    client.apply_binding(&revision(0)).await.unwrap();
    cluster.wait_until("revision 1 is dropped", |grid| grid.catalog().binding_at("sum", 1).is_err()).await;
    assert_eq!(map.explain(0, None).await.unwrap().scored_by.unwrap().revision, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_is_explained_without_its_binding_and_deletions_say_what_they_end() {
    let cluster = Cluster::found(1).await;
    let client = cluster.client(0).await;
    let map = decided(&client).await;
    assert!(client.delete_binding("sum").await.unwrap().concat().contains("no longer be rolled back"));
    assert_eq!(map.explain(1, None).await.unwrap().rows[0].score, 14.0);
    assert!(client.remove_model("stumps", None).await.unwrap().concat().contains("no longer be explained"));
    client.deploy(stumps()).await.unwrap();
    assert_eq!(
        client.remove_model("stumps", None).await.unwrap(),
        [""; 0],
        "the namesake has scored nothing"
    );
}
