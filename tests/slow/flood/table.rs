//! The input for each HTTP route, by its `operationId`, and for each gRPC method.
//!
//! A call whose answer or whose work can be far larger than its request belongs into [`amplifying`].

use embergrid_api::admin::{AdminCall, Apply, CALLS, DeployProcessor};
use embergrid_base::row::Parameters;
use embergrid_client::wire::{
    ClientFrame, encode_parameters,
    inference::{ModelInferRequest, model_infer_request::InferInputTensor},
    v1::{self, deploy_request::Part},
};
use embergrid_types::Key;
use prost::Message;
use serde_json::{Value, json};

use crate::small_node::{Payload, ROWS, module};

/// A map whose only feature takes 16 KB for each pair of a retrieval.
pub(super) const VISITS: &str = "
    [map.visits]
    key = { name = 'id', type = 'i64' }
    columns = [{ name = 'user', type = 'i64' }, { name = 'time', type = 'timestamp' }, { name = 'x', type = 'f32' }]
    [map.visits.rolling]
    entity = 'user'
    time = 'time'
    keep = 4000
    features = [{ name = 'xs', agg = 'sequence', of = 'x', n = 4000, pad = 0, over = '1h' }]
";

/// The calls that get a long body of padding. They ignore it, or reject it after they have read it.
const PADDED: &str = "
    get_live get_ready get_safe_to_stop get_started get_metrics get_openapi get_authentication post_login get_bindings
    get_maps delete_map get_map put_map delete_binding put_binding get_count delete_features get_features
    post_forget delete_row get_explanation get_models delete_model get_model put_alias post_explain
    post_version get_resources put_resource get_server get_server_live get_server_ready get_all_statistics
    get_model_metadata get_model_config get_model_ready get_model_statistics get_version_metadata
    get_version_config get_version_ready get_version_statistics post_index post_load post_unload Grid/Remove
    Grid/GetFeatures Grid/Size Grid/Forget Grid/Predict Grid/Explain Grid/ExplainRow Grid/WatchTopology
    get_model_file Admin/Fetch
    Admin/DescribeMap Admin/Restore GRPCInferenceService/ServerLive GRPCInferenceService/ServerReady
    GRPCInferenceService/ServerMetadata GRPCInferenceService/ModelReady GRPCInferenceService/ModelMetadata
    GRPCInferenceService/ModelConfig GRPCInferenceService/ModelStatistics GRPCInferenceService/RepositoryIndex
    GRPCInferenceService/RepositoryModelLoad GRPCInferenceService/RepositoryModelUnload
";

/// One flood of calls.
pub(super) struct Row {
    pub(super) name: &'static str,
    pub(super) payload: Payload,
    pub(super) calls: usize,
    /// Whether the node must not reject it as malformed, which would make the flood harmless.
    pub(super) is_valid: bool,
}

/// All rows. `notes` is the id of that map. The writes that shorten its rows come after the reads.
pub(super) fn rows(notes: u32) -> Vec<Row> {
    let padded = PADDED.split_whitespace().map(|name| match name.contains('/') {
        // A string is encoded as the first field of a message.
        true => (name, message(padding())),
        false => (name, text(json!({ "padding": padding() }))),
    });
    // The answers to an amplifying row are twice as much as the node has free, or more.
    let groups = [
        (amplifying(notes), 300, true),
        (proportional(), 16, true),
        (models_and_definitions(), 8, true),
        (padded.collect(), 8, false),
        (administrative(), 8, false),
    ];
    groups
        .into_iter()
        .flat_map(|(group, calls, is_valid)| {
            group.into_iter().map(move |(name, payload)| Row { name, payload, calls, is_valid })
        })
        .collect()
}

