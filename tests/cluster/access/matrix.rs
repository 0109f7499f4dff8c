//! The access matrix: every gRPC call and HTTP route, by every kind of user. `calls.rs` has the
//! administrative calls.

use std::collections::{BTreeMap, BTreeSet};

use embergrid_client::{
    AccessToken,
    admin::CALLS,
    wire::{
        ClientFrame, inference as v2,
        v1::{self, deploy_request::Part},
    },
};
use prost::Message;

use super::{BINDING, Guarded, MAP, MODEL, admin, head};
use crate::{
    nodes::soon,
    scoring::{screening, text},
};

/// Whether a gRPC call is authorized. It may still fail for another reason.
pub(super) async fn calls(address: &str, call: &str, token: Option<&AccessToken>, message: &[u8]) -> bool {
    const UNAUTHENTICATED: u8 = 16;
    const DENIED: u8 = 7;
    let body = [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat();
    let package = if call.starts_with("GRPCInferenceService") { "inference" } else { "embergrid.v1" };
    let request = format!("POST /{package}.{call}");
    let headers = "content-type: application/grpc\r\nte: trailers\r\n";
    let (status, grpc) = head(address, (&request, headers), token, &body).await;
    assert_eq!(status, 200, "{call}");
    let rejected = if token.is_some() { DENIED } else { UNAUTHENTICATED };
    grpc != Some(rejected)
}

/// Every gRPC call, with a message that is about [`MAP`] and [`MODEL`] and changes as little as can be; and
/// the roles that may make it beside the administrator. `users` stands for all that have a token.
fn table() -> Vec<(&'static str, Vec<u8>, &'static str)> {
    let map = || MAP.to_owned();
    let model = || MODEL.to_owned();
    let hello = ClientFrame { hello: Some(v1::Hello::default()), goodbye: true, ..Default::default() };

    let head = v1::DeployHead { name: model(), ..Default::default() };
    let sql = |verb, only_columns| {
        v1::SqlRequest {
            statement: format!("{verb} count(*) FROM {MAP}"),
            only_columns,
            ..Default::default()
        }
        .encode_to_vec()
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
        (
            "Grid/RetrieveFeatures",
            v1::RetrieveFeaturesRequest { map: map(), ..Default::default() }.encode_to_vec(),
            "reader both",
        ),
        ("Grid/Query", v1::QueryRequest { map: map(), ..Default::default() }.encode_to_vec(), "reader both"),
        ("Grid/Sql", sql("SELECT", false), "reader both"),
        ("Grid/Sql", sql("SELECT", true), "reader both"),
        ("Grid/Sql", sql("EXPLAIN SELECT", false), "reader both"),
        ("Grid/Forget", v1::ForgetRequest { map: map(), ..Default::default() }.encode_to_vec(), "both"),
        ("Grid/Size", v1::SizeRequest { map: map(), ..Default::default() }.encode_to_vec(), "reader both"),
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
        (
            "Admin/DescribeMap",
            v1::DescribeMapRequest { name: map() }.encode_to_vec(),
            "reader writer both definer labeller ruler",
        ),
        ("Admin/Deploy", v1::DeployRequest { part: Some(Part::Head(head)) }.encode_to_vec(), "deployer"),
        (
            "Admin/Call",
            v1::CallRequest { name: "Whoami".into(), json: String::new() }.encode_to_vec(),
            "users",
        ),
        ("Admin/Fetch", fetch(v1::fetch_request::Version::Model(format!("{MODEL}@1"))), "deployer"),
        ("Admin/Fetch", fetch(v1::fetch_request::Version::Processor(model())), "coder"),
        ("Admin/Backup", v1::BackupRequest::default().encode_to_vec(), "operator"),
        ("Admin/Restore", v1::RestoreRequest::default().encode_to_vec(), "operator"),
    ]
}

fn fetch(version: v1::fetch_request::Version) -> Vec<u8> {
    v1::FetchRequest { version: Some(version) }.encode_to_vec()
}

/// Like [`table`], for the Open Inference Protocol.
fn inference_table() -> Vec<(&'static str, Vec<u8>, &'static str)> {
    // The model is the first field of a request, or in the repository the second.
    let named = || v2::ModelReadyRequest { name: MODEL.into(), ..Default::default() }.encode_to_vec();
    let in_repository = || v2::RepositoryModelUnloadRequest { model_name: MODEL.into() }.encode_to_vec();
    let see = "predictor deployer monitor operator";
    let run = "predictor deployer";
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
        if CALLS.iter().any(|call| (call.method, call.path) == (method, path)) {
            return None;
        }
        let path = path.replace("{map}", MAP).replace("{model}", MODEL).replace(['{', '}'], "");
        path.starts_with('/').then(|| (format!("{method} {path}"), grant.to_owned()))
    });
    rows.collect()
}

