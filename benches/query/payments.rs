//! The rows of the bench, and blocking calls that check their answers. `GroupBy.java` makes the same rows.

use embergrid_client::{Client, Map};
use serde::{Deserialize, Serialize};
use tokio::runtime::{Builder, Runtime};

use crate::harness::Server;

pub(crate) const GROUP_BY: &str =
    "SELECT merchant, count(*) AS n, sum(amount) AS total FROM payments GROUP BY merchant";
const ROWS_A_CARD: usize = 20;
const BATCH: i64 = 4_000;

#[derive(Serialize, Deserialize)]
struct Payment {
    card: String,
    merchant: i64,
    amount: f64,
}

#[derive(Deserialize)]
struct Group {
    n: u64,
}

/// A client of the map `payments`.
pub(crate) struct Payments {
    pub(crate) rows: u64,
    client: Client,
    map: Map,
    runtime: Runtime,
}

impl Payments {
    pub(crate) fn load(node: &Server, rows: u64, is_indexed: bool) -> Self {
        let schema = format!(
            "format = 1\nmap = 'payments'\nkey = {{ name = 'id', type = 'i64', affinity = 'card', index = {is_indexed} }}
             columns = [{{ name = 'card', type = 'str' }}, {{ name = 'merchant', type = 'i64' }}, {{ name = 'amount', type = 'f64' }}]"
        );
        let (runtime, client) = connect(node);
        runtime.block_on(client.create_map("payments", Some(&schema))).expect("a valid schema");
        let payments = Payments::connect(node, rows);
        for first in (0..rows as i64).step_by(BATCH as usize) {
            let batch = (first..(first + BATCH).min(rows as i64)).map(|id| (id, payments.row(id)));
            let puts = payments.runtime.block_on(payments.map.put_all(batch)).expect("the node answers");
            assert!(puts.iter().all(Result::is_ok));
        }
        payments
    }

    pub(crate) fn connect(node: &Server, rows: u64) -> Self {
        let (runtime, client) = connect(node);
        Payments {
            rows,
            map: runtime.block_on(client.map("payments")).expect("the map exists"),
            client,
            runtime,
        }
    }

    fn row(&self, id: i64) -> Payment {
        let cards = self.rows as i64 / ROWS_A_CARD as i64;
        Payment {
            card: format!("card-{}", id % cards),
            merchant: id % 1_000,
            amount: (id % 997) as f64 / 4.0,
        }
    }

    fn random_row(&self) -> (i64, Payment) {
        let id = fastrand::i64(0..self.rows as i64);
        (id, self.row(id))
    }

    pub(crate) fn group_by(&self) {
        let groups = self.runtime.block_on(async { self.client.sql(GROUP_BY).await?.all::<Group>().await });
        assert_eq!(groups.expect("the node answers").iter().map(|group| group.n).sum::<u64>(), self.rows);
    }

    pub(crate) fn set(&self) {
        let (id, row) = self.random_row();
        self.runtime.block_on(self.map.set(id, &row)).expect("the node answers");
    }

    pub(crate) fn get(&self) {
        let (id, row) = self.random_row();
        assert!(
            self.runtime
                .block_on(self.map.get::<Payment>((row.card, id)))
                .expect("the node answers")
                .is_some()
        );
    }

    pub(crate) fn select_card(&self) {
        let statement = format!("SELECT * FROM payments WHERE card = '{}'", self.random_row().1.card);
        let rows = self.runtime.block_on(async { self.client.sql(&statement).await?.all::<Payment>().await });
        assert_eq!(rows.expect("the node answers").len(), ROWS_A_CARD);
    }

    pub(crate) fn query_card(&self) {
        let condition = format!("card = '{}'", self.random_row().1.card);
        let rows = self.runtime.block_on(async { self.map.query(&condition, None).await?.all().await });
        assert_eq!(rows.expect("the node answers").len(), ROWS_A_CARD);
    }
}

fn connect(node: &Server) -> (Runtime, Client) {
    let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
    let client = runtime.block_on(Client::connect(node.address())).expect("the node answers");
    (runtime, client)
}
