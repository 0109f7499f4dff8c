//! Who may do what: every call by every kind of user, and what happens to those who are removed.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::PathBuf,
    time::Duration,
};

use embergrid_base::types::Class;
use embergrid_client::{
    AccessToken, Client, Options, Subscribe,
    resource::{ApplyOptions, Json, Source},
    wire::{
        ClientFrame, inference as v2,
        v1::{self, deploy_request::Part},
    },
};
use embergrid_control::FirstAdministrator;
use prost::Message;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::{
    http,
    jobs_failover::over,
    node::{self, PAYMENTS, Running},
    nodes::{self, Cluster, soon},
    scoring::{model, patients, screening, text},
};

const MAP: &str = "screening";
const MODEL: &str = "breast-cancer";
const BINDING: &str = "screening-malignant";

fn admin() -> AccessToken {
    AccessToken::new([7; 32])
}

/// A node with an administrator, and the folder of its audit log.
struct Guarded {
    node: Running,
    folder: tempfile::TempDir,
}

impl Guarded {
    async fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let node = node::start_with_users(admin(), audit_file(&folder)).await;
        Guarded { node, folder }
    }

    async fn client(&self, token: &AccessToken) -> Client {
        connect(&self.node.address, token).await.unwrap()
    }

    /// Sends an HTTP request with a token. Returns the status and the JSON body.
    async fn http(&self, token: &AccessToken, method: &str, path: &str, body: &str) -> (u16, Value) {
        let header = format!("authorization: Bearer {}\r\n", token.reveal());
        let (status, body) = http::request_with(&self.node.address, method, path, &header, body).await;
        (status, body.parse().unwrap())
    }

    /// Stops the node; what it has noted.
    async fn stop(self) -> Vec<Value> {
        self.node.stop().await;
        let lines = fs::read_to_string(audit_file(&self.folder)).unwrap();
        lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}

fn audit_file(folder: &tempfile::TempDir) -> PathBuf {
    folder.path().join("audit.log")
}

async fn connect(address: &str, token: &AccessToken) -> embergrid_client::Result<Client> {
    Client::with_options(Options { token: Some(token.clone()), ..Options::new([address]) }).await
}

