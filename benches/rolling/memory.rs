//! Bytes of a card's window state, its key included, as `embergrid_map_window_state_bytes` counts them.

use std::collections::HashSet;

use crate::{
    cards::{self, Cards, Samples},
    grid::Grid,
    harness::{Cell, Report},
    windows::DEFINITIONS,
};

const CARDS: u64 = 1_000;

const SETS: &str = r#"
    { name = "new_merchant_90d", agg = "unseen", of = "merchant", over = "90d" },
    { name = "new_device_90d", agg = "unseen", of = "device", over = "90d" },
"#;

/// The figures of the median card are means over many cards that pay at its rate.
pub(crate) fn measure(report: &mut Report, samples: &Samples, divisor: u64) {
    let bytes = |definitions: &str, spread, days| {
        let cards = Cards::new(samples, CARDS / divisor, spread);
        let count = cards.payments_in(days);
        let payments: Vec<_> = cards.take(count).collect();
        let paying: HashSet<_> = payments.iter().map(|payment| &payment.card).collect();
        Grid::start(samples, Some(definitions)).window_state_bytes(&payments) / paying.len() as f64
    };
    let median = bytes(DEFINITIONS, 0.0, 14);
    report.add(Cell::alone("the median card, 12 features over up to 7 days", "bytes", median));
    report.add(Cell::alone("the mean of all cards", "bytes", bytes(DEFINITIONS, cards::SPREAD, 14)));
    let sets = bytes(&format!("{DEFINITIONS}{SETS}"), 0.0, 100) - median;
    report.add(Cell::alone("apart: the median card's merchants and devices of 90 days", "bytes", sets));
}
