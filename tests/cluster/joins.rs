//! Windows in queries: `JOIN windows(..)`, and lookups that name windows.

use embergrid_client::{Client, Sql, Statement};
use embergrid_node::runtime::Options;
use embergrid_types::{Class, Error, Timestamp};
use serde_json::{Value, json};

use crate::{
    alterations::apply,
    nodes::{Cluster, options, soon},
    requests::json_of,
    scoring::{model, patients, screening},
};

const ITEMS: i64 = 12;
const HOUR_MS: i64 = 3_600_000;

/// Each click names its item in three types, and each type is an entity. `reads` swaps the roles of two of
/// them.
const MAPS: &str = "
[map.clicks]
key = { name = 'id', type = 'i64' }
columns = [
    { name = 'item', type = 'i32' }, { name = 'tag', type = 'str' }, { name = 'blob', type = 'bytes' },
    { name = 'time', type = 'timestamp' }, { name = 'price', type = 'f64' },
]
rolling = { entity = 'item', time = 'time', features = [
    { name = 'views', agg = 'count', over = ['1h', '1d'] },
    { name = 'mean_area', agg = 'mean', of = 'price', over = '1h' },
    { name = 'is_new', agg = 'unseen', of = 'tag', over = '1h' },
] }
context = { deadline_ms = 60000, windows = [
    { entity = 'tag', features = [
        { name = 'by_tag', agg = 'count', over = '1h' },
        { name = 'seen', agg = 'sequence', of = ['item'], n = 5, over = '1h' },
    ] },
    { entity = 'blob', features = [{ name = 'by_blob', agg = 'count', over = '1h' }] },
] }
[map.reads]
key = { name = 'id', type = 'i64' }
columns = [
    { name = 'item', type = 'i32' }, { name = 'tag', type = 'str' }, { name = 'blob', type = 'bytes' },
    { name = 'time', type = 'timestamp' }, { name = 'price', type = 'f64' },
]
rolling = { entity = 'tag', time = 'time', features = [{ name = 'by_tag', agg = 'count', over = '1h' }] }
context = { deadline_ms = 60000, windows = [
    { entity = 'item', features = [{ name = 'views_1h', agg = 'count', over = '1h' }] },
] }
[map.items]
key = { name = 'id', type = 'i64' }
columns = [{ name = 'n', type = 'i64' }, { name = 'note', type = 'str', nullable = true }]
[map.tags]
key = { name = 'id', type = 'str' }
columns = [{ name = 'n', type = 'i64' }]
[map.blobs]
key = { name = 'id', type = 'bytes' }
columns = [{ name = 'n', type = 'i64' }]
";

/// A tag may look like an integer or have a hash tag, and either changes how it is placed.
fn tag(item: i64) -> String {
    match item % 3 {
        0 => format!("t{item}"),
        1 => item.to_string(),
        _ => format!("{{{item}}}x"),
    }
}

/// Three bytes in base64.
fn blob(item: i64) -> String {
    format!("AA{item:02}")
}

fn views_1h(item: i64) -> i64 {
    item % 4
}

/// The even items have this many views two hours ago, and would lead if their windows stood still.
fn old_views(item: i64) -> i64 {
    if item % 2 == 0 { 5 } else { 0 }
}

async fn post(cluster: &Cluster, path: &str, body: Value) -> Value {
    let (status, answer) = json_of(&cluster.nodes[0].address, "POST", path, &body.to_string()).await;
    assert_eq!(status, 200, "{answer}");
    answer
}

async fn filled(nodes: u32, partition_count: u16) -> (Cluster, Client) {
    let cluster = Cluster::found_with(nodes, Options { partition_count, backup_count: 1, ..options() }).await;
    let client = cluster.client(0).await;
    apply(&client, MAPS, &[], false).await.unwrap();

    let now = cluster.grid(0).time_of_day();
    let mut events = Vec::new();
    for (age_ms, views) in [(2 * HOUR_MS, old_views as fn(i64) -> i64), (1_000, views_1h)] {
        let time = Timestamp(now.0 - age_ms).to_string();
        for item in (0..ITEMS).flat_map(|item| (0..views(item)).map(move |_| item)) {
            let (id, tag, blob) = (events.len(), tag(item), blob(item));
            events.push(json!({ "id": id, "item": item, "tag": tag, "blob": blob, "time": time, "price": 100 * item }));
        }
    }
    for map in ["clicks", "reads"] {
        post(&cluster, &format!("/v1/maps/{map}/rows?history=false"), json!(events)).await;
    }

    let keyed = |key: fn(i64) -> Value| Value::from_iter((0..ITEMS).map(|n| json!({ "id": key(n), "n": n })));
    post(&cluster, "/v1/maps/items/rows", keyed(|n| json!(n))).await;
    post(&cluster, "/v1/maps/tags/rows", keyed(|n| json!(tag(n)))).await;
    post(&cluster, "/v1/maps/blobs/rows", keyed(|n| json!(blob(n)))).await;
    (cluster, client)
}