/// The status of a request, and of the gRPC call in it if it was refused at once. Streams may go on for ever: nobody reads them.
async fn head(
    address: &str,
    (request, headers): (&str, &str),
    token: Option<&AccessToken>,
    body: &[u8],
) -> (u16, Option<u8>) {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let token =
        token.map(|token| format!("authorization: Bearer {}\r\n", token.reveal())).unwrap_or_default();
    let len = body.len();
    let head =
        format!("{request} HTTP/1.1\r\nhost: {address}\r\n{headers}{token}content-length: {len}\r\n\r\n");
    stream.write_all(&[head.as_bytes(), body].concat()).await.unwrap();
    let mut answer = Vec::new();
    while !answer.windows(4).any(|end| end == b"\r\n\r\n") {
        assert_ne!(stream.read_buf(&mut answer).await.unwrap(), 0, "{request}: no answer");
    }
    let head = String::from_utf8_lossy(&answer).to_lowercase();
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    let grpc =
        head.split_once("grpc-status: ").map(|(_, rest)| rest.lines().next().unwrap().parse().unwrap());
    (status, grpc)
}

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
    let head = v1::DeployHead { name: model(), ..Default::default() };
    let resource =
        |kind: &str, name: &str| v1::ResourceName { kind: kind.into(), name: name.into() }.encode_to_vec();
    let apply = |text: &str| {
        let documents = vec![v1::Document { place: "test".into(), text: text.into() }];
        v1::ApplyRequest { documents, ..Default::default() }.encode_to_vec()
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
        ("Grid/Query", v1::QueryRequest { map: map(), ..Default::default() }.encode_to_vec(), "reader both"),
        ("Grid/Forget", v1::ForgetRequest { map: map(), entities: None }.encode_to_vec(), "both"),
        ("Grid/Size", v1::SizeRequest { map: map(), without_score: None }.encode_to_vec(), "reader both"),
        (
            "Grid/Subscribe",
            v1::SubscribeRequest { map: map(), ..Default::default() }.encode_to_vec(),
            "reader both",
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
            v1::StartJobRequest { map: map(), binding: name(), r#where: None, backfill: false }
                .encode_to_vec(),
            "definer",
        ),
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
            // The service checks the grants of kinds, as the gRPC calls above show.
            let may = (matches!(grant.as_str(), "any" | "by kind") && token.is_some())
                || grant.split(" or ").flat_map(|grants| grants.split(", ")).any(holds);
            let (status, _) = soon(head(address, (&route, ""), token.as_ref(), b"")).await;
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

/// Writes a row over HTTP; the answer.
async fn post(address: &str, path: &str, token: &AccessToken, row: &Value) -> Value {
    let headers = format!("authorization: Bearer {}\r\ncontent-type: application/json\r\n", token.reveal());
    let (status, answer) = http::request_with(address, "POST", path, &headers, &row.to_string()).await;
    assert_eq!(status, 200, "{answer}");
    serde_json::from_str(&answer).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_streams_of_a_removed_user_end() {
    let guarded = Guarded::start().await;
    let client = guarded.client(&admin()).await;
    client.create_map("payments", Some(PAYMENTS)).await.unwrap();
    let user = guarded.client(&client.add_user("u", ["read:*", "write:*"]).await.unwrap()).await;
    let map = user.map("payments").await.unwrap();
    let mut events = map.subscribe(Subscribe::default()).await.unwrap();
    map.set(1, &json!({"amount": 1.0, "country": "DE"})).await.unwrap();
    while soon(events.next()).await.unwrap().key.is_none() {}

    client.remove_user("u").await.unwrap();
    let ended = soon(async {
        loop {
            if let Err(error) = events.next().await {
                return error;
            }
        }
    });
    assert_eq!(ended.await.class, Class::Unauthenticated);
    // Its session has ended, too: an open one would answer.
    let refused = soon(map.get::<Value>(1)).await.unwrap_err();
    assert_eq!(refused.class, Class::Unauthenticated, "{refused}");
    client.status(false).await.unwrap();
    guarded.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_user_ends_what_was_open_to_all() {
    let node = node::start().await;
    let map = node.payments().await;
    let mut events = map.subscribe(Subscribe::default()).await.unwrap();
    let client = node.client().await;
    assert_eq!(client.add_user("reader", ["read:*"]).await.unwrap_err().class, Class::Invalid);
    let token = client.add_user("ops", ["all"]).await.unwrap();
    let ended = soon(async { while events.next().await.is_ok() {} });
    ended.await;
    let refused = Client::connect(&node.address).await.unwrap_err();
    assert_eq!(refused.class, Class::Unauthenticated);
    assert!(refused.hint.unwrap().contains("EMBERGRID_TOKEN"));
    connect(&node.address, &token).await.unwrap().map("payments").await.unwrap();
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_is_replaced_at_once_or_after_a_while() {
    let guarded = Guarded::start().await;
    let client = guarded.client(&admin()).await;
    let first = client.add_user("u", ["monitor"]).await.unwrap();
    let second = client.rotate_token("u", Duration::from_secs(3_600)).await.unwrap();
    for token in [&first, &second] {
        guarded.client(token).await.status(false).await.unwrap();
    }
    let third = client.rotate_token("u", Duration::ZERO).await.unwrap();
    for token in [&first, &second] {
        let refused = connect(&guarded.node.address, token).await.unwrap_err();
        assert_eq!(refused.class, Class::Unauthenticated);
    }
    guarded.client(&third).await.status(false).await.unwrap();
    guarded.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_reveals_a_token_once_and_changes_grants() {
    let guarded = Guarded::start().await;
    let client = guarded.client(&admin()).await;
    let apply = async |client: &Client, grant: &str, dry_run| {
        let text = format!("[map.notes]\nkind = 'plain'\n[user.app]\ngrants = ['{grant}']");
        let options = ApplyOptions { dry_run, ..ApplyOptions::default() };
        client.apply(&[Source { place: "test".into(), text }], &options).await.map(|mut all| all.remove(1))
    };
    assert_eq!(apply(&client, "admin:*", true).await.unwrap().token, None);
    let token = apply(&client, "admin:*", false).await.unwrap().token.unwrap();
    let app = guarded.client(&token).await;
    assert_eq!(apply(&app, "all", false).await.unwrap_err().class, Class::Denied);
    assert_eq!(app.status(false).await.unwrap_err().class, Class::Denied);

    let changed = apply(&client, "monitor", false).await.unwrap();
    assert_eq!((changed.token, changed.diff.len()), (None, 2));
    soon(async {
        while app.status(false).await.is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
    assert_eq!(app.drop_map("notes").await.unwrap_err().class, Class::Denied);

    let listed = Json::of(&client.resources(None).await.unwrap());
    let seen = format!("{listed} {:?}", guarded.stop().await);
    assert!(!seen.contains(&token.reveal()) && !seen.contains(&token.digest().to_string()), "{seen}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_act_whose_client_hangs_up_is_noted() {
    let guarded = Guarded::start().await;
    let client = guarded.client(&admin()).await;
    for number in 0..40 {
        // Before it is sent, while it is decided, and after.
        let (name, patience) = (format!("map-{number}"), Duration::from_micros(number * 100));
        let _ = tokio::time::timeout(patience, client.create_map(&name, None)).await;
    }
    let created: BTreeSet<String> = client.maps().await.unwrap().into_iter().map(|map| map.name).collect();
    assert!(!created.is_empty());
    let lines = guarded.stop().await;
    let noted: BTreeSet<&str> = lines.iter().filter_map(|line| line["on"].as_str()).collect();
    for name in created {
        assert!(noted.contains(&*format!("map {name}")), "{name} is there, and {noted:?} are noted");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_noted_at_its_end_and_a_lost_line_is_counted() {
    let guarded = Guarded::start().await;
    let (client, file) = (guarded.client(&admin()).await, audit_file(&guarded.folder));
    fs::remove_file(&file).unwrap();
    fs::create_dir(&file).unwrap();
    client.create_map("blobs", None).await.unwrap();
    let header = format!("authorization: Bearer {}\r\n", admin().reveal());
    let metrics = http::request_with(&guarded.node.address, "GET", "/metrics", &header, "").await.1;
    assert!(metrics.contains("embergrid_audit_lines_lost_total 1\n"), "{metrics}");
    fs::remove_dir(&file).unwrap();

    client.backup(tempfile::tempdir().unwrap().path(), drop).await.unwrap();
    // More than a connection buffers, for a client that hangs up without reading.
    let map = client.map("blobs").await.unwrap();
    for key in 0..40 {
        map.put_raw(key, vec![0; 500_000].into()).await.unwrap();
    }
    let request = ("POST /embergrid.v1.Admin/Backup", "content-type: application/grpc\r\nte: trailers\r\n");
    head(&guarded.node.address, request, Some(&admin()), &[0; 5]).await;
    soon(async {
        while fs::read_to_string(&file).unwrap().lines().count() < 2 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
    let outcomes: Value = guarded.stop().await.iter().map(|line| line["outcome"].clone()).collect();
    assert_eq!(outcomes, json!(["done", "unavailable"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn acts_and_refusals_are_noted_without_secrets() {
    let guarded = Guarded::start().await;
    let client = guarded.client(&admin()).await;
    client.create_map("payments", Some(PAYMENTS)).await.unwrap();
    for _ in 0..20 {
        assert!(client.drop_map("paymnts").await.is_err());
    }
    let token = client.add_user("checkout", ["write:payments"]).await.unwrap();
    let map = guarded.client(&token).await.map("payments").await.unwrap();
    for _ in 0..20 {
        map.get::<Value>("4111-secret").await.unwrap_err();
    }
    assert!(map.query("country = 'secret'", None).await.is_err());
    assert!(connect(&guarded.node.address, &AccessToken::new([9; 32])).await.is_err());
    drop((map, client));

    let lines = guarded.stop().await;
    let noted = |user: Value, call: &str, on: Value, outcome: &str| {
        let is_it = |line: &&Value| {
            line["user"] == user && line["call"] == call && line["on"] == on && line["outcome"] == outcome
        };
        lines.iter().filter(is_it).map(|line| line["count"].as_u64().unwrap()).sum::<u64>()
    };
    let (admin_, checkout) = (json!("admin"), json!("checkout"));
    assert_eq!(noted(admin_.clone(), "Admin/Apply", json!("map payments"), "done"), 1, "{lines:?}");
    assert_eq!(noted(admin_.clone(), "Admin/Delete", json!("map paymnts"), "not_found"), 20, "{lines:?}");
    assert_eq!(noted(admin_, "Admin/Apply", json!("user checkout: write:payments"), "done"), 1, "{lines:?}");
    assert_eq!(noted(checkout.clone(), "get", json!("payments"), "denied"), 20, "{lines:?}");
    assert_eq!(noted(checkout, "Grid/Query", json!("payments"), "denied"), 1, "{lines:?}");
    assert!(noted(Value::Null, "Grid/WatchTopology", Value::Null, "unauthenticated") >= 1, "{lines:?}");
    assert!(lines.iter().all(|line| line["from"] == "127.0.0.1" && line["at"].is_string()), "{lines:?}");
    let text = format!("{lines:?}");
    for secret in ["secret", &token.reveal(), &admin().reveal(), &AccessToken::new([9; 32]).reveal()] {
        assert!(!text.contains(secret), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn administration_over_http_is_checked_and_audited_like_grpc() {
    let guarded = Guarded::start().await;
    let client = guarded.client(&admin()).await;
    screening(&client).await;
    let old = client.add_user("guest", ["read:other", "admin:other"]).await.unwrap();
    let (status, rotated) =
        guarded.http(&admin(), "POST", "/v1/users/guest/rotate", r#"{"overlap_ms": 0}"#).await;
    assert_eq!((status, &rotated["user"]), (200, &json!("guest")));
    let guest: AccessToken = rotated["token"].as_str().unwrap().parse().unwrap();
    let identity = json!({ "user": "guest", "grants": ["read:other", "admin:other"] });
    assert_eq!(guarded.http(&guest, "GET", "/v1/whoami", "").await, (200, identity));
    assert_eq!(guarded.http(&old, "GET", "/v1/whoami", "").await.0, 401);

    let score = json!({ "binding": BINDING }).to_string();
    assert_eq!(guarded.http(&admin(), "POST", "/v1/maps/screening/jobs/score", &score).await.0, 202);
    assert_eq!(guarded.http(&guest, "GET", "/v1/jobs", "").await, (200, json!({ "jobs": [] })));
    let (_, hidden) = guarded.http(&guest, "GET", "/v1/jobs/1", "").await;
    assert!(hidden["class"] == "denied" && !hidden.to_string().contains(MAP), "{hidden}");
    let refused = [
        ("GET", "/v1/cluster/status", "Admin/Status", None),
        ("POST", "/v1/cluster/nodes/a/drain", "Admin/DrainNode", None),
        ("POST", "/v1/cluster/nodes/a/forget", "Admin/ForgetNode", None),
        ("POST", "/v1/users/admin/rotate", "Admin/RotateToken", None),
        ("POST", "/v1/maps/screening/jobs/backfill", "Admin/StartJob", Some(MAP)),
        ("POST", "/v1/jobs/1/pause", "Admin/PauseJob", Some(MAP)),
        ("POST", "/v1/jobs/1/resume", "Admin/ResumeJob", Some(MAP)),
        ("POST", "/v1/jobs/1/cancel", "Admin/CancelJob", Some(MAP)),
    ];
    for (method, path, ..) in refused {
        assert_eq!(guarded.http(&guest, method, path, "").await.0, 403, "{path}");
    }

    let lines = guarded.stop().await;
    let records: Vec<Value> =
        lines.iter().map(|line| json!([line["user"], line["call"], line["on"], line["outcome"]])).collect();
    let done = [
        json!(["admin", "Admin/RotateToken", "guest", "done"]),
        json!(["admin", "Admin/StartJob", BINDING, "done"]),
    ];
    for expected in refused.map(|(_, _, call, on)| json!(["guest", call, on, "denied"])).iter().chain(&done) {
        assert!(records.contains(expected), "{expected} is not in {records:?}");
    }
    assert!(!format!("{lines:?}").contains(&guest.reveal()));
}
