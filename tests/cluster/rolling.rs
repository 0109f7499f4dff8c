//! Rolling features through the SDK, on three nodes.

use std::time::Duration;

use embergrid_client::{Class, Timestamp, Updated, report::job::JobState};
use serde_json::{Value, json};

use crate::{
    job_end::over,
    nodes::{Cluster, soon},
    payments::{CARDS, WITH_CONTEXT, number, pay, payment, purchase, schema},
    requests::json_of,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_feature_is_added_while_writes_go_on_and_a_node_is_killed() {
    let mut cluster = Cluster::found(3).await;
    cluster.wait_until_healthy().await;
    let client = cluster.client(0).await;
    let now = cluster.grid(0).time_of_day();
    client.create_map("payments", Some(&schema(""))).await.unwrap();
    let map = client.map("payments").await.unwrap();
    pay(&map, 0..5, now).await;

    let wrong = schema(r#"{ name = "spent", agg = "sum", of = "1 / (card - 7)", over = "1d" },"#);
    let rejection = client.create_map("payments", Some(&wrong)).await.unwrap_err();
    assert!(rejection.message.contains("a stored row fails: rolling feature `spent`"), "{rejection}");

    let added = schema(r#"{ name = "spent", agg = "sum", of = "amount", over = "1d" },"#);
    tokio::join!(pay(&map, 5..20, now), async {
        client.create_map("payments", Some(&added)).await.unwrap();
        cluster.kill(2);
    });
    let job = over(&client, client.jobs().await.unwrap()[0].job).await;
    assert_eq!((job.state, &*job.features.join(","), job.rejected.unwrap()), (JobState::Done, "spent", 0));
    pay(&map, 20..21, now).await;

    let mut rows = soon(map.query("", None).await.unwrap().all()).await.unwrap();
    rows.sort_by_key(|(_, row)| (number(row, "card"), number(row, "__created")));
    assert_eq!(rows.len() as i64, 105 * CARDS);
    for (before, (key, row)) in (0..105).cycle().zip(&rows) {
        assert_eq!((number(row, "n"), number(row, "spent")), (Some(before), Some(2 * before)), "{key}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn features_are_read_and_rows_are_tried_without_counting() {
    let cluster = Cluster::found(1).await;
    let client = cluster.client(0).await;
    let now = cluster.grid(0).time_of_day();
    client.create_map("payments", Some(&schema(""))).await.unwrap();
    let map = client.map("payments").await.unwrap();
    let set = |at| format!("{{ name = 'f{at}', agg = 'distinct', of = 'amount + {at}', over = '1s' }},");
    let sets = schema(&(0..16).map(set).collect::<String>());
    for name in ["payments", "other"] {
        let rejection = client.create_map(name, Some(&sets.replace("payments", name))).await.unwrap_err();
        assert!(rejection.message.contains("the window state of one entity may take"), "{rejection}");
    }
    pay(&map, 0..1, now).await;

    assert_eq!(number(&map.predict(1_000, &payment(7, now)).await.unwrap(), "n"), Some(5));
    assert_eq!(number(&map.get_features(7).await.unwrap(), "n"), Some(5));
    assert_eq!(number(&map.get_features(999).await.unwrap(), "n"), Some(0));
    assert_eq!(number(&map.get_features_at(7, Some(Timestamp(now.0 + 1))).await.unwrap(), "n"), Some(5));
    assert!(!map.contains_key((7, 1_000)).await.unwrap());
    assert_eq!(number(&map.execute_on_key((7, 27), "SET amount = 2").await.unwrap(), "n"), Some(1));
    assert_eq!(map.query("id = 27", None).await.unwrap().all().await.unwrap().len(), 1);

    for (rejection, message) in [
        (map.get_raw(27).await.map(drop), "lacks its affinity"),
        (map.remove(27).await.map(drop), "lacks its affinity"),
        (map.get_features("7.0").await.map(drop), "`7.0` is not a valid value of `card`, which is i64"),
        (map.get_features_at(7, Some(now)).await.map(drop), "the entity has an event at"),
        (map.get_raw(("07", 27)).await.map(drop), "not a valid value of `card`"),
        (map.remove(("+7", 27)).await.map(drop), "not a valid value of `card`"),
        (map.forget("card-7").await.map(drop), "not a valid value of `card`"),
        (map.put((8, 27), &payment(7, now)).await.map(drop), "the row's `card` is `7`"),
        (map.execute_on_key((7, 27), "SET card = 8").await.map(drop), "a part of the key"),
        (map.execute_on_key((7, 27), "SET n = 8").await.map(drop), "computed by Embergrid"),
        (map.put(1_001, &payment(7, Timestamp(now.0 + 86_400_000))).await.map(drop), "in the future"),
    ] {
        let error = rejection.unwrap_err();
        assert!(error.class == Class::Invalid && error.message.contains(message), "{error}");
    }
    let metrics = cluster.grid(0).metrics().render();
    assert!(
        metrics.contains(r#"embergrid_rolling_untimely_events_total{map="payments",kind="future"} 1"#),
        "{metrics}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn entities_are_forgotten_on_every_replica() {
    let mut cluster = Cluster::found(3).await;
    cluster.wait_until_healthy().await;
    let client = cluster.client(0).await;
    let now = cluster.grid(0).time_of_day();
    client.create_map("payments", Some(&schema(""))).await.unwrap();
    let map = client.map("payments").await.unwrap();
    pay(&map, 0..1, Timestamp(now.0 - 7_200_000)).await;
    for card in 0..3 {
        map.put(1_000 + card, &payment(card, now)).await.unwrap();
    }

    assert_eq!(map.forget_idle(Duration::from_secs(3_600)).await.unwrap(), CARDS as u64 - 3);
    assert_eq!((map.forget(0).await.unwrap(), map.forget(0).await.unwrap()), (true, false));
    let address = cluster.grid(0).catalog().members().next().unwrap().node.address.clone();
    let answer = json_of(&address, "DELETE", "/v1/maps/payments/features/1", "").await;
    assert_eq!(answer, (200, json!({ "forgotten": 1 })));
    let answer = json_of(&address, "POST", "/v1/maps/payments/forget", r#"{"idle_ms": 3600000}"#).await;
    assert_eq!(answer, (200, json!({ "forgotten": 0 })));

    cluster.kill(2);
    for card in 0..CARDS {
        let expected = if card == 2 { 6 } else { 0 };
        assert_eq!(number(&map.get_features(card).await.unwrap(), "n"), Some(expected), "{card}");
    }
    assert_eq!(map.size().await.unwrap(), 5 * CARDS as u64 + 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_entity_is_forgotten_in_all_of_its_sections() {
    let cluster = Cluster::found(1).await;
    let client = cluster.client(0).await;
    let now = cluster.grid(0).time_of_day();
    client.create_map("payments", Some(WITH_CONTEXT)).await.unwrap();
    let map = client.map("payments").await.unwrap();
    for (card, merchant) in [(1, "a"), (2, "b"), (3, "c")] {
        map.put(card, &purchase(card, merchant, Timestamp(now.0 - 7_200_000))).await.unwrap();
    }
    for card in [2, 3] {
        map.execute_on_key((card, card), "SET is_fraud = true").await.unwrap();
    }
    let window_states = async || client.status(false).await.unwrap().maps[0].entities;
    assert_eq!(window_states().await, 10, "three cards and three merchants, and two of each with a label");

    assert_eq!(map.forget_idle(Duration::from_secs(3_600)).await.unwrap(), 2, "a label is an event");
    assert_eq!(window_states().await, 8);
    assert!(map.forget_of("merchant", "b").await.unwrap() && !map.forget_of("merchant", "b").await.unwrap());
    assert!(map.forget(2).await.unwrap());
    assert_eq!(window_states().await, 4);
    let address = cluster.grid(0).catalog().members().next().unwrap().node.address.clone();
    let answer = json_of(&address, "DELETE", "/v1/maps/payments/features/c?entity=merchant", "").await;
    assert_eq!((answer, window_states().await), ((200, json!({ "forgotten": 1 })), 2));
    let rejection = map.forget_of("device", "b").await.unwrap_err();
    assert!(rejection.to_string().contains("its entities are `card`, `merchant`"), "{rejection}");

    cluster.grid(0).observe_enrichment().await;
    let metrics = cluster.grid(0).metrics().render();
    for line in [
        r#"embergrid_context_missed_reads_total{map="payments",section="merchant"} 0"#,
        "embergrid_context_undelivered_events 0",
    ] {
        assert!(metrics.lines().any(|found| found == line), "{line} is not in\n{metrics}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_is_written_by_time_and_answered_in_its_own_order() {
    let cluster = Cluster::found(1).await;
    let client = cluster.client(0).await;
    let now = cluster.grid(0).time_of_day();
    client.create_map("payments", Some(&schema(""))).await.unwrap();
    let map = client.map("payments").await.unwrap();
    let hours_ago = |card, hours: i64| payment(card, Timestamp(now.0 - hours * 3_600_000));
    let keyed = |card, hours| {
        let mut row = hours_ago(card, hours);
        row["id"] = json!(hours);
        row
    };

    let puts = map.put_all((0..100).map(|hours| (hours, hours_ago(1, hours)))).await.unwrap();
    assert!(puts.iter().all(|put| !put.as_ref().unwrap().too_late));
    assert!(map.put(100, &hours_ago(1, 100)).await.unwrap().too_late);

    let mut rows: Vec<Value> = (0..100).map(|hours| keyed(2, hours)).chain([keyed(1, 101)]).collect();
    rows[70]["__affinity"] = json!("3");
    let address = &cluster.nodes[0].address;
    let body = Value::from(rows).to_string();
    let (status, answer) = json_of(address, "POST", "/v1/maps/payments/rows", &body).await;
    assert_eq!((status, &answer["failed"], &answer["report"]["late"]), (207, &json!(1), &json!(1)));
    assert_eq!((&answer["rows"][100]["too_late"], &answer["rows"][7]["key"]), (&json!(true), &json!(7)));
    for (card, before) in [(1, 99), (2, 98)] {
        assert_eq!(number(&map.get_raw((card, 0)).await.unwrap().unwrap(), "n"), Some(before));
    }

    let (_, again) = json_of(address, "POST", "/v1/maps/payments/rows", &body).await;
    assert_eq!(
        (&answer["report"]["existed"], &again["report"]["existed"], &again["report"]["late"]),
        (&json!(0), &json!(100), &json!(1))
    );
    let puts = map.put_all([(0, hours_ago(1, 0)), (200, hours_ago(1, 0))]).await.unwrap();
    assert_eq!(Vec::from_iter(puts.into_iter().map(|put| put.unwrap().overwrote)), [true, false]);
}

#[tokio::test(flavor = "multi_thread")]
async fn updates_find_their_rows_at_every_node_and_are_no_events() {
    let cluster = Cluster::found(3).await;
    cluster.wait_until_healthy().await;
    let client = cluster.client(0).await;
    let now = cluster.grid(0).time_of_day();
    let label = "columns = [{ name = 'loss', type = 'f64', nullable = true, label = true }, ";
    client.create_map("payments", Some(&schema("").replace("columns = [", label))).await.unwrap();
    let map = client.map("payments").await.unwrap();
    pay(&map, 0..1, now).await;
    map.set(0, &payment(CARDS, now)).await.unwrap();

    let with_card = [(1, json!({ "card": 1, "loss": 9.0 })), (1, json!({ "card": 2, "loss": 9.0 }))];
    let without = (0..=5 * CARDS).map(|id| (id, json!({ "loss": id })));
    let results = soon(map.update_all(with_card.into_iter().chain(without))).await.unwrap();
    let results = results.into_iter().map(Result::unwrap).enumerate();
    let others: Vec<_> = results.filter(|(_, result)| !matches!(result, Updated::Applied(_))).collect();
    assert_eq!(others, [(1, Updated::Absent), (2, Updated::Ambiguous), (102, Updated::Absent)]);

    assert_eq!(map.size().await.unwrap(), 101);
    for id in 0..5 * CARDS {
        let row = map.get_raw((id % CARDS, id)).await.unwrap().unwrap();
        let loss = (id > 0).then_some(id);
        assert_eq!((number(&row, "loss"), number(&row, "n")), (loss, Some(id / CARDS)));
    }
    let rejection = map.update_all([(1, json!({ "amount": null }))]).await.unwrap().remove(0).unwrap_err();
    assert_eq!(rejection.class, Class::Invalid, "{rejection}");
}