async fn rows(client: &Client, statement: impl Into<Statement>) -> Result<Vec<Value>, Error> {
    soon(async { client.sql(statement).await?.all().await }).await
}

/// The rows of a result as arrays.
async fn table(cluster: &Cluster, statement: &str) -> Value {
    post(cluster, "/v1/sql", json!({ "statement": statement })).await["rows"].take()
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_and_lookups_of_every_key_type_find_their_windows() {
    let (cluster, client) = filled(3, 11).await;

    let expected = Value::from_iter((0..ITEMS).map(|item| json!([item, views_1h(item)])));
    for (map, windows, feature, entity) in [
        ("items", "clicks.item", "views_1h", json!(7)),
        ("items", "reads.item", "views_1h", json!("7")),
        ("tags", "reads.tag", "by_tag", json!(tag(11))),
        ("tags", "clicks.tag", "by_tag", json!({ "__key": tag(3) })),
        ("blobs", "clicks.blob", "by_blob", json!(blob(7))),
    ] {
        let joined = format!("SELECT n, {feature} FROM {map} JOIN windows('{windows}') ORDER BY n");
        assert_eq!(table(&cluster, &joined).await, expected, "{joined}");

        let lookups = json!({ "it": { "map": windows, "key": entity } });
        let request = json!({ "statement": format!("SELECT :it_{feature}"), "lookups": lookups });
        assert_eq!(post(&cluster, "/v1/sql", request).await["rows"], json!([[3]]), "{windows}");
    }

    let unknown = Sql::new("SELECT :it_views_1d AS n, :it_mean_area AS mean").lookup("it", "clicks.item", 99);
    assert_eq!(rows(&client, unknown).await, Ok(vec![json!({ "n": 0, "mean": null })]));

    for (tag, left) in [(tag(3), ITEMS - 1), ("unknown".to_owned(), ITEMS)] {
        let unseen = Sql::new("SELECT count(*) AS n FROM items WHERE id NOT IN (:it_seen)");
        let unseen = unseen.lookup("it", "clicks.tag", tag.as_str());
        assert_eq!(rows(&client, unseen).await, Ok(vec![json!({ "n": left })]), "{tag}");
    }
    let lists = "SELECT seen FROM tags JOIN windows('clicks.tag') WHERE n IN (2, 4) ORDER BY n";
    assert_eq!(table(&cluster, lists).await, json!([[[2, 2]], [[]]]));
}

#[tokio::test(flavor = "multi_thread")]
async fn features_are_columns_in_every_clause() {
    let (cluster, client) = filled(1, 3).await;

    const FROM: &str = "FROM items JOIN windows('clicks.item')";
    let explained = json!([
        ["scan", "3 of 3 partitions"],
        ["filter", "the terms that read only stored columns"],
        ["join windows", "clicks.item: views_1d"],
        ["filter", "views_1d > 0 AND n > 2"],
    ]);
    for (statement, expected) in [
        (format!("SELECT id {FROM} ORDER BY views_1h DESC LIMIT 4"), json!([[3], [7], [11], [2]])),
        (
            format!("SELECT * {FROM} WHERE id IN (0, 2) ORDER BY 1"),
            json!([[0, 0, null, 0, 5, null], [2, 2, null, 2, 7, 200.0]]),
        ),
        (format!("SELECT c.* {FROM} c WHERE id = 1"), json!([[1, 1, 100.0]])),
        (format!("SELECT id {FROM} WHERE n > 2 AND (clicks.views_1d > 6 AND n < 9)"), json!([[6]])),
        (
            format!("SELECT id {FROM} WHERE n = 0 OR views_1d - views_1h = 5 AND n > 9 ORDER BY id"),
            json!([[0], [10]]),
        ),
        (
            format!("SELECT views_1h, sum(views_1d) {FROM} GROUP BY ALL ORDER BY 1"),
            json!([[0, 15], [1, 3], [2, 21], [3, 9]]),
        ),
        (format!("SELECT count(*) {FROM} WHERE missing(mean_area) OR missing(note)"), json!([[0]])),
        (format!("SELECT count(*) {FROM}"), json!([[ITEMS]])),
        (
            format!("SELECT r.views_1h, * {FROM} JOIN windows('reads.item') AS r WHERE id = 3"),
            json!([[3, 3, 3, null, 3, 3, 300.0, 3]]),
        ),
        (format!("EXPLAIN SELECT id {FROM} WHERE views_1d > 0 AND n > 2"), explained),
    ] {
        assert_eq!(table(&cluster, &statement).await, expected, "{statement}");
    }

    // A model finds the feature `mean_area` by its name. Its other features are parameters, taken from a
    // patient whose score is neither 0 nor 1.
    screening(&client).await;
    let (_, patient) = &patients()[19];
    let predict = |rest: &str| {
        let text = format!(
            "SELECT predict('breast-cancer', 'probabilities.malignant'{rest} WHERE id IN (1, 11) ORDER BY id"
        );
        let given = patient.as_object().unwrap().iter().filter(|(name, _)| *name != "mean_area");
        let given = given.filter_map(|(name, value)| Some((name, value.as_f64()?)));
        given.fold(Sql::new(text), |sql, (name, value)| sql.bind(name, value))
    };
    let joined = rows(&client, predict(&format!(") AS s {FROM}"))).await.unwrap();
    let computed = rows(&client, predict(", mean_area => 100 * n) AS s FROM items")).await.unwrap();
    assert_eq!(joined, computed);
    assert_ne!(joined[0], joined[1]);

    let lookup = |windows: &str, entity: &str| Sql::new("SELECT :it_views_1m").lookup("it", windows, entity);
    let nine_joins = " JOIN windows('clicks.item')".repeat(9);
    for (statement, expected) in [
        (format!("SELECT views_1h {FROM} JOIN windows('reads.item')").into(), "`views_1h` is ambiguous"),
        (format!("SELECT views_1m {FROM}").into(), "did you mean `views_1"),
        (format!("SELECT clicks.is_new {FROM}").into(), "there is no joined feature `is_new`"),
        (format!("SELECT items.views_1h {FROM}").into(), "there is no column `views_1h`"),
        (format!("SELECT views_1h, count(*) {FROM}").into(), "neither grouped nor aggregated"),
        (format!("SELECT 1 {FROM} ON id = item").into(), "has no condition"),
        (format!("SELECT 1 FROM items {nine_joins}").into(), "at most 8 joins"),
        ("SELECT 1 FROM items JOIN windows(clicks.item)".into(), "expected the name of windows"),
        ("SELECT 1 FROM items JOIN windows('clicks.user')".into(), "it has `clicks.item`, `clicks.tag`"),
        ("SELECT 1 FROM tags JOIN windows('clicks.item')".into(), "has str keys, but the entity is i32"),
        ("SELECT 1 FROM reads JOIN windows('clicks.item')".into(), "the map `reads` has an affinity"),
        (lookup("clicks.item", "07"), "`07` is not a valid value of `item`"),
        (lookup("clicks.item", "7"), "did you mean `:it_views_1"),
        (Sql::new("SELECT 1").lookup("it", "clicks.blob", 1234), "1234 is not a valid value of `blob`"),
    ] {
        let error = rows(&client, statement).await.unwrap_err();
        assert!(
            error.class == Class::Invalid && error.to_string().contains(expected),
            "{error} lacks {expected}"
        );
    }

    // This row is not stored with the windows of the item 3.
    client.map("items").await.unwrap().set(("elsewhere", 3), &json!({ "n": 3 })).await.unwrap();
    let error = rows(&client, format!("SELECT views_1h {FROM}")).await.unwrap_err();
    assert!(error.message.contains("its key has an affinity"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn windows_are_joined_in_a_subquery_and_on_it() {
    let (cluster, client) = filled(2, 3).await;

    const CLICKS: &str = "JOIN windows('clicks.item')";
    const READS: &str = "JOIN windows('reads.item')";
    const NEAR: &str = "(SELECT *, abs(n - 6) AS distance FROM items ORDER BY distance LIMIT 3)";
    let popular = format!("(SELECT * FROM items {CLICKS} WHERE views_1h > 1 ORDER BY views_1d DESC LIMIT 4)");
    let explained = json!([
        ["scan", "3 of 3 partitions"],
        ["sort", "n"],
        ["limit", "2"],
        ["key lookup", "the rows of the subquery"],
        ["join windows", "clicks.item: mean_area"],
        ["sort", "n"],
    ]);
    for (statement, expected) in [
        (
            format!("SELECT id, distance, views_1h FROM {NEAR} {CLICKS} ORDER BY views_1h DESC LIMIT 2"),
            json!([[7, 1, 3], [6, 0, 2]]),
        ),
        (
            format!("SELECT * FROM {NEAR} s {CLICKS} c WHERE c.views_1d > 3 AND s.n > 0"),
            json!([[6, 6, null, 0, 2, 7, 600.0]]),
        ),
        (
            format!("SELECT id, mean_area FROM {popular}"),
            json!([[2, 200.0], [6, 600.0], [10, 1000.0], [3, 300.0]]),
        ),
        (
            format!("SELECT sum(p.views_1h + p.views_1d), sum(reads.views_1h) FROM {popular} p {READS}"),
            json!([[33, 9]]),
        ),
        // The second of two features of one name keeps its suffix, although nothing reads the first.
        (
            format!("SELECT views_1h_1 FROM (SELECT * FROM items {CLICKS} {READS} ORDER BY n LIMIT 3)"),
            json!([[0], [1], [2]]),
        ),
        // A feature that chooses no rows is read only in the second phase.
        (
            format!("EXPLAIN SELECT mean_area FROM (SELECT * FROM items {CLICKS} ORDER BY n LIMIT 2)"),
            explained,
        ),
    ] {
        assert_eq!(table(&cluster, &statement).await, expected, "{statement}");
    }

    // Each `SELECT` sees only its own joins.
    for (statement, expected) in [
        (
            format!("SELECT views_1h FROM (SELECT id FROM items {CLICKS} LIMIT 1)"),
            "the subquery has no column",
        ),
        (format!("SELECT clicks.views_1h FROM {popular}"), "there is no `clicks.views_1h`"),
        (
            format!("SELECT 1 FROM (SELECT views_1h FROM items LIMIT 1) {CLICKS}"),
            "there is no column `views_1h`",
        ),
        (format!("SELECT views_1h FROM {popular} {READS}"), "`views_1h` is ambiguous"),
    ] {
        let error = rows(&client, statement).await.unwrap_err();
        assert!(error.message.contains(expected), "{error} lacks {expected}");
    }

    // A recommender. The model reads `mean_radius` from the subquery, `mean_area` from the windows, and its
    // other features from parameters. The tag 7 has seen the item 7.
    client.deploy(model()).await.unwrap();
    let (_, patient) = &patients()[19];
    let ranked = async |arguments: &str, from: &str| {
        let text = format!(
            "SELECT id, predict('breast-cancer', 'probabilities.malignant'{arguments}) AS score FROM {from} \
             ORDER BY score DESC LIMIT 3"
        );
        let given = patient
            .as_object()
            .unwrap()
            .iter()
            .filter(|(name, _)| !["mean_area", "mean_radius"].contains(&name.as_str()));
        let given = given.filter_map(|(name, value)| Some((name, value.as_f64()?)));
        let statement = given.fold(Sql::new(text), |sql, (name, value)| sql.bind(name, value));
        rows(&client, statement.lookup("user", "clicks.tag", "7")).await.unwrap()
    };
    let candidates = format!(
        "(SELECT *, l2_distance([n, 0.5], [6, 0.5]) AS mean_radius FROM items \
         WHERE id NOT IN (:user_seen) AND id % 4 > 0 ORDER BY mean_radius LIMIT 4) {CLICKS}"
    );
    let by_hand =
        ranked(", mean_radius => abs(n - 6), mean_area => 100 * n", "items WHERE id IN (3, 5, 6, 9)").await;
    assert_eq!(by_hand.len(), 3);
    assert_eq!(ranked("", &candidates).await, by_hand);
}