/// Short requests with long answers.
fn amplifying(notes: u32) -> Vec<(&'static str, Payload)> {
    let all = Vec::from_iter(0..ROWS);
    let update = || "SET n = n + 1".to_owned();
    let keys = || Vec::from_iter((0..ROWS).map(key));
    let statement = || "SELECT text AS a, text AS b FROM notes".to_owned();
    let hello = ClientFrame { hello: Some(v1::Hello::default()), ..Default::default() };
    let mut reads = ClientFrame::default();
    for row in 0..ROWS {
        let key = Key::from(row).packed().to_vec().into();
        let verb = Some(v1::op::Verb::Get(Default::default()));
        reads.ops.push(&v1::Op { tag: row as u32, map: notes, key, verb, ..Default::default() });
    }
    let mut statements = ClientFrame::default();
    for tag in 0..16 {
        let statement = "SELECT substr(text, 1, 200000) AS a FROM notes WHERE id = 1".to_owned();
        statements.statements.push(&v1::StatementOp {
            tag,
            request: Some(v1::SqlRequest { statement, ..Default::default() }),
        });
    }
    let session = |frame: ClientFrame| {
        Payload::Unfinished(vec![hello.encode_to_vec().into(), frame.encode_to_vec().into()])
    };
    let time_ms = 1_700_000_000_000_i64;
    let pairs = v1::RetrieveFeaturesRequest {
        map: "visits".to_owned(),
        entities: vec!["1".to_owned(); 100],
        times_ms: vec![time_ms; 100],
        ..Default::default()
    };
    let empty = || Payload::Text(String::new());
    vec![
        // A sort takes its memory before it answers.
        (
            "Grid/Sql",
            message(v1::SqlRequest { statement: statement() + " ORDER BY id", ..Default::default() }),
        ),
        ("get_sample", empty()),
        ("get_row", empty()),
        ("get_rows", empty()),
        ("get_events", empty()),
        ("post_sql", text(json!({ "statement": statement() }))),
        ("post_features", text(json!(vec![(1, time_ms); 100]))),
        ("Grid/RetrieveFeatures", message(pairs)),
        ("post_batch_get", text(json!(all))),
        ("put_ttl", text(json!({ "ttl_ms": 3_600_000 }))),
        ("post_execute", text(json!({ "update": update() }))),
        ("post_batch_execute", text(json!({ "update": update(), "keys": all }))),
        ("Grid/Session", session(reads)),
        ("Grid/Session", session(statements)),
        ("Grid/Get", message(v1::GetRequest { map: map(), key: Some(key(1)) })),
        ("Grid/GetAll", message(v1::GetAllRequest { map: map(), keys: keys() })),
        (
            "Grid/Execute",
            message(v1::ExecuteRequest {
                map: map(),
                key: Some(key(1)),
                update: update(),
                ..Default::default()
            }),
        ),
        (
            "Grid/ExecuteAll",
            message(v1::ExecuteAllRequest {
                map: map(),
                keys: keys(),
                update: update(),
                ..Default::default()
            }),
        ),
        ("Grid/Query", message(v1::QueryRequest { map: map(), ..Default::default() })),
        ("Grid/Sql", message(v1::SqlRequest { statement: statement(), ..Default::default() })),
        (
            "Grid/Subscribe",
            message(v1::SubscribeRequest { map: map(), snapshot: true, ..Default::default() }),
        ),
        ("Admin/Backup", message(v1::BackupRequest::default())),
    ]
}

/// Long requests that are executed, and whose answers are about as long at most.
fn proportional() -> Vec<(&'static str, Payload)> {
    let row = json!({ "n": 0, "text": padding() });
    let keyed = json!([{ "id": 1, "n": 0, "text": padding() }]);
    let processor = || "idle".to_owned();
    let argument = || json!("x".repeat(60_000));
    let tensor = json!({ "inputs": [{ "name": "X", "datatype": "FP32", "shape": [30, 64], "data": vec![0; 30 * 64] }], "id": padding() });
    let value = || Some(v1::Row { form: Some(v1::row::Form::Packed(padding().into())) });
    let rows = vec![v1::PutAllRow { key: Some(key(2)), row: value() }];
    // Each element of a list takes many times its bytes. The SQL does not use the list, since a bound text is
    // short.
    let update = || "SET n = n + 1".to_owned();
    let list = vec![0; 30_000];
    let parameters = || encode_parameters(&Parameters::from_iter([("unused", list.clone())])).unwrap();
    vec![
        ("post_execute", text(json!({ "update": update(), "parameters": { "unused": list } }))),
        (
            "Grid/Execute",
            message(v1::ExecuteRequest {
                map: map(),
                key: Some(key(1)),
                update: update(),
                parameters: parameters(),
                deadline_ms: 0,
            }),
        ),
        (
            "Grid/Query",
            message(v1::QueryRequest {
                map: map(),
                r#where: "false".into(),
                parameters: parameters(),
                ..Default::default()
            }),
        ),
        ("put_row", text(row.clone())),
        ("post_row", text(row.clone())),
        ("post_dry_run", text(row)),
        ("post_rows", text(keyed.clone())),
        ("post_batch_update", text(keyed)),
        ("post_batch_delete", text((ROWS..100).collect())),
        ("post_invoke", text(json!({ "processor": processor(), "argument": argument() }))),
        (
            "post_batch_invoke",
            text(json!({ "processor": processor(), "argument": argument(), "keys": [1, 2] })),
        ),
        ("post_model_infer", text(tensor.clone())),
        ("post_version_infer", text(tensor)),
        (
            "Grid/Put",
            message(v1::PutRequest {
                map: "orders".into(),
                key: Some(key(2)),
                row: value(),
                ..Default::default()
            }),
        ),
        ("Grid/PutAll", message(v1::PutAllRequest { map: "orders".into(), rows, ..Default::default() })),
        (
            "Grid/RemoveAll",
            message(v1::RemoveAllRequest { map: map(), keys: (ROWS..100).map(key).collect() }),
        ),
        (
            "Grid/Invoke",
            message(v1::InvokeRequest {
                map: map(),
                key: Some(key(1)),
                processor: processor(),
                argument: argument().to_string(),
                deadline_ms: 0,
            }),
        ),
        (
            "Grid/InvokeAll",
            message(v1::InvokeAllRequest {
                map: map(),
                keys: vec![key(1), key(2)],
                processor: processor(),
                argument: argument().to_string(),
            }),
        ),
    ]
}

