//! Statements: each map and model that one names takes its grant.

use embergrid_client::{Class, Sql, Statement};
use serde_json::{Value, json};

use super::{Guarded, MAP, MODEL, admin};
use crate::{alterations::apply, scoring::screening};

#[tokio::test(flavor = "multi_thread")]
async fn a_statement_reveals_no_map_or_model_without_its_grant() {
    let guarded = Guarded::start().await;
    let client = guarded.client(&admin()).await;
    screening(&client).await;
    client.create_map("secrets", None).await.unwrap();
    let reader = guarded.client(&client.add_user("reader", [format!("read:{MAP}")]).await.unwrap()).await;
    let grants = [format!("read:{MAP}"), format!("predict:{MODEL}")];
    let ranker = guarded.client(&client.add_user("ranker", grants).await.unwrap()).await;

    let predict =
        |model: &str| Sql::new(format!("SELECT predict(:model, 'label') FROM {MAP}")).bind("model", model);
    ranker.sql(predict(MODEL)).await.unwrap();
    let rejected: [Statement; 6] = [
        predict(MODEL).into(),
        predict("absent").into(),
        Sql::new("SELECT :it_this").lookup("it", "secrets", "k"),
        Sql::new("SELECT 1").lookup("it", "absent", "k"),
        "DESCRIBE secrets".into(),
        "DESCRIBE absent".into(),
    ];
    for statement in rejected {
        assert_eq!(reader.sql(statement).await.unwrap_err().class, Class::Denied);
    }
    let tables: Vec<Value> = reader.sql("SHOW TABLES").await.unwrap().all().await.unwrap();
    assert_eq!(tables, [json!({"name": MAP})]);
    guarded.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn windows_take_the_grant_of_their_map_and_a_join_is_audited_for_both_maps() {
    const MAPS: &str = "map.items = { key = { name = 'id', type = 'i64' }, columns = [{ name = 'n', type = 'i64' }] }
        [map.clicks]
        key = { name = 'id', type = 'i64' }
        columns = [{ name = 'item', type = 'i64' }, { name = 'time', type = 'timestamp' }]
        rolling = { entity = 'item', time = 'time', features = [{ name = 'views', agg = 'count', over = '1h' }] }";
    const JOIN: &str = "SELECT views FROM items JOIN windows('clicks.item')";

    let guarded = Guarded::start().await;
    let client = guarded.client(&admin()).await;
    apply(&client, MAPS, &[], false).await.unwrap();
    let user = async |name: &str, maps: &[&str]| {
        let grants = Vec::from_iter(maps.iter().map(|map| format!("read:{map}")));
        guarded.client(&client.add_user(name, grants).await.unwrap()).await
    };

    let of_items = user("ida", &["items"]).await;
    let rejected: [Statement; 4] = [
        JOIN.into(),
        format!("EXPLAIN {JOIN}").into(),
        JOIN.replace("clicks", "absent").into(),
        Sql::new("SELECT :it_views").lookup("it", "clicks.item", 1),
    ];
    for statement in rejected {
        assert_eq!(of_items.sql(statement).await.unwrap_err().class, Class::Denied);
    }
    for from in
        [format!("({JOIN} LIMIT 1)"), "(SELECT * FROM items LIMIT 1) JOIN windows('clicks.item')".into()]
    {
        assert_eq!(of_items.sql(format!("SELECT 1 FROM {from}")).await.unwrap_err().class, Class::Denied);
    }
    let over_clicks = of_items.sql("SELECT id FROM (SELECT id FROM clicks LIMIT 1)").await;
    assert_eq!(over_clicks.unwrap_err().class, Class::Denied);
    assert_eq!(user("carl", &["clicks"]).await.sql(JOIN).await.unwrap_err().class, Class::Denied);
    user("bo", &["items", "clicks"]).await.sql(JOIN).await.unwrap();

    let log = guarded.stop().await;
    let scans = log.iter().filter(|record| record["user"] == "bo" && record["call"] == "Grid/Sql");
    let scans = Vec::from_iter(scans.map(Value::to_string));
    let has_scan = |map: &str| scans.iter().any(|record| record.contains(&format!("{map}\"")));
    assert!(has_scan("items") && has_scan("clicks"), "{scans:?}");
}
