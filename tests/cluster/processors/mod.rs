//! Entry processors and update jobs, and the fixtures that their tests share.

mod calls;
mod jobs;
mod limits;
mod versions;

use std::time::Duration;

use bytes::Bytes;
use embergrid_client::{Client, Deployment, IntoKey, Invocation, Map, Options, Result, admin::Apply};
use serde_json::{Value, json};

use crate::{nodes::Cluster, scoring::text};

/// A client of all nodes that outwaits a failover and a long queue.
async fn patient_client(cluster: &Cluster) -> Client {
    let options = Options::new(cluster.nodes.iter().map(|node| node.address.clone()));
    Client::with_options(Options { timeout: Duration::from_secs(300), ..options }).await.unwrap()
}

fn file(path: &str) -> Bytes {
    std::fs::read(format!("{}/{path}", env!("CARGO_MANIFEST_DIR"))).unwrap().into()
}

/// Creates the maps of the examples, and deploys one of them, or `script`.
pub(crate) async fn deploy(client: &Client, name: &str) {
    client.call(Apply::document("maps.toml", text("models/processors/maps.toml"))).await.unwrap();
    let directory = if name == "script" { "tests/cluster/processors/guest" } else { "models/processors" };
    client.deploy_processor(name, file(&format!("{directory}/{name}.wasm")), None).await.unwrap();
}

/// The model that the balance check asks.
pub(crate) fn withdrawals() -> Deployment {
    let paths = [
        "model.onnx",
        "test_data_set_0/input_0.pb",
        "test_data_set_0/output_0.pb",
        "test_data_set_0/output_1.pb",
    ];
    Deployment {
        name: "withdrawals".into(),
        manifest: Some(text("models/withdrawals/1/manifest.toml")),
        files: paths.map(|path| (path.to_owned(), file(&format!("models/withdrawals/1/{path}")))).into(),
        ..crate::scoring::model()
    }
}

/// A module that is written by hand. It imports some functions, and has one page of memory.
pub(crate) fn by_hand(rest: &str) -> Bytes {
    let import = |name| format!(r#"(import "embergrid_v1" "{name}" (func ${name} (param i32 i32)))"#);
    let imports = ["set_row", "set_reply", "read_result"].map(import).concat();
    wat::parse_str(format!(r#"(module {imports} (memory (export "memory") 1) {rest})"#)).unwrap().into()
}

/// Returns the number of calls that its instance has had, and traps at the fourth.
pub(crate) const COUNTS_CALLS: &str = r#"(func (export "process")
    (i32.store8 (i32.const 0) (i32.add (i32.load8_u (i32.const 0)) (i32.const 1)))
    (if (i32.eq (i32.load8_u (i32.const 0)) (i32.const 4)) (then unreachable))
    (call $set_reply (i32.const 0) (i32.const 1)))"#;

pub(crate) async fn invoke(map: &Map, key: impl IntoKey, processor: &str, argument: Value) -> Result<Value> {
    map.invoke(key, &Invocation::new(processor, &argument)?).await?.value()
}

async fn row(map: &Map, key: impl IntoKey) -> Value {
    map.get_raw(key).await.unwrap().map_or(Value::Null, |row| json!(row.columns().unwrap()))
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T>, expected: &str) {
    let error = result.unwrap_err().to_string();
    assert!(error.contains(expected), "expected `{expected}` in: {error}");
}
