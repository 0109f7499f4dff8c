//! Grants: every call by every kind of user, and the names and rows that a user must not learn.

use std::collections::{BTreeMap, BTreeSet};

use embergrid_base::types::Class;
use embergrid_client::{
    AccessToken, Subscribe,
    wire::{
        ClientFrame, inference as v2,
        v1::{self, deploy_request::Part},
    },
};
use embergrid_control::FirstAdministrator;
use prost::Message;
use serde_json::{Value, json};

use super::{BINDING, Guarded, MAP, MODEL, admin, connect, head};
use crate::{
    http,
    jobs_failover::over,
    node::PAYMENTS,
    nodes::{self, Cluster, soon},
    raw,
    scoring::{model, patients, screening, text},
};

/// Whether a gRPC call is let in: what it comes to then is another matter.
async fn calls(address: &str, call: &str, token: Option<&AccessToken>, message: &[u8]) -> bool {
    const UNAUTHENTICATED: u8 = 16;
    const DENIED: u8 = 7;
    let body = [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat();
    let package = if call.starts_with("GRPCInferenceService") { "inference" } else { "embergrid.v1" };
    let request = format!("POST /{package}.{call}");
    let headers = "content-type: application/grpc\r\nte: trailers\r\n";
    let (status, grpc) = head(address, (&request, headers), token, &body).await;
    assert_eq!(status, 200, "{call}");
    let refused = if token.is_some() { DENIED } else { UNAUTHENTICATED };
    grpc != Some(refused)
}

/// Every gRPC call, with a message that is about [`MAP`] and [`MODEL`] and changes as little as can be; and the roles that may
/// make it beside the administrator. `users` stands for all that have a token.
fn table() -> Vec<(&'static str, Vec<u8>, &'static str)> {
    let (map, model, name) = (|| MAP.to_owned(), || MODEL.to_owned(), || "nobody".to_owned());
    let hello = ClientFrame { hello: Some(v1::Hello::default()), goodbye: true, ..Default::default() };
    let drift = v1::DriftRequest { binding: BINDING.into(), ..Default::default() };
    let head = v1::DeployHead { name: model(), ..Default::default() };
    let action = Some(v1::control_rollout_request::Action::Promote(Default::default()));
    let promote = v1::ControlRolloutRequest { binding: BINDING.into(), revision: None, action };
    let resource =
        |kind: &str, name: &str| v1::ResourceName { kind: kind.into(), name: name.into() }.encode_to_vec();
    let backtest =
        |model| v1::BacktestRequest { binding: BINDING.into(), model, ..Default::default() }.encode_to_vec();
    let apply = |text: &str| {
        let documents = vec![v1::Document { place: "test".into(), text: text.into() }];
        v1::ApplyRequest { documents, ..Default::default() }.encode_to_vec()
    };
    let sql = |verb, only_columns| {
        v1::SqlRequest { statement: format!("{verb} count(*) FROM {MAP}"), only_columns }.encode_to_vec()
    };
    vec![
        ("Grid/Session", hello.encode_to_vec(), "users"),
        ("Grid/WatchTopology", v1::WatchTopologyRequest {}.encode_to_vec(), "users"),
        ("Grid/Get", v1::GetRequest { map: map(), key: None }.encode_to_vec(), "reader both"),
        ("Grid/Put", v1::PutRequest { map: map(), ..Default::default() }.encode_to_vec(), "writer both"),
        (
            "Grid/Remove",
            v1::RemoveRequest { map: map(), ..Default::default() }.encode_to_vec(),
            "writer both",
        ),
        ("Grid/Execute", v1::ExecuteRequest { map: map(), ..Default::default() }.encode_to_vec(), "both"),
        ("Grid/Invoke", v1::InvokeRequest { map: map(), ..Default::default() }.encode_to_vec(), "both"),
        (
            "Grid/PutAll",
            v1::PutAllRequest { map: map(), ..Default::default() }.encode_to_vec(),
            "writer both",
        ),
        (
            "Grid/PutAll",
            v1::PutAllRequest { map: map(), mode: v1::PutMode::IfAbsent.into(), ..Default::default() }
                .encode_to_vec(),
            "both",
        ),
        ("Grid/GetAll", v1::GetAllRequest { map: map(), keys: Vec::new() }.encode_to_vec(), "reader both"),
        (
            "Grid/RemoveAll",
            v1::RemoveAllRequest { map: map(), keys: Vec::new() }.encode_to_vec(),
            "writer both",
        ),
        (
            "Grid/ExecuteAll",
            v1::ExecuteAllRequest { map: map(), ..Default::default() }.encode_to_vec(),
            "both",
        ),
        ("Grid/InvokeAll", v1::InvokeAllRequest { map: map(), ..Default::default() }.encode_to_vec(), "both"),
        (
            "Grid/GetFeatures",
            v1::GetFeaturesRequest { map: map(), ..Default::default() }.encode_to_vec(),
            "reader both",
        ),
        ("Grid/Query", v1::QueryRequest { map: map(), ..Default::default() }.encode_to_vec(), "reader both"),
        ("Grid/Sql", sql("SELECT", false), "reader both"),
        ("Grid/Sql", sql("SELECT", true), "reader both"),
        ("Grid/Sql", sql("EXPLAIN SELECT", false), "reader both"),
        ("Grid/Forget", v1::ForgetRequest { map: map(), ..Default::default() }.encode_to_vec(), "both"),
        ("Grid/Size", v1::SizeRequest { map: map(), without_score: None }.encode_to_vec(), "reader both"),
        (
            "Grid/Subscribe",
            v1::SubscribeRequest { map: map(), ..Default::default() }.encode_to_vec(),
            "reader both",
        ),
        (
            "Grid/ExplainRow",
            v1::ExplainRowRequest { map: map(), ..Default::default() }.encode_to_vec(),
            "reader both",
        ),
        (
            "Grid/Explain",
            v1::ExplainRequest { model: model(), ..Default::default() }.encode_to_vec(),
            "predictor deployer",
        ),
        (
            "Grid/Predict",
            v1::PredictRequest { model: format!("{MODEL}@1"), ..Default::default() }.encode_to_vec(),
            "predictor deployer",
        ),
        ("Admin/Apply", apply("[map.screening]\nkind = 'plain'"), "definer"),
        ("Admin/Apply", apply("[model.breast-cancer]\naliases = { nobody = 9 }"), "deployer"),
        ("Admin/Apply", apply(&text("cluster/screening.binding.toml")), "binder"),
        ("Admin/Apply", apply("[user.nobody]\ngrants = []"), "operator"),
        ("Admin/Get", resource("map", MAP), "reader writer both definer"),
        ("Admin/Get", resource("model", MODEL), "predictor deployer monitor operator"),
        ("Admin/Get", resource("binding", BINDING), "reader writer both definer"),
        ("Admin/Get", resource("user", "reader"), "operator"),
        ("Admin/List", v1::ListResourcesRequest { kind: None }.encode_to_vec(), "users"),
        ("Admin/List", v1::ListResourcesRequest { kind: Some("user".into()) }.encode_to_vec(), "operator"),
        ("Admin/Delete", resource("map", MAP), "definer"),
        ("Admin/Delete", resource("model", MODEL), "deployer"),
        ("Admin/Delete", resource("user", "nobody"), "operator"),
        ("Admin/DropMap", v1::DropMapRequest { name: map() }.encode_to_vec(), "definer"),
        (
            "Admin/DescribeMap",
            v1::DescribeMapRequest { name: map() }.encode_to_vec(),
            "reader writer both definer",
        ),
        ("Admin/Deploy", v1::DeployRequest { part: Some(Part::Head(head)) }.encode_to_vec(), "deployer"),
        (
            "Admin/RemoveModel",
            v1::RemoveModelRequest { name: model(), version: 9 }.encode_to_vec(),
            "deployer",
        ),
        (
            "Admin/StartJob",
            v1::StartJobRequest { map: map(), binding: name(), ..Default::default() }.encode_to_vec(),
            "definer",
        ),
        (
            "Admin/DeployProcessor",
            v1::DeployProcessorRequest { name: model(), ..Default::default() }.encode_to_vec(),
            "deployer",
        ),
        (
            "Admin/RemoveProcessor",
            v1::RemoveProcessorRequest { name: model(), version: 9 }.encode_to_vec(),
            "deployer",
        ),
        ("Admin/Delete", resource("processor", MODEL), "deployer"),
        ("Admin/ControlConnector", v1::ControlConnectorRequest::default().encode_to_vec(), "users"),
        (
            "Admin/Compare",
            v1::CompareRequest { binding: BINDING.into(), since: None }.encode_to_vec(),
            "reader both",
        ),
        ("Admin/Backtest", backtest(None), "reader both"),
        ("Admin/Backtest", backtest(Some("unbound@1".into())), ""),
        ("Admin/ControlRollout", promote.encode_to_vec(), "definer"),
        (
            "Admin/BindingHistory",
            v1::BindingHistoryRequest { binding: BINDING.into() }.encode_to_vec(),
            "reader both definer",
        ),
        ("Admin/Drift", drift.encode_to_vec(), "reader both"),
        // It takes both `admin` and `read`, which no role has.
        ("Admin/SetDriftReference", drift.encode_to_vec(), ""),
        ("Admin/ListJobs", v1::ListJobsRequest {}.encode_to_vec(), "users"),
        ("Admin/DescribeJob", v1::DescribeJobRequest { job: 1 }.encode_to_vec(), "definer"),
        ("Admin/PauseJob", v1::PauseJobRequest { job: 1 }.encode_to_vec(), "definer"),
        ("Admin/ResumeJob", v1::ResumeJobRequest { job: 1 }.encode_to_vec(), "definer"),
        ("Admin/CancelJob", v1::CancelJobRequest { job: 1 }.encode_to_vec(), "definer"),
        ("Admin/Status", v1::StatusRequest::default().encode_to_vec(), "monitor operator"),
        ("Admin/ResetLost", v1::ResetLostRequest::default().encode_to_vec(), "operator"),
        ("Admin/Resolve", v1::ResolveRequest::default().encode_to_vec(), "operator"),
        ("Admin/ResetTime", v1::ResetTimeRequest {}.encode_to_vec(), "operator"),
        ("Admin/Backup", v1::BackupRequest::default().encode_to_vec(), "operator"),
        ("Admin/Restore", v1::BackupPiece::default().encode_to_vec(), "operator"),
        ("Admin/AbortRestore", v1::AbortRestoreRequest {}.encode_to_vec(), "operator"),
        ("Admin/DrainNode", v1::DrainNodeRequest { node: name() }.encode_to_vec(), "operator"),
        (
            "Admin/ForgetNode",
            v1::ForgetNodeRequest { node: name(), force: false }.encode_to_vec(),
            "operator",
        ),
        (
            "Admin/RotateToken",
            v1::RotateTokenRequest { name: name(), overlap_ms: 0 }.encode_to_vec(),
            "operator",
        ),
        ("Admin/ListAuthorities", v1::ListAuthoritiesRequest {}.encode_to_vec(), "users"),
        ("Admin/SwitchAuthority", v1::SwitchAuthorityRequest {}.encode_to_vec(), "operator"),
        ("Admin/RenewAuthority", v1::RenewAuthorityRequest {}.encode_to_vec(), "operator"),
        ("Admin/Delete", resource("binding", BINDING), "definer"),
    ]
}

/// The same for the Open Inference Protocol.
fn inference_table() -> Vec<(&'static str, Vec<u8>, &'static str)> {
    // The model is the first field of a request, or in the repository the second.
    let named = || v2::ModelReadyRequest { name: MODEL.into(), ..Default::default() }.encode_to_vec();
    let in_repository = || v2::RepositoryModelUnloadRequest { model_name: MODEL.into() }.encode_to_vec();
    let (see, run) = ("predictor deployer monitor operator", "predictor deployer");
    vec![
        ("GRPCInferenceService/ServerLive", Vec::new(), "users"),
        ("GRPCInferenceService/ServerReady", Vec::new(), "users"),
        ("GRPCInferenceService/ServerMetadata", Vec::new(), "users"),
        ("GRPCInferenceService/RepositoryIndex", Vec::new(), "users"),
        ("GRPCInferenceService/ModelReady", named(), see),
        ("GRPCInferenceService/ModelMetadata", named(), see),
        ("GRPCInferenceService/ModelConfig", named(), see),
        ("GRPCInferenceService/ModelStatistics", named(), see),
        ("GRPCInferenceService/ModelInfer", named(), run),
        ("GRPCInferenceService/RepositoryModelLoad", in_repository(), run),
        ("GRPCInferenceService/RepositoryModelUnload", in_repository(), run),
    ]
}

/// The calls that the services have.
fn declared() -> BTreeSet<String> {
    let protos = [
        ("Grid", text("proto/embergrid/v1/grid.proto")),
        ("Admin", text("proto/embergrid/v1/admin.proto")),
        ("GRPCInferenceService", text("proto/inference/inference.proto")),
    ];
    let calls = protos.iter().flat_map(|(service, proto)| {
        let calls = proto.lines().filter_map(|line| line.trim().strip_prefix("rpc ")?.split('(').next());
        calls.map(move |call| format!("{service}/{call}"))
    });
    calls.collect()
}

/// The routes of HTTP as the reference lists them, and the grant that each takes.
fn routes() -> Vec<(String, String)> {
    let page = text("src/docs/reference/http.md");
    let rows = page.lines().filter_map(|line| {
        let cells: Vec<&str> = line.split('|').map(|cell| cell.trim().trim_matches('`')).collect();
        let [_, method, path, grant, ..] = cells[..] else { return None };
        let path = path
            .replace("{map}", MAP)
            .replace("{model}", MODEL)
            .replace("{processor}", MODEL)
            .replace("{job}", "1")
            .replace(['{', '}'], "");
        path.starts_with('/').then(|| (format!("{method} {path}"), grant.to_owned()))
    });
    rows.collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_call_and_route_is_open_to_those_who_have_the_grant() {
    let guarded = Guarded::start().await;
    let address = guarded.node.address.as_str();
    let client = guarded.client(&admin()).await;
    screening(&client).await;
    client.start_job(MAP, BINDING, None).await.unwrap();
    let mut roles = BTreeMap::from([("administrator", Some(admin())), ("nobody", None)]);
    for (role, grants) in [
        ("stranger", &["read:other", "write:other", "admin:other", "deploy:other"][..]),
        ("reader", &["read:screening"]),
        ("writer", &["write:screen*"]),
        ("both", &["read:*", "write:*"]),
        ("definer", &["admin:screening"]),
        ("binder", &["admin:screening", "predict:breast-cancer"]),
        ("predictor", &["predict:breast-cancer"]),
        ("deployer", &["deploy:breast-*"]),
        ("monitor", &["monitor"]),
        ("operator", &["operate"]),
    ] {
        roles.insert(role, Some(client.add_user(role, grants.iter().copied()).await.unwrap()));
    }

    let table = [inference_table(), table()].concat();
    assert_eq!(table.iter().map(|(call, ..)| (*call).to_owned()).collect::<BTreeSet<_>>(), declared());
    for (call, message, expected) in table {
        let may = |role| match role {
            "administrator" => true,
            "nobody" => false,
            "binder" => {
                ["users", "binder", "definer", "predictor"].iter().any(|role| expected.contains(role))
            }
            role => expected == "users" || expected.split(' ').any(|expected| expected == role),
        };
        // Those who may not come first: once a binding is deleted, nobody can say whose it was.
        let (let_in, refused): (Vec<_>, Vec<_>) = roles.iter().partition(|(role, _)| may(role));
        for (role, token) in refused.into_iter().chain(let_in) {
            assert_eq!(
                soon(calls(address, call, token.as_ref(), &message)).await,
                may(role),
                "{call} by {role}"
            );
        }
    }

    let routes = routes();
    assert!(routes.len() >= 7, "{routes:?}");
    for (route, grant) in routes {
        for (role, token) in &roles {
            let holds = |grant| {
                matches!(
                    (grant, *role),
                    ("", _)
                        | (_, "administrator")
                        | ("read", "reader")
                        | ("write", "writer")
                        | ("read" | "write" | "read and write", "both")
                        | ("admin", "definer" | "binder")
                        | ("predict", "predictor" | "binder")
                        | ("deploy", "deployer")
                        | ("monitor", "monitor" | "operator")
                        | ("operate", "operator")
                )
            };
            // The service checks the grants of kinds and for bindings, as the gRPC calls above show.
            let is_open = matches!(grant.as_str(), "any" | "by kind") || route.contains(" /v1/bindings/");
            let may = (is_open && token.is_some())
                || grant.split(" or ").flat_map(|grants| grants.split(", ")).any(holds);
            let body =
                if route == "POST /v1/sql" { r#"{"statement": "SELECT * FROM screening"}"# } else { "" };
            let (status, _) = soon(head(address, (&route, ""), token.as_ref(), body.as_bytes())).await;
            let refused = if token.is_some() { 403 } else { 401 };
            assert_eq!(status != refused, may, "{route} by {role}: {status}");
        }
    }
    guarded.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_leave_out_what_a_user_may_not_see() {
    let guarded = Guarded::start().await;
    let client = guarded.client(&admin()).await;
    screening(&client).await;
    client.create_map("notes", None).await.unwrap();
    let counts = async |grant: &str| {
        let token = client.add_user(&grant.replace([':', '*'], "-"), [grant]).await.unwrap();
        let user = guarded.client(&token).await;
        let (maps, models) = (user.maps().await.unwrap().len(), user.models().await.unwrap().len());
        let bindings = user.bindings().await.unwrap().len();
        let header = format!("authorization: Bearer {}\r\n", token.reveal());
        for (method, path, list, count) in [
            ("GET", "/v1/maps", "/maps", maps),
            ("GET", "/v1/models", "/models", models),
            ("GET", "/v1/bindings", "/bindings", bindings),
            ("GET", "/v2/models/stats", "/model_stats", models),
            ("POST", "/v2/repository/index", "", models),
        ] {
            let answer: Value =
                http::request_with(&guarded.node.address, method, path, &header, "").await.1.parse().unwrap();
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
    let token = client.add_user("notes", ["admin:notes", "predict:*"]).await.unwrap();
    let refused = guarded.client(&token).await.apply_binding(&other).await.unwrap_err();
    assert_eq!(refused.class, Class::Denied, "{refused}");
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
            errors.push(http::request_with(&guarded.node.address, "GET", path, &header, "").await.1);
        }
        for error in errors {
            assert_eq!(error.contains("did you mean"), is_told, "{error}");
        }
    }

    let owner = guarded.client(&client.add_user("owner", ["deploy:*"]).await.unwrap()).await;
    let manifest = model()
        .manifest
        .map(|text| text.replace("version = 1", "version = 2").replace("mean_radius", "mean_radus"));
    for error in [
        owner.job(job).await.unwrap_err(),
        owner.delete_binding(BINDING).await.unwrap_err(),
        owner.resource("binding", BINDING).await.unwrap_err(),
        owner.remove_model(MODEL, None).await.unwrap_err(),
        owner.deploy(embergrid_client::Deployment { manifest, ..model() }).await.unwrap_err(),
    ] {
        assert!([MAP, "mean_radius"].iter().all(|name| !error.to_string().contains(name)), "{error}");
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
    assert_eq!(over(&client, job).await.done, 1);
    for seen in [definer.job(job).await.unwrap(), definer.jobs().await.unwrap().remove(0)] {
        assert_eq!((seen.counts_withheld, seen.total, seen.done), (true, 0, 0));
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
            let path = format!("/v1/maps/payments/rows/{id}");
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
    assert!(map.remove(1).await.unwrap().is_none());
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
    let (status, answer) = http::request_with(address, "POST", path, &headers, &row.to_string()).await;
    assert_eq!(status, 200, "{answer}");
    serde_json::from_str(&answer).unwrap()
}
