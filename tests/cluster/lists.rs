//! Columns of lists, through the SDK, HTTP and gRPC, and in lookups, statements and models.

use embergrid_client::{
    Client, Deployment, Sql, Statement,
    admin::Apply,
    wire::v1::{self, grid_client::GridClient, row::Form, value::Kind},
};
use embergrid_types::Error;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{
    grpc::{key, value},
    node,
    nodes::{Cluster, soon},
    raw::channel,
    requests::json_of,
};

const RESOURCES: &str = r#"
format = 1
[map.users]
key = { name = "id", type = "i64" }
columns = [{ name = "seen", type = "list<i64>" }, { name = "tags", type = "list<str>", nullable = true }]

[map.items]
key = { name = "id", type = "i64" }
columns = [{ name = "tag", type = "str" }]

[map.views]
key = { name = "id", type = "i64" }
columns = [{ name = "user", type = "i64" }, { name = "item", type = "i64" }]
computed = [{ name = "is_again", expr = "item IN viewer_seen" }]

[map.views.context]
deadline_ms = 5000
lookups = [{ name = "viewer", map = "users", key = "user", columns = ["seen"] }]
"#;

/// The id of the first item. As `f32`, it and the next few are one number.
const FIRST: i64 = 108_775_015;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct User {
    seen: Vec<i64>,
    tags: Option<Vec<String>>,
}

async fn rows(client: &Client, statement: impl Into<Statement>) -> Result<Vec<Value>, Error> {
    soon(async { client.sql(statement).await?.all().await }).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recommender_leaves_out_what_the_user_has_seen() {
    let cluster = Cluster::found(2).await;
    let client = cluster.client(0).await;
    client.call(Apply::document("shop.toml", RESOURCES)).await.unwrap();
    let users = client.map("users").await.unwrap();
    let items = client.map("items").await.unwrap();
    for at in 0..4 {
        items.set(FIRST + at, &json!({ "tag": format!("t{at}") })).await.unwrap();
    }

    // The list is longer than the first request of a lookup allows.
    let seen = Vec::from_iter((0..2_000).map(|at| FIRST + 2 * at));
    let ann = User { seen, tags: Some(vec!["t1".into(), "t2".into()]) };
    users.set(1, &ann).await.unwrap();
    users.set(2, &User { seen: Vec::new(), tags: Some(Vec::new()) }).await.unwrap();
    assert_eq!(users.get(1).await.unwrap().as_ref(), Some(&ann));

    for (user, condition, expected) in [
        (1, "id NOT IN (:user_seen)", &[1, 3][..]),
        (1, "id IN :user_seen AND tag IN :user_tags", &[2]),
        (2, "id NOT IN (:user_seen) AND tag IS DISTINCT FROM :user_tags[1]", &[0, 1, 2, 3]),
    ] {
        let text = format!("SELECT id - {FIRST} AS item FROM items WHERE {condition} ORDER BY 1");
        let found = rows(&client, Sql::new(text).lookup("user", "users", user)).await.unwrap();
        assert_eq!(found, Vec::from_iter(expected.iter().map(|at| json!({ "item": at }))), "{condition}");
    }

    let selected = rows(&client, "SELECT tags, len(seen) AS n FROM users WHERE 't2' IN tags").await;
    assert_eq!(selected, Ok(vec![json!({ "tags": ["t1", "t2"], "n": 2_000 })]));
    for (text, expected) in [
        ("SELECT id FROM users ORDER BY seen", "grouped or sorted by the list<i64> `seen`"),
        ("SELECT max(tags) FROM users", "no vector or list"),
    ] {
        let rejection = rows(&client, text).await.unwrap_err();
        assert!(rejection.message.contains(expected), "{rejection}");
    }

    // A write copies the list, and computes a column from it.
    let views = client.map("views").await.unwrap();
    for at in 0..2 {
        views.set(at, &json!({ "user": 1, "item": FIRST + at })).await.unwrap();
        let view: Value = views.get(at).await.unwrap().unwrap();
        assert_eq!((&view["is_again"], &view["viewer_seen"]), (&json!(at == 0), &json!(ann.seen)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn grpc_and_http_read_what_the_other_has_written() {
    let node = node::start().await;
    node.client().await.call(Apply::document("shop.toml", RESOURCES)).await.unwrap();
    let mut grid = GridClient::new(channel(&node.address).await);
    let seen = Kind::IntList(v1::IntList { elements: vec![FIRST, i64::MAX] });
    let tags = Kind::StrList(v1::StrList { elements: vec!["é".into()] });
    let columns = v1::Columns { values: [("seen".into(), value(seen)), ("tags".into(), value(tags))].into() };

    let row = Some(v1::Row { form: Some(Form::Columns(columns.clone())) });
    grid.put(v1::PutRequest { map: "users".into(), key: key(1), row, ..Default::default() }).await.unwrap();
    let (_, stored) = json_of(&node.address, "GET", "/v1/maps/users/rows/1", "").await;
    assert_eq!(stored["row"], json!({ "seen": [FIRST, i64::MAX], "tags": ["é"] }));

    json_of(&node.address, "PUT", "/v1/maps/users/rows/2", &stored["row"].to_string()).await;
    let request = v1::GetAllRequest { map: "users".into(), keys: Vec::from_iter(key(2)) };
    let read = grid.get_all(request).await.unwrap().into_inner().results.remove(0);
    assert_eq!(read.row.unwrap().columns, Some(columns));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_model_reads_a_list_of_its_length() {
    let node = node::start().await;
    let client = node.client().await;
    client.call(Apply::document("shop.toml", RESOURCES)).await.unwrap();

    // One tree, which tells whether the second element is the first item or a later one.
    let file = format!(
        "tree\nversion=v4\nnum_class=1\nnum_tree_per_iteration=1\nmax_feature_idx=1\nobjective=regression\n\
         feature_names=a b\nfeature_infos=none none\n\nTree=0\nnum_leaves=2\nsplit_feature=1\n\
         threshold={FIRST}.5\nleft_child=-1\nright_child=-2\nleaf_value=1 2\nleaf_count=1 1\n\
         internal_count=2\n\nend of trees\n"
    );
    let manifest = "format = 1\nname = 'next'\nversion = 1\nfile = 'model.txt'\nkind = 'lightgbm'\n\
                    inputs = [{ name = 'features', type = 'f64', features = ['seen'] }]";
    let model = Deployment {
        name: "next".into(),
        manifest: Some(manifest.into()),
        model_file: "model.txt".into(),
        files: vec![("model.txt".into(), file.into())],
        ..Default::default()
    };
    client.deploy(model).await.unwrap();

    let users = client.map("users").await.unwrap();
    for (id, seen) in [(1, vec![0, FIRST]), (2, vec![0, FIRST + 1]), (3, vec![FIRST])] {
        users.set(id, &User { seen, tags: None }).await.unwrap();
    }
    let scores = "SELECT predict('next', 'prediction') AS score FROM users";
    let of_pairs = rows(&client, format!("{scores} WHERE len(seen) = 2 ORDER BY id")).await;
    assert_eq!(of_pairs, Ok(vec![json!({ "score": 1.0 }), json!({ "score": 2.0 })]));
    let given = Sql::new("SELECT predict('next', 'prediction') AS score").bind("seen", [0, FIRST]);
    assert_eq!(rows(&client, given).await, Ok(vec![json!({ "score": 1.0 })]));

    let rejection = rows(&client, scores).await.unwrap_err();
    assert!(rejection.message.contains("is a list<i64> of 1, but the model `next` takes 2"), "{rejection}");
    node.stop().await;
}
