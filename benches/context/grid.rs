//! Our sides: maps on nodes in processes of their own, and the SDK.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Instant,
};

use embergrid_client::Client;
use serde_json::json;

use crate::{
    cards::{Payment, Samples},
    harness::{
        Load, NO_DURABILITY, Server, cpu_seconds,
        pipelining::{drive, on_one_thread},
    },
    map::{binding, pack, put, schema, score},
    run::{Run, System},
    traffic::{self, Variant},
    windows::DEFINITIONS,
};

const CUSTOMERS: &str = "format = 1
    map = 'customers'
    key = { name = 'card', type = 'str' }
    columns = [{ name = 'age_days', type = 'f32' }]";

/// Nodes with the model and the customers.
pub(crate) struct Grid<'a> {
    nodes: Vec<Server>,
    samples: &'a Samples,
    deadline_ms: u64,
    /// The number of maps of payments so far.
    maps: Cell<u32>,
}

/// A map of payments with its binding.
pub(crate) struct PaymentMap<'a> {
    grid: &'a Grid<'a>,
    name: String,
}

impl<'a> Grid<'a> {
    /// Starts so many nodes, which keep no rows on disk.
    pub(crate) fn start(nodes: usize, samples: &'a Samples, deadline_ms: u64) -> Self {
        let nodes = if nodes == 1 { vec![Server::node()] } else { Server::nodes(nodes, &[NO_DURABILITY]) };
        nodes[0].command(&["model", "deploy", "payments", "models/payments/1"]);
        let grid = Self { nodes, samples, deadline_ms, maps: Cell::new(0) };
        on_one_thread(async {
            let client = grid.client().await;
            client.create_map("customers", Some(CUSTOMERS)).await.expect("a schema");
            let map = client.map("customers").await.expect("created");
            let rows: Vec<_> =
                traffic::customers().map(|(card, age)| (card, json!({ "age_days": age }))).collect();
            for rows in rows.chunks(1_000) {
                for put in map.put_all(rows.iter().cloned()).await.expect("the nodes answer") {
                    put.expect("stored");
                }
            }
        });
        grid
    }

    /// Creates an empty map.
    pub(crate) fn create(&self, variant: Variant) -> PaymentMap<'_> {
        let name = format!("payments_{}", self.maps.replace(self.maps.get() + 1));
        let rolling = schema(&name, self.samples, Some(DEFINITIONS));
        let schema = format!("{rolling}\n{}", variant.definition(self.deadline_ms));
        on_one_thread(async {
            let client = self.client().await;
            client.create_map(&name, Some(&schema)).await.expect("a schema");
            client.apply_binding(&binding(&name, &variant.bound_inputs())).await.expect("a binding");
        });
        PaymentMap { grid: self, name }
    }

    async fn client(&self) -> Client {
        Client::connect(self.nodes[0].address()).await.expect("the node answers")
    }
}

impl PaymentMap<'_> {
    /// Runs `map load --history`, which returns once the rows are replayed and scored. It reads no context,
    /// and is one call.
    #[allow(clippy::disallowed_methods, reason = "a bench reads the clock")]
    pub(crate) fn load_history(&self, payments: &[Payment]) -> Run {
        let Grid { nodes, samples, .. } = self.grid;
        let file = tempfile::Builder::new().suffix(".csv").tempfile().expect("a temporary file");
        std::fs::write(&file, traffic::csv(samples, payments)).expect("a file of our own");
        let start = Instant::now();
        let before = cpu_seconds(nodes);
        nodes[0].command(&["map", "load", &self.name, file.path().to_str().expect("text"), "--history"]);
        let seconds = start.elapsed().as_secs_f64();
        let rows = payments.len() as f64;
        Run {
            rows_per_s: rows / seconds,
            p50_us: seconds * 1e6,
            cpu_us: (cpu_seconds(nodes) - before) * 1e6 / rows,
            missed: 0.0,
            scores: Vec::new(),
        }
    }
}

impl System for PaymentMap<'_> {
    fn write(&self, payments: Vec<Payment>, load: Load) -> Run {
        let scores = Rc::new(RefCell::new(Vec::new()));
        let missed = Rc::new(Cell::new(0));
        on_one_thread(async {
            let map = self.grid.client().await.map(&self.name).await.expect("created");
            let schema = map.description().require_schema().expect("a feature map").clone();
            let rows: Rc<[_]> =
                payments.iter().map(|payment| pack(payment, &schema, true).expect("a row")).collect();
            let before = cpu_seconds(&self.grid.nodes);
            let outcome = drive(load, |_| {
                let map = map.clone();
                let rows = rows.clone();
                let scores = scores.clone();
                let missed = missed.clone();
                async move |first: u64| {
                    let puts = put(&map, &rows[first as usize..][..load.batch]).await;
                    missed.set(missed.get() + puts.iter().filter(|put| put.missed).count());
                    scores.borrow_mut().extend(puts.iter().map(score));
                }
            })
            .await;
            Run::of(&outcome, cpu_seconds(&self.grid.nodes) - before, missed.get(), scores.take())
        })
    }
}
