//! The five networks on three real nodes, deployed with the SDK.

use std::{
    fmt::Write as _,
    net::TcpListener,
    process::{Child, Stdio},
    time::Duration,
};

use burn::{
    nn::{Linear, LinearConfig, Relu},
    prelude::*,
};
use embergrid_burn::{Backend, Export, Tensors};
use embergrid_client::{Client, Map};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    embergrid,
    networks::{Convolutional, Network, Recurrent, Residual, Transformer, TwoTowers},
    numbered, random, succeed,
};

const ROWS: usize = 40;

struct Cluster {
    nodes: Vec<Child>,
    addresses: Vec<String>,
    directory: TempDir,
}

impl Cluster {
    fn start() -> Cluster {
        // All ports are held at once, so that they differ.
        let listeners: Vec<_> = (0..6).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
        let mut addresses: Vec<String> =
            listeners.into_iter().map(|it| it.local_addr().unwrap().to_string()).collect();
        let peers = addresses.split_off(3);

        let mut cluster = Cluster { nodes: Vec::new(), addresses, directory: tempfile::tempdir().unwrap() };
        for (at, peer) in peers.iter().enumerate() {
            let mut node = embergrid();
            node.env("EMBERGRID_CLUSTER_SECRET", "the-secret-of-this-test")
                .env("EMBERGRID_NODE__NAME", format!("n{at}"));
            node.args(["node", "--listen", &cluster.addresses[at], "--peer-listen", peer]);
            node.args(["--seeds", &peers.join(","), "--expect", "3", "--data-dir"]);
            node.arg(cluster.directory.path().join(format!("n{at}")));
            cluster.nodes.push(node.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
        }

        for address in &cluster.addresses {
            let has_started = |_| {
                std::thread::sleep(Duration::from_millis(200));
                embergrid().args(["--addr", address, "health", "started"]).output().unwrap().status.success()
            };
            assert!((0..300).any(has_started), "the node at {address} has not started");
        }
        cluster
    }

    /// Defines a map with the given columns, and binds the model of the same name to it.
    fn bind(&self, name: &str, columns: &str) {
        let definitions = format!(
            r#"
            [map.{name}]
            key = {{ name = "id", type = "i64" }}
            columns = [{columns}]
            scores = [{{ name = "score", type = "f32" }}]

            [binding.{name}]
            map = "{name}"
            model = "{name}@1"
            outputs = {{ score = "score" }}
            deadline_ms = 60000
            "#
        );
        let path = self.directory.path().join(format!("{name}.toml"));
        std::fs::write(&path, definitions).unwrap();
        succeed(embergrid().args(["--addr", &self.addresses[0], "apply", "-f"]).arg(path));
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            // A node that the test has killed is gone already.
            let _ = node.kill();
            let _ = node.wait();
        }
    }
}

/// A bound map, with rows for it and burn's scores for those.
struct Served {
    map: Map,
    rows: Vec<Value>,
    expected: Vec<f64>,
}

impl Served {
    async fn write_all(&self, first_key: usize) {
        for (at, (row, expected)) in self.rows.iter().zip(&self.expected).enumerate() {
            let put = self.map.put((first_key + at) as i64, row).await.unwrap();
            let score = put.score("score").and_then(|score| score.as_f64()).unwrap();
            assert!(
                (score - expected).abs() <= 1e-5,
                "{}: {score}, and burn says {expected}",
                self.map.name()
            );
        }
    }
}

async fn serve<N: Network>(cluster: &Cluster, client: &Client) -> Served {
    let device = Device::flex();
    let network = N::trained().valid();
    client.deploy(network.export(N::sample(4, &device)).into()).await.unwrap();

    let input = N::sample(ROWS, &device);
    let mut columns = String::new();
    let mut rows = vec![json!({}); ROWS];
    for (&(name, count), data) in N::INPUTS.iter().zip(input.values()) {
        let is_float = data.dtype().is_float();
        let features = numbered(name, count);
        for feature in &features {
            write!(
                columns,
                r#"{{ name = "{feature}", type = "{}" }},"#,
                if is_float { "f32" } else { "i64" }
            )
            .unwrap();
        }
        for (at, value) in data.iter::<f64>().enumerate() {
            rows[at / count][&features[at % count]] =
                if is_float { json!(value) } else { json!(value as i64) };
        }
    }

    cluster.bind(N::NAME, &columns);
    let expected = network.forward(input).into_data().iter().collect();
    Served { map: client.map(N::NAME).await.unwrap(), rows, expected }
}

