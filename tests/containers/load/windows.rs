//! Rolling features, checked by recomputation.
//!
//! Each card has one caller. Its event `n` happens at second `n` with the amount `n`, and is repeated until
//! it is acknowledged. An overwrite is not counted, so the window of event `n` holds exactly the events
//! before it.

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering::Relaxed},
    },
    time::Duration,
};

use embergrid_client::{Client, Map, Row};
use embergrid_types::Result;
use serde_json::json;
use tokio::task::JoinSet;

use super::book::{Book, Judgement, Kind};

const MAP: &str = "events";
/// Both windows are exact: the short one has fewer than 64 events, and no event leaves the long one.
const SCHEMA: &str = r#"
format = 1
map = "events"
key = { name = "id", type = "i64", affinity = "card" }
columns = [{ name = "card", type = "i64" }, { name = "time", type = "timestamp" }, { name = "amount", type = "f64" }]

[rolling]
entity = "card"
time = "time"
features = [
  { name = "count", agg = "count", over = ["30s", "90d"] },
  { name = "sum", agg = "sum", of = "amount", over = ["30s", "90d"] },
]
"#;
const FEATURES: [&str; 4] = ["count_30s", "sum_30s", "count_90d", "sum_90d"];
const SHORT_WINDOW_S: i64 = 30;
/// 2020-01-01: no run reaches the present.
const START_MS: i64 = 1_577_836_800_000;
const CARDS: usize = 8;
const PAUSE: Duration = Duration::from_millis(20);
/// Keys that are read together in the end.
const BATCH: usize = 500;

/// The values of [`FEATURES`].
type Features = [f64; 4];

pub(super) struct Windows {
    map: Map,
    book: Arc<Book>,
    /// By card: the number of acknowledged events.
    acknowledged: [AtomicI64; CARDS],
}

impl Windows {
    pub(super) async fn new(client: &Client, book: Arc<Book>) -> Result<Self> {
        client.create_map(MAP, Some(SCHEMA)).await?;
        Ok(Self { map: client.map(MAP).await?, book, acknowledged: Default::default() })
    }

    /// Every acknowledged event is there, with the features of its window.
    pub(super) async fn judge(&self, reader: &Client, judgement: &mut Judgement) -> Result<()> {
        let map = reader.map(MAP).await?;
        for (card, acknowledged) in self.acknowledged.iter().enumerate() {
            let events: Vec<i64> = (0..acknowledged.load(Relaxed)).collect();
            for events in events.chunks(BATCH) {
                let rows = map.get_all_raw(events.iter().map(|event| (card, *event))).await?;
                for (event, row) in events.iter().zip(rows) {
                    judge(card, *event, row?.as_ref().map(stored), judgement);
                }
            }
        }
        Ok(())
    }

    async fn write(self: Arc<Self>, card: usize) {
        while !self.book.is_stopped() {
            let event = self.acknowledged[card].load(Relaxed);
            let row = json!({"card": card, "time": START_MS + event * 1_000, "amount": event});
            let answer = self.map.set((card, event), &row).await;
            if self.book.note(format_args!("event {event} of card {card}"), Kind::Write, &answer) {
                self.acknowledged[card].fetch_add(1, Relaxed);
            }
            self.book.rest(PAUSE).await;
        }
    }
}

/// Judges the row of an acknowledged event.
pub(super) fn judge(card: usize, event: i64, found: Option<Features>, judgement: &mut Judgement) {
    let Some(found) = found else {
        judgement.lost += 1;
        return judgement.find(format!("event {event} of card {card} was acknowledged, and is lost"));
    };
    let expected = recomputed(event);
    judgement.checked_windows += 1;
    if found != expected {
        judgement.wrong_windows += 1;
        judgement.find(format!("event {event} of card {card}: {FEATURES:?} are {found:?}, not {expected:?}"));
    }
}

fn recomputed(event: i64) -> Features {
    let oldest = (event - SHORT_WINDOW_S + 1).max(0);
    [event - oldest, (oldest..event).sum(), event, event * (event - 1) / 2].map(|value| value as f64)
}

/// A null becomes NaN, which equals nothing.
fn stored(row: &Row) -> Features {
    let columns = row.columns().unwrap();
    FEATURES.map(|name| columns.f64(columns.schema().column(name).unwrap()).unwrap_or(f64::NAN))
}

/// Sets all callers to work.
pub(super) fn spawn(windows: &Arc<Windows>, callers: &mut JoinSet<()>) {
    (0..CARDS).for_each(|card| drop(callers.spawn(windows.clone().write(card))));
}
