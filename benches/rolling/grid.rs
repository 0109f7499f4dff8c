//! Our sides: a node in a process of its own, and the SDK.

use std::{cell::RefCell, rc::Rc};

use bytes::Bytes;
use embergrid_client::{Client, Map};
use embergrid_types::Key;

use crate::{
    System, Written,
    cards::{Payment, Samples},
    harness::{
        Load, Server,
        pipelining::{drive, on_one_thread},
    },
    map::{binding, pack, put, schema, score},
};

const MAP: &str = "payments";

/// A node with a map of payments.
pub(crate) struct Grid {
    node: Server,
    is_derived: bool,
}

impl Grid {
    /// With these definitions of rolling features; without any, the client writes the 12 features.
    pub(crate) fn start(samples: &Samples, rolling: Option<&str>) -> Self {
        let grid = Self { node: Server::node(), is_derived: rolling.is_some() };
        let schema = schema(MAP, samples, rolling);
        on_one_thread(async { grid.client().await.create_map(MAP, Some(&schema)).await.expect("a schema") });
        grid
    }

    /// From now on a write is scored.
    pub(crate) fn bound(self) -> Self {
        self.node.command(&["model", "deploy", "payments", "models/payments/1"]);
        let binding = binding(MAP, "");
        on_one_thread(async { self.client().await.apply_binding(&binding).await.expect("a binding") });
        self
    }

    /// Writes payments, and returns the bytes of their window states.
    pub(crate) fn window_state_bytes(&self, payments: &[Payment]) -> f64 {
        on_one_thread(async {
            let (map, rows) = self.open(payments).await;
            for rows in rows.chunks(256) {
                put(&map, rows).await;
            }
        });
        let bytes = self.node.metric("embergrid_map_window_state_bytes");
        assert!(bytes > 0.0, "the gauge counts no window state");
        bytes
    }

    async fn client(&self) -> Client {
        Client::connect(self.node.address()).await.expect("the node answers")
    }

    /// The map, and the payments as its rows.
    async fn open(&self, payments: &[Payment]) -> (Map, Rc<[(Key, Bytes)]>) {
        let map = self.client().await.map(MAP).await.expect("created");
        let schema = map.description().require_schema().expect("a feature map").clone();
        (
            map,
            payments.iter().map(|payment| pack(payment, &schema, self.is_derived).expect("a row")).collect(),
        )
    }
}

impl System for Grid {
    fn write(&self, payments: Vec<Payment>, load: Load) -> Written {
        let scores = Rc::new(RefCell::new(Vec::new()));
        let outcome = on_one_thread(async {
            let (map, rows) = self.open(&payments).await;
            drive(load, |_| {
                let map = map.clone();
                let rows = rows.clone();
                let scores = scores.clone();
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
