//! Our sides: a node in a process of its own, and the SDK.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use embergrid_base::row::{Builder, Scalar, Schema};
use embergrid_base::types::{Key, Result, Timestamp};
use embergrid_client::{Client, IntoKey, Map, Put};

use crate::cards::{Payment, Samples};
use crate::harness::pipelining::{drive, on_one_thread};
use crate::harness::{Load, Server};
use crate::{System, Written, windows};

const MAP: &str = "payments";

/// No write is acknowledged without its score.
const BINDING: &str = r#"
    format = 1
    name = "fraud"
    map = "payments"
    model = "payments@1"
    deadline_ms = 60000
    on_deadline = "store_unscored"

    [features]
    max_7d = "coalesce(max_7d, 0)"
    amount_to_mean = "coalesce(amount / mean_7d, 1)"
    amount_deviation = "coalesce((amount - mean_7d) / (stddev_7d + 1), 0)"

    [outputs]
    fraud = "probabilities.fraud"
"#;

/// A node with a map of payments.
pub(crate) struct Grid {
    node: Server,
    is_derived: bool,
}

impl Grid {
    /// With these definitions of rolling features; without any, the client writes the 12 features.
    pub(crate) fn start(samples: &Samples, rolling: Option<&str>) -> Self {
        let grid = Self { node: Server::node(), is_derived: rolling.is_some() };
        let schema = schema(samples, rolling);
        on_one_thread(async { grid.client().await.create_map(MAP, Some(&schema)).await.expect("a schema") });
        grid
    }

    /// From now on a write is scored.
    pub(crate) fn bound(self) -> Self {
        self.node.command(&["model", "deploy", "payments", "models/payments/1"]);
        on_one_thread(async { self.client().await.apply_binding(BINDING).await.expect("a binding") });
        self
    }

    /// Writes payments and removes their rows, which leaves the histories; returns their bytes.
    pub(crate) fn history_bytes(&self, payments: &[Payment]) -> f64 {
        on_one_thread(async {
            let (map, rows) = self.open(payments).await;
            for rows in rows.chunks(256) {
                put(&map, rows).await;
                let removals = rows.iter().map(|(key, _)| map.remove(key));
                futures_util::future::try_join_all(removals).await.expect("removed");
            }
        });
        let metrics = self.node.metrics();
        let bytes =
            metrics.lines().find_map(|line| line.strip_prefix("embergrid_map_bytes{map=\"payments\"} "));
        bytes.and_then(|bytes| bytes.parse().ok()).expect("a gauge")
    }

    async fn client(&self) -> Client {
        Client::connect(self.node.address()).await.expect("the node answers")
    }

    /// The map, and the payments as its rows.
    async fn open(&self, payments: &[Payment]) -> (Map, Rc<[(Key, Bytes)]>) {
        let map = self.client().await.map(MAP).await.expect("created");
        let schema = map.description().require_schema().expect("a feature map").clone();
        (map, payments.iter().map(|payment| self.pack(payment, &schema).expect("a row")).collect())
    }

    /// In the order of the columns of [`schema`].
    fn pack(&self, payment: &Payment, schema: &Schema) -> Result<(Key, Bytes)> {
        let Payment { id, card, event, device, others, features } = payment;
        let brought = features.iter().filter(|_| !self.is_derived);
        let values = [Scalar::Str(card), Scalar::Timestamp(Timestamp(event.time)), Scalar::F64(event.amount)]
            .into_iter()
            .chain([event.merchant, event.country, *device].map(Scalar::I32))
            .chain(others.map(Scalar::F32))
            .chain(brought.map(|value| if value.is_nan() { Scalar::Null } else { Scalar::F64(*value) }));
        let mut row = Builder::new(schema);
        for (column, value) in values.enumerate() {
            row.set(column, value)?;
        }
        Ok(((card, *id).into_key()?, row.finish()?.into()))
    }
}

impl System for Grid {
    fn write(&self, payments: Vec<Payment>, load: Load) -> Written {
        let scores = Rc::new(RefCell::new(Vec::new()));
        let score = |put: &Put| put.score("fraud").and_then(|score| score.as_f32()).expect("a score");
        let outcome = on_one_thread(async {
            let (map, rows) = self.open(&payments).await;
            drive(load, |_| {
                let (map, rows, scores) = (map.clone(), rows.clone(), scores.clone());
                async move |first: u64| {
                    let puts = put(&map, &rows[first as usize..][..load.batch]).await;
                    scores.borrow_mut().extend(puts.iter().map(score));
                }
            })
            .await
        });
        let is_too_late = |line: &str| line.contains("\"too_late\"") && !line.ends_with(" 0");
        assert!(
            !self.node.metrics().lines().any(is_too_late),
            "payments were overtaken, and got no features"
        );
        Written { rows_per_s: outcome.ops_per_s, scores: scores.take() }
    }
}

async fn put(map: &Map, rows: &[(Key, Bytes)]) -> Vec<Put> {
    if let [(key, row)] = rows {
        return vec![map.set_raw(key, row.clone()).await.expect("stored")];
    }
    let puts = map.put_all_raw(rows.iter().map(|(key, row)| (key, row.clone()))).await;
    puts.expect("the node answers").into_iter().map(|put| put.expect("stored")).collect()
}

fn schema(samples: &Samples, rolling: Option<&str>) -> String {
    let others = samples.others.iter().map(|name| format!("{{ name = '{name}', type = 'f32' }},"));
    let brought = windows::NAMES.iter().filter(|_| rolling.is_none());
    let brought = brought.map(|(name, _)| format!("{{ name = '{name}', type = 'f64', nullable = true }},"));
    let columns: String = others.chain(brought).collect();
    let section = |features| format!("[rolling]\nentity = 'card'\ntime = 'time'\nfeatures = [{features}]");
    let rolling = rolling.map(section).unwrap_or_default();
    format!(
        "format = 1
        map = '{MAP}'
        key = {{ name = 'id', type = 'i64', affinity = 'card' }}
        columns = [
            {{ name = 'card', type = 'str' }}, {{ name = 'time', type = 'timestamp' }}, {{ name = 'amount', type = 'f64' }},
            {{ name = 'merchant', type = 'i32' }}, {{ name = 'country', type = 'i32' }}, {{ name = 'device', type = 'i32' }},
            {columns}
        ]
        scores = [{{ name = 'fraud', type = 'f32' }}]
        {rolling}"
    )
}