/// Creates the map, the model, the binding and a job, and returns the token of each role. A role's user has
/// its name.
pub(super) async fn roles(guarded: &Guarded) -> BTreeMap<&'static str, Option<AccessToken>> {
    let client = guarded.client(&admin()).await;
    screening(&client).await;
    client.start_job(MAP, BINDING, None).await.unwrap();
    let mut roles = BTreeMap::from([("admin", Some(admin())), ("nobody", None)]);
    for (role, grants) in [
        ("stranger", &["read:other", "write:other", "admin:other", "deploy:other"][..]),
        ("reader", &["read:screening"]),
        ("writer", &["write:screen*"]),
        ("both", &["read:*", "write:*"]),
        ("definer", &["admin:screening"]),
        ("binder", &["admin:screening", "read:screening", "predict:breast-cancer"]),
        ("labeller", &["label:screening"]),
        ("ruler", &["rules:screening"]),
        ("predictor", &["predict:breast-cancer"]),
        ("deployer", &["deploy:breast-*"]),
        ("coder", &["code:breast-*"]),
        ("monitor", &["monitor"]),
        ("operator", &["operate"]),
    ] {
        roles.insert(role, Some(client.add_user(role, grants.iter().copied()).await.unwrap()));
    }
    roles
}

/// Whether a role has the grants of one of the `expected` roles.
pub(super) fn may(role: &str, expected: &str) -> bool {
    match role {
        "admin" => true,
        "nobody" => false,
        "binder" => {
            ["users", "binder", "definer", "reader", "predictor"].iter().any(|role| expected.contains(role))
        }
        role => expected == "users" || expected.split(' ').any(|expected| expected == role),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_call_and_route_is_open_to_those_who_have_the_grant() {
    let guarded = Guarded::start().await;
    let address = guarded.node.address.as_str();
    let roles = roles(&guarded).await;
    let table = [inference_table(), table()].concat();
    assert_eq!(table.iter().map(|(call, ..)| (*call).to_owned()).collect::<BTreeSet<_>>(), declared());
    for (call, message, expected) in table {
        for (role, token) in &roles {
            assert_eq!(
                soon(calls(address, call, token.as_ref(), &message)).await,
                may(role, expected),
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
                        | (_, "admin")
                        | ("read", "reader" | "binder")
                        | ("write", "writer")
                        | ("read" | "write" | "read and write", "both")
                        | ("admin", "definer" | "binder")
                        | ("label", "labeller")
                        | ("rules", "ruler")
                        | ("predict", "predictor" | "binder")
                        | ("deploy", "deployer")
                        | ("monitor", "monitor" | "operator")
                )
            };
            // `calls.rs` tests the grants of kinds.
            let is_open = matches!(grant.as_str(), "any" | "by kind");
            let may = (is_open && token.is_some())
                || grant.split(" or ").flat_map(|grants| grants.split(", ")).any(holds);
            let body =
                if route == "POST /v1/sql" { r#"{"statement": "SELECT * FROM screening"}"# } else { "" };
            let (status, _) = soon(head(address, (&route, ""), token.as_ref(), body.as_bytes())).await;
            let rejected = if token.is_some() { 403 } else { 401 };
            assert_eq!(status != rejected, may, "{route} by {role}: {status}");
        }
    }
    guarded.stop().await;
}