/// A linear layer whose input of two dimensions is filled from one vector column.
async fn serve_vectors(cluster: &Cluster, client: &Client) -> Served {
    let device = Device::flex();
    let layer = LinearConfig::new(6, 1).init(&device);
    let forward = |layer: &Linear, x: Tensor<3>| layer.forward(x.transpose().flatten::<2>(1, 2));
    let input = random([ROWS, 2, 3], &device);
    let export = Export::new("vectors").input("x", ["embedding"]).output("score");
    let model = export.record(&layer, input.clone(), forward).unwrap();
    client.deploy(model.into()).await.unwrap();

    cluster.bind("vectors", r#"{ name = "embedding", type = "vector<f32,6>" }"#);
    let values: Vec<f64> = input.to_data().iter().collect();
    let rows = values.chunks(6).map(|vector| json!({ "embedding": vector })).collect();
    let expected = forward(&layer, input).into_data().iter().collect();
    Served { map: client.map("vectors").await.unwrap(), rows, expected }
}

#[tokio::test]
async fn writes_get_the_scores_of_burn_through_a_failover() {
    let mut cluster = Cluster::start();
    let client = Client::connect(&cluster.addresses.join(",")).await.unwrap();
    let all = [
        serve::<Residual>(&cluster, &client).await,
        serve::<TwoTowers>(&cluster, &client).await,
        serve::<Convolutional>(&cluster, &client).await,
        serve::<Recurrent>(&cluster, &client).await,
        serve::<Transformer>(&cluster, &client).await,
        serve_vectors(&cluster, &client).await,
    ];
    for served in &all {
        served.write_all(0).await;
    }

    // A negative id must not be scored as one from the end of the embedding table.
    let towers = &all[1];
    let mut row = towers.rows[0].clone();
    row["user_0"] = json!(-1);
    let error = towers.map.put(0, &row).await.unwrap_err().to_string();
    assert!(error.contains("node `Embedding "), "{error}");

    cluster.nodes[0].kill().unwrap();
    for served in &all {
        served.write_all(ROWS).await;
    }
}

#[tokio::test]
async fn a_cluster_follows_the_settings_of_an_export() {
    let cluster = Cluster::start();
    let client = Client::connect(&cluster.addresses.join(",")).await.unwrap();

    // The score is the feature, or `default` for a null.
    let sample = Tensor::<2>::from_floats([[1.0], [f32::NAN]], &Device::flex());
    let deploy = async |export: &Export, default: f32| {
        let forward = |_: &Relu, x: Tensor<2>| x.clone().mask_fill(x.is_nan(), default);
        let model = export.record(&Relu::new(), sample.clone(), forward).unwrap();
        client.deploy(model.into()).await.unwrap().version
    };

    let export = Export::new("nulls").input_with_nulls("x", ["x"]).output("score").backend(Backend::Native);
    assert_eq!(deploy(&export, 7.0).await, 1);
    assert_eq!(deploy(&export, 7.0).await, 1);
    assert_eq!(deploy(&export, 8.0).await, 2);
    assert_eq!(deploy(&export.version(5), 9.0).await, 5);

    let shown =
        embergrid().args(["--addr", &cluster.addresses[0], "model", "show", "nulls@1"]).output().unwrap();
    let shown = String::from_utf8_lossy(&shown.stdout);
    assert!(shown.contains("native") && !shown.contains("ndarray"), "{shown}");

    cluster.bind("nulls", r#"{ name = "x", type = "f32", nullable = true }"#);
    let put = client.map("nulls").await.unwrap().put(1, &json!({ "x": null })).await.unwrap();
    assert_eq!(put.score("score").and_then(|score| score.as_f64()), Some(7.0));
}
