//! Unary gRPC: batches, features and idempotency keys.

use embergrid_client::wire::v1::{
    self, ErrorClass, admin_client::AdminClient, grid_client::GridClient, row::Form, value::Kind,
};
use tonic::{Code, Request};

use crate::{
    grpc::{key, value},
    node,
    nodes::Cluster,
    payments, processors,
    raw::channel,
};

fn row<const N: usize>(id: i64, columns: [(&str, Kind); N]) -> v1::PutAllRow {
    let values = columns.into_iter().map(|(name, kind)| (name.to_owned(), value(kind))).collect();
    v1::PutAllRow { key: key(id), row: Some(v1::Row { form: Some(Form::Columns(v1::Columns { values })) }) }
}

fn payment(id: i64, amount: f64) -> v1::PutAllRow {
    row(
        id,
        [("amount", Kind::Float(amount)), ("country", Kind::Str("DE".into())), ("attempts", Kind::Int(0))],
    )
}

fn put_all(rows: impl IntoIterator<Item = v1::PutAllRow>) -> v1::PutAllRequest {
    v1::PutAllRequest { map: "payments".into(), rows: rows.into_iter().collect(), ..Default::default() }
}

fn keys(ids: impl IntoIterator<Item = i64>) -> Vec<v1::Key> {
    ids.into_iter().filter_map(key).collect()
}

fn keyed<T>(key: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("idempotency-key", key.parse().unwrap());
    request
}

fn cell(row: &Option<v1::RowView>, name: &str) -> Option<Kind> {
    row.as_ref()?.columns.as_ref()?.values[name].kind.clone()
}

fn class(error: &Option<v1::Error>) -> Option<ErrorClass> {
    error.as_ref().map(v1::Error::class)
}

