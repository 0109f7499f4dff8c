//! Grants: the names and rows that a user must not learn.

use embergrid_client::{
    AccessToken, Subscribe,
    admin::{Apply, Backtest, BacktestReport, CancelJob},
    report::job::JobKind,
    wire::{ClientFrame, v1},
};
use embergrid_control::FirstAdministrator;
use embergrid_types::Class;
use serde_json::{Value, json};

use super::{BINDING, Guarded, MAP, MODEL, admin, connect};
use crate::{
    job_end::over,
    node::PAYMENTS,
    nodes::{self, Cluster},
    raw, requests,
    scoring::{model, patients, screening, text},
};

#[tokio::test(flavor = "multi_thread")]
async fn lists_leave_out_what_a_user_may_not_see() {
    let guarded = Guarded::start().await;
    let client = guarded.client(&admin()).await;
    screening(&client).await;
    client.create_map("notes", None).await.unwrap();
    let counts = async |grant: &str| {
        let token = client.add_user(&grant.replace([':', '*'], "-"), [grant]).await.unwrap();
        let user = guarded.client(&token).await;
        let maps = user.maps().await.unwrap().len();
        let models = user.models().await.unwrap().len();
        let bindings = user.bindings().await.unwrap().len();
        let header = format!("authorization: Bearer {}\r\n", token.reveal());
        for (method, path, list, count) in [
            ("GET", "/v1/maps", "/maps", maps),
            ("GET", "/v1/models", "/models", models),
            ("GET", "/v1/bindings", "/bindings", bindings),
            ("GET", "/v2/models/stats", "/model_stats", models),
            ("POST", "/v2/repository/index", "", models),
        ] {
            let answer: Value = requests::request_with(&guarded.node.address, method, path, &header, "")
                .await
                .1
                .parse()
                .unwrap();
            assert_eq!(answer.pointer(list).unwrap().as_array().unwrap().len(), count, "{path} by {grant}");
        }
        assert_eq!(user.resources(None).await.unwrap().len(), maps + models + bindings);
        (maps, models, bindings)
    };
    assert_eq!(counts("read:notes").await, (1, 0, 0));
    assert_eq!(counts("write:screening").await, (1, 0, 1));
    assert_eq!(counts("admin:*").await, (2, 0, 1));
    assert_eq!(counts("deploy:*").await, (0, 1, 0));
    assert_eq!(counts("monitor").await, (0, 1, 0));

    // Nor can they be had by way of a name.
    let other = text("cluster/screening.binding.toml").replace("map = \"screening\"", "map = \"notes\"");
    let token = client.add_user("notes", ["admin:notes", "read:notes", "predict:*"]).await.unwrap();
    let rejected = guarded.client(&token).await.apply_binding(&other).await.unwrap_err();
    assert_eq!(rejected.class, Class::Denied, "{rejected}");
    assert_eq!(client.bindings().await.unwrap()[0].spec.map, "screening");
    guarded.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_name_nothing_that_a_user_may_not_list() {
    let guarded = Guarded::start().await;
    let client = guarded.client(&admin()).await;
    screening(&client).await;
    let job = client.start_job(MAP, BINDING, None).await.unwrap().job;
    let grants = ["admin:x*", "read:x*", "deploy:x*"];
    let guest = client.add_user("guest", grants).await.unwrap();
    for (token, is_told) in [(&guest, false), (&admin(), true)] {
        let user = guarded.client(token).await;
        let mut errors = vec![
            user.map("xscreening").await.unwrap_err().to_string(),
            user.drop_map("xscreening").await.unwrap_err().to_string(),
            user.model("xbreast-cancer").await.unwrap_err().to_string(),
            user.delete_binding("xscreening-malignant").await.unwrap_err().to_string(),
        ];
        let header = format!("authorization: Bearer {}\r\n", token.reveal());
        for path in ["/v1/maps/xscreening/rows/1", "/v1/models/xbreast-cancer", "/v2/models/xbreast-cancer"] {
            errors.push(requests::request_with(&guarded.node.address, "GET", path, &header, "").await.1);
        }
        for error in errors {
            assert_eq!(error.contains("did you mean"), is_told, "{error}");
        }
    }

    let owner = guarded.client(&client.add_user("owner", ["deploy:*"]).await.unwrap()).await;
    let manifest = model()
        .manifest
        .map(|text| text.replace("version = 1", "version = 2").replace("malignant", "malign"));
    for error in [
        owner.job(job).await.unwrap_err(),
        owner.delete_binding(BINDING).await.unwrap_err(),
        owner.resource("binding", BINDING).await.unwrap_err(),
        owner.remove_model(MODEL, None).await.unwrap_err(),
        owner.deploy(embergrid_client::Deployment { manifest, ..model() }).await.unwrap_err(),
    ] {
        assert!([MAP, "malignant"].iter().all(|name| !error.to_string().contains(name)), "{error}");
    }
    guarded.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_counts_of_a_job_take_the_right_to_read() {
    let guarded = Guarded::start().await;
    let client = guarded.client(&admin()).await;
    screening(&client).await.put(1, &patients()[0].1).await.unwrap();
    let token = client.add_user("definer", ["admin:*"]).await.unwrap();
    let definer = guarded.client(&token).await;
    let job = definer.start_job(MAP, BINDING, None).await.unwrap().job;
    assert_eq!(over(&client, job).await.done, Some(1));
    for seen in [definer.job(job).await.unwrap(), definer.jobs().await.unwrap().remove(0)] {
        assert_eq!((seen.total, seen.done), (None, None));
    }
    let (_, seen) = guarded.http(&token, "GET", "/v1/jobs/1", "").await;
    assert_eq!((&seen["state"], &seen["total"], &seen["done"]), (&json!("done"), &Value::Null, &Value::Null));
    let probe = json!({ "binding": BINDING, "where": "mean_radius > 9" }).to_string();
    assert_eq!(guarded.http(&token, "POST", "/v1/maps/screening/jobs/score", &probe).await.0, 403);
    guarded.stop().await;
}

/// On several nodes, so that operations are forwarded: those of HTTP go through the node that is asked.
#[tokio::test(flavor = "multi_thread")]
async fn who_may_only_write_learns_nothing_of_the_rows() {
    let options = embergrid_node::runtime::Options {
        administrator: FirstAdministrator::Given(admin()),
        ..nodes::options()
    };
    let cluster = Cluster::found_with(2, options).await;
    let address = &cluster.nodes[0].address;
    let client = connect(address, &admin()).await.unwrap();
    client.create_map("payments", Some(PAYMENTS)).await.unwrap();
    let row = json!({"amount": 1.0, "country": "DE"});
    let token = client.add_user("checkout", ["write:payments"]).await.unwrap();
    for (token, sees) in [(&token, false), (&admin(), true)] {
        for id in 0..30 {
            let path = format!("/v1/maps/payments/rows/{id}?old=true");
            post(address, &path, token, &row).await;
            let old = post(address, &path, token, &row).await["old"].take();
            assert_eq!(old.is_object(), sees, "{id}: {old}");
        }
    }

    let map = connect(address, &token).await.unwrap().map("payments").await.unwrap();
    let denied = |error: embergrid_client::Error| assert_eq!(error.class, Class::Denied, "{error}");
    let put = map.put(1, &row).await.unwrap();
    assert!(put.applied && put.old.is_none());
    denied(map.put_if_absent(1, &row).await.unwrap_err());
    denied(map.replace(1, &row).await.unwrap_err());
    denied(map.replace_if(1, put.version, &row).await.unwrap_err());
    denied(map.remove_if(1, put.version).await.unwrap_err());
    denied(map.set_ttl(1, None).await.unwrap_err());
    denied(map.execute_on_key(1, "SET amount = 2").await.unwrap_err());
    denied(map.get::<Value>(1).await.unwrap_err());
    denied(map.contains_key(1).await.unwrap_err());
    denied(map.size().await.unwrap_err());
    denied(map.query("", None).await.unwrap_err());
    denied(map.subscribe(Subscribe::default()).await.unwrap_err());
    let removed = map.remove(1).await.unwrap();
    assert!(removed.applied && removed.old.is_none());
    let map = client.map("payments").await.unwrap();
    assert_eq!((map.size().await.unwrap(), map.contains_key(1).await.unwrap()), (29, false));
}

/// A frame may be sorted by its keys, so they must not change afterwards.
#[tokio::test(flavor = "multi_thread")]
async fn a_session_completes_no_key_whatever_its_user_may_read() {
    const SCHEMA: &str = r#"format = 1
map = "payments"
key = { name = "id", type = "i64", affinity = "card" }
columns = [{ name = "card", type = "i64" }]"#;
    let guarded = Guarded::start().await;
    let client = guarded.client(&admin()).await;
    client.create_map("payments", Some(SCHEMA)).await.unwrap();
    let map = client.map("payments").await.unwrap();
    map.put(1, &json!({ "card": 7 })).await.unwrap();
    let row = map.get_raw((7, 1)).await.unwrap().unwrap();
    for token in [admin(), client.add_user("checkout", ["write:payments"]).await.unwrap()] {
        let mut stream =
            raw::greet_as(&guarded.node.address, Some(&token), v1::Hello::default()).await.unwrap();
        let ops = raw::packed([raw::put(map.description().id.0, 2, row.bytes().clone())]);
        stream.sender.send(ClientFrame { ops, ..Default::default() }).await.unwrap();
        let reply = raw::unpacked(stream.replies.message().await.unwrap().unwrap()).remove(0);
        let Some(v1::reply::Answer::Error(error)) = reply.answer else { panic!("{reply:?}") };
        assert!(error.message.contains("affinity"), "{error:?}");
    }
    assert_eq!(map.size().await.unwrap(), 1);
    guarded.stop().await;
}

/// Writes a row over HTTP; the answer.
async fn post(address: &str, path: &str, token: &AccessToken, row: &Value) -> Value {
    let headers = format!("authorization: Bearer {}\r\ncontent-type: application/json\r\n", token.reveal());
    let (status, answer) = requests::request_with(address, "POST", path, &headers, &row.to_string()).await;
    assert_eq!(status, 200, "{answer}");
    serde_json::from_str(&answer).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backtest_belongs_to_its_user_and_its_report_to_the_readers() {
    let guarded = Guarded::start().await;
    let client = guarded.client(&admin()).await;
    screening(&client).await;
    let user =
        async |name: &str, grant: &str| guarded.client(&client.add_user(name, [grant]).await.unwrap()).await;
    let owner = user("owner", "read:screening").await;
    let job = owner.call(Backtest { binding: BINDING.into(), ..Default::default() }).await.unwrap();
    assert_eq!((job.kind, job.started_by.as_deref()), (JobKind::Backtest, Some("owner")));
    for (user, reads, controls) in [
        (owner, true, true),
        (user("other", "read:screening").await, true, false),
        (user("definer", "admin:screening").await, false, true),
    ] {
        let report = user.call(BacktestReport { job: job.job }).await;
        assert_eq!(report.is_err_and(|error| error.class == Class::Denied), !reads);
        let cancelled = user.call(CancelJob { job: job.job }).await;
        assert_eq!(cancelled.unwrap_err().class, if controls { Class::Conflict } else { Class::Denied });
        assert_eq!(user.jobs().await.unwrap().len(), usize::from(controls));
    }
    guarded.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dropping_a_column_takes_the_grants_of_a_correction_and_is_audited() {
    let guarded = Guarded::start().await;
    let client = guarded.client(&admin()).await;
    let keys = "[map.notes]\nkey = { name = 'id', type = 'i64' }\n";
    let notes = format!("{keys}columns = [{{ name = 'text', type = 'str' }}]");
    client.call(Apply::document("notes", notes)).await.unwrap();
    client.map("notes").await.unwrap().set(1, &serde_json::json!({ "text": "a" })).await.unwrap();

    let drop = Apply { drop: vec!["notes.text".to_owned()], ..Apply::document("notes", keys) };
    let definer = guarded.client(&client.add_user("definer", ["admin:notes"]).await.unwrap()).await;
    assert_eq!(definer.call(drop.clone()).await.unwrap_err().class, Class::Denied);
    let grants = ["admin:notes", "read:notes", "write:notes"];
    guarded.client(&client.add_user("owner", grants).await.unwrap()).await.call(drop).await.unwrap();

    let records = guarded.stop().await;
    let is_the_drop = |record: &serde_json::Value| {
        record["user"] == "owner" && record["detail"].as_str().is_some_and(|text| text.contains("drops text"))
    };
    assert!(records.iter().any(is_the_drop), "{records:?}");
}