/// Long requests that are parsed or compiled into something larger.
fn models_and_definitions() -> Vec<(&'static str, Payload)> {
    let definitions = String::from_iter((0..30).map(|number| format!("map.m{number}.kind = 'plain'\n")))
        + "# "
        + &padding();

    let pixels = Value::from_iter((0..64).map(|at| (format!("pixel_{at}"), 0)));
    let tensor = InferInputTensor {
        name: "X".into(),
        datatype: "FP32".into(),
        shape: vec![100, 64],
        ..Default::default()
    };
    let upload = [
        Part::Head(v1::DeployHead {
            name: "digits".into(),
            model_file: "model.onnx".into(),
            ..Default::default()
        }),
        Part::File(v1::FilePiece {
            path: "model.onnx".into(),
            data: std::fs::read("models/digits/1/model.onnx").unwrap().into(),
        }),
    ];
    let statement = "SELECT n FROM notes WHERE n IN (:ids)";
    let ids = Vec::from_iter(0..20_000);
    let parameters = encode_parameters(&[("ids", ids.clone())].into_iter().collect()).unwrap();
    vec![
        ("post_sql", text(json!({ "statement": statement, "parameters": { "ids": ids } }))),
        (
            "Grid/Sql",
            message(v1::SqlRequest { statement: statement.into(), parameters, ..Default::default() }),
        ),
        ("post_predict", text(json!(vec![pixels; 100]))),
        (
            "GRPCInferenceService/ModelInfer",
            message(ModelInferRequest {
                model_name: "digits".into(),
                inputs: vec![tensor],
                raw_input_contents: vec![vec![0; 100 * 64 * 4].into()],
                ..Default::default()
            }),
        ),
        call(Apply { dry_run: true, ..Apply::document("flood", &definitions) }),
        ("Apply", Payload::Text(definitions)),
        (
            "Admin/Deploy",
            Payload::Messages(
                upload.map(|part| v1::DeployRequest { part: Some(part) }.encode_to_vec().into()).into(),
            ),
        ),
        call(DeployProcessor {
            processor: "long".into(),
            module: module(&"call 1 ".repeat(10_000)).into(),
            alias: None,
        }),
    ]
}

/// Each administrative call, over HTTP with a long body, and over gRPC with a long subject.
fn administrative() -> Vec<(&'static str, Payload)> {
    let rows = CALLS.iter().flat_map(|info| {
        [
            (info.name, text(json!({ "padding": padding() }))),
            call_json(info.name, json!({ info.subject: padding() })),
        ]
    });
    // JSON, and the errors of serde, take six bytes for each of these characters.
    let escaped = [
        ("Apply", Payload::Text("\x01".repeat(4_000_000))),
        call_json("Status", json!({ "partitions": "\x7f".repeat(4_000_000) })),
    ];
    rows.chain(escaped).collect()
}

fn call<C: AdminCall>(request: C) -> (&'static str, Payload) {
    call_json(C::INFO.name, json!(request))
}

fn call_json(name: &str, request: Value) -> (&'static str, Payload) {
    ("Admin/Call", message(v1::CallRequest { name: name.to_owned(), json: request.to_string() }))
}

fn padding() -> String {
    "x".repeat(100_000)
}

fn text(json: Value) -> Payload {
    Payload::Text(json.to_string())
}

fn message(message: impl Message) -> Payload {
    Payload::Messages(vec![message.encode_to_vec().into()])
}

fn map() -> String {
    "notes".to_owned()
}

fn key(number: i64) -> v1::Key {
    v1::Key { payload: Some(v1::key::Payload::I64(number)), affinity: None }
}