#[tokio::test(flavor = "multi_thread")]
async fn each_element_has_its_result_at_its_index() {
    let node = node::start().await;
    node.payments().await;
    let mut grid = GridClient::new(channel(&node.address).await);
    let map = || String::from("payments");
    let truncated =
        v1::PutAllRow { key: key(5), row: Some(v1::Row { form: Some(Form::Packed(vec![1; 5].into())) }) };
    let rows = [payment(1, 1.0), v1::PutAllRow::default(), payment(2, -1.0), truncated, payment(1, 3.0)];
    let put = grid.put_all(put_all(rows)).await.unwrap().into_inner();
    let invalid = Some(ErrorClass::Invalid);
    assert_eq!(
        Vec::from_iter(put.results.iter().map(|result| class(&result.error))),
        [None, invalid, invalid, invalid, None]
    );
    assert_eq!(put.failed, 3);

    let absent = v1::PutAllRequest {
        mode: v1::PutMode::IfAbsent.into(),
        ..put_all([payment(1, 9.0), payment(3, 9.0)])
    };
    let put = grid.put_all(absent).await.unwrap().into_inner();
    assert_eq!(
        Vec::from_iter(put.results.iter().map(|result| result.write.as_ref().unwrap().skipped)),
        [true, false]
    );

    let update = v1::ExecuteAllRequest {
        map: map(),
        keys: keys([2, 1]),
        update: "SET amount = amount + 1".into(),
        ..Default::default()
    };
    let updated = grid.execute_all(update).await.unwrap().into_inner().results;
    assert_eq!(
        (class(&updated[0].error), cell(&updated[1].row, "amount")),
        (Some(ErrorClass::NotFound), Some(Kind::Float(4.0)))
    );

    let removed =
        grid.remove_all(v1::RemoveAllRequest { map: map(), keys: keys([2, 3]) }).await.unwrap().into_inner();
    assert_eq!(
        Vec::from_iter(removed.results.iter().map(|result| result.write.as_ref().unwrap().skipped)),
        [true, false]
    );
    let read = grid.get_all(v1::GetAllRequest { map: map(), keys: keys([3, 1]) }).await.unwrap().into_inner();
    assert_eq!(
        (&read.results[0], cell(&read.results[1].row, "amount")),
        (&Default::default(), Some(Kind::Float(4.0)))
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_and_replies_are_bounded() {
    let node = node::start().await;
    node.payments().await;
    let mut grid = GridClient::new(channel(&node.address).await);
    let map = || String::from("payments");
    let many = grid.get_all(v1::GetAllRequest { map: map(), keys: keys(0..10_001) }).await.unwrap_err();
    assert!(many.message().contains("more than 10000"), "{many}");
    let history = v1::PutAllRequest { mode: v1::PutMode::History.into(), ..put_all([]) };
    assert_eq!(grid.put_all(history).await.unwrap_err().code(), Code::InvalidArgument);

    let large = row(1, [("amount", Kind::Float(1.0)), ("country", Kind::Str("x".repeat(50_000)))]);
    assert_eq!(grid.put_all(put_all([large])).await.unwrap().into_inner().failed, 0);
    let read =
        grid.get_all(v1::GetAllRequest { map: map(), keys: keys([1; 500]) }).await.unwrap().into_inner();
    let (found, rest) = read.results.split_at(500 - read.failed as usize);
    assert!(found.iter().all(|result| result.row.is_some()) && !found.is_empty());
    assert!(
        rest.iter().all(|result| class(&result.error) == Some(ErrorClass::Overloaded)) && !rest.is_empty()
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn events_are_written_by_their_time_and_features_are_read() {
    let cluster = Cluster::found(2).await;
    cluster.wait_until_healthy().await;
    cluster.client(0).await.create_map("payments", Some(&payments::schema(""))).await.unwrap();
    let mut grid = GridClient::new(channel(&cluster.nodes[0].address).await);
    let now = cluster.grid(0).time_of_day().0;
    let event = |id| {
        row(
            id,
            [
                ("card", Kind::Int(id % 4)),
                ("time", Kind::TimestampMs(now - 100 + id)),
                ("amount", Kind::Float(1.0)),
            ],
        )
    };
    assert_eq!(
        grid.put_all(keyed("k", put_all((0..40).rev().map(event)))).await.unwrap().into_inner().failed,
        0
    );
    let of_card = |id: i64| v1::Key { affinity: Some((id % 4).to_string().into()), ..key(id).unwrap() };
    let read =
        grid.get_all(v1::GetAllRequest { map: "payments".into(), keys: (0..40).map(of_card).collect() });
    let counts: Vec<_> =
        read.await.unwrap().into_inner().results.iter().map(|result| cell(&result.row, "n")).collect();
    assert_eq!(counts, Vec::from_iter((0..40).map(|id| Some(Kind::Int(id / 4)))));

    for (at_ms, count) in [(None, 10), (Some(now - 60), 10)] {
        let request =
            v1::GetFeaturesRequest { map: "payments".into(), entity: "1".into(), entity_name: None, at_ms };
        let features = grid.get_features(request).await.unwrap().into_inner().features.unwrap();
        assert_eq!(features.values, [("n".to_owned(), value(Kind::Int(count)))].into());
    }

    let at_ms = Some(now / 1_000);
    let request =
        v1::GetFeaturesRequest { map: "payments".into(), entity: "1".into(), entity_name: None, at_ms };
    let rejection = grid.get_features(request).await.unwrap_err();
    assert!(rejection.message().contains("looks like seconds"), "{rejection}");
    let event = row(
        50,
        [("card", Kind::Int(1)), ("time", Kind::TimestampMs(now / 1_000)), ("amount", Kind::Float(1.0))],
    );
    let rejection =
        grid.put_all(put_all([event])).await.unwrap().into_inner().results.remove(0).error.unwrap();
    assert!(rejection.message.contains("looks like seconds"), "{rejection:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expected_version_is_not_ignored() {
    let node = node::start().await;
    node.payments().await;
    let mut grid = GridClient::new(channel(&node.address).await);
    let put = |mode: v1::PutMode, expected_version| {
        let v1::PutAllRow { key, row } = payment(1, 1.0);
        v1::PutRequest {
            map: "payments".into(),
            key,
            row,
            mode: mode.into(),
            expected_version,
            ..Default::default()
        }
    };
    let version = grid.put(put(v1::PutMode::Always, 0)).await.unwrap().into_inner().version;
    let rejection = grid.put(put(v1::PutMode::Always, version + 1)).await.unwrap_err();
    assert!(rejection.message().contains("takes no `expected_version`"), "{rejection}");
    assert_eq!(grid.put(put(v1::PutMode::IfVersion, version + 1)).await.unwrap_err().code(), Code::Aborted);
    assert!(!grid.put(put(v1::PutMode::IfVersion, version)).await.unwrap().into_inner().skipped);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeat_with_its_key_gets_the_first_answer() {
    let node = node::start().await;
    node.payments().await;
    let mut grid = GridClient::new(channel(&node.address).await);
    let map = || String::from("payments");
    let v1::PutAllRow { row, .. } = payment(1, 1.0);
    let update = || String::from("SET attempts = attempts + 1");
    let mut answers = Vec::new();
    for _ in 0..2 {
        let put = v1::PutRequest { map: map(), key: key(1), row: row.clone(), ..Default::default() };
        let execute = v1::ExecuteRequest { map: map(), key: key(1), update: update(), ..Default::default() };
        let execute_all =
            v1::ExecuteAllRequest { map: map(), keys: keys([1, 2]), update: update(), ..Default::default() };
        let remove = v1::RemoveRequest { map: map(), key: key(2), ..Default::default() };
        answers.push((
            grid.put(keyed("a", put)).await.unwrap().into_inner(),
            grid.put_all(keyed("b", put_all([payment(2, 1.0), payment(3, 1.0)]))).await.unwrap().into_inner(),
            grid.execute(keyed("c", execute)).await.unwrap().into_inner(),
            grid.execute_all(keyed("d", execute_all)).await.unwrap().into_inner(),
            grid.remove(keyed("e", remove)).await.unwrap().into_inner(),
            grid.remove_all(keyed("f", v1::RemoveAllRequest { map: map(), keys: keys([3]) }))
                .await
                .unwrap()
                .into_inner(),
        ));
    }
    assert_eq!(answers[0], answers[1]);
    let read =
        grid.get(keyed("ignored", v1::GetRequest { map: map(), key: key(1) })).await.unwrap().into_inner();
    assert_eq!(cell(&read.row, "attempts"), Some(Kind::Int(2)));

    let reused =
        grid.remove(keyed("a", v1::RemoveRequest { map: map(), key: key(1), ..Default::default() })).await;
    assert_eq!(reused.unwrap_err().code(), Code::InvalidArgument);
    let mut admin = AdminClient::new(channel(&node.address).await);
    let job = admin
        .call(keyed("g", v1::CallRequest { name: "StartUpdate".into(), json: String::new() }))
        .await
        .unwrap_err();
    assert!(job.message().contains("only the writes of rows"), "{job}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_call_of_a_processor_is_answered_after_the_processor_is_gone() {
    let node = node::start().await;
    let client = node.client().await;
    processors::deploy(&client, "counter").await;
    let mut grid = GridClient::new(channel(&node.address).await);
    let map = || String::from("counters");
    let processor = || String::from("counter");
    let argument = || String::from("2");
    let all = v1::InvokeAllRequest {
        map: map(),
        keys: keys([1, 2, 1]),
        processor: processor(),
        argument: argument(),
    };
    let one = v1::InvokeRequest {
        map: map(),
        key: key(2),
        processor: processor(),
        argument: argument(),
        deadline_ms: 0,
    };
    let first = grid.invoke_all(keyed("a", all.clone())).await.unwrap().into_inner();
    assert_eq!(Vec::from_iter(first.results.iter().map(|result| &*result.value)), ["2", "2", "4"]);
    assert_eq!(grid.invoke(keyed("b", one.clone())).await.unwrap().into_inner().value, "4");

    node.client().await.delete("processor", &processor()).await.unwrap();
    assert_eq!(grid.invoke_all(keyed("a", all.clone())).await.unwrap().into_inner(), first);
    assert_eq!(grid.invoke(keyed("b", one)).await.unwrap().into_inner().value, "4");
    assert_eq!(grid.invoke_all(all).await.unwrap_err().code(), Code::NotFound);
    node.stop().await;
}
