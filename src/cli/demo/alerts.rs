//! The demo's subscriber, which receives fraud alerts.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use super::{bundle::SCORE, check, live::Live, marks::Marks, stream::MAX_PAYMENTS};
use crate::{clock::now, figures::whole};
use embergrid_base::{
    row::Scalar,
    types::{Key, KeyRef, Result},
};
use embergrid_client::{Event, EventKind, Map, Row, Subscribe, Subscription};

/// A payment with a score above this is an alert.
pub(super) const THRESHOLD: f64 = 0.9;
/// The minimum interval between printed alerts.
const SHOWN_EVERY: Duration = Duration::from_secs(1);

/// The alerts received through the subscription.
#[derive(Debug)]
pub(super) struct Alerts {
    pub(super) seen: Marks,
    /// The number of duplicate alerts.
    pub(super) repeated: AtomicU64,
}

impl Alerts {
    /// Subscribes, and receives alerts in the background until the runtime shuts down.
    pub(super) async fn listen(map: &Map, live: Live) -> Result<Arc<Self>> {
        let what = Subscribe {
            predicate: Some(format!("{SCORE} > {THRESHOLD}")),
            no_snapshot: true,
            ..Subscribe::default()
        };
        let events = map.subscribe(what).await?;
        let alerts = Arc::new(Alerts { seen: Marks::below(MAX_PAYMENTS + 1), repeated: AtomicU64::new(0) });
        tokio::spawn(Arc::clone(&alerts).take(events, live));
        Ok(alerts)
    }

    async fn take(self: Arc<Self>, mut events: Subscription, live: Live) {
        let mut shown: Option<Instant> = None;
        loop {
            let event = match events.next().await {
                Ok(event) => event,
                Err(error) => {
                    return live.say("alert", format_args!("the subscription ended: {}", error.message));
                }
            };
            self.count(&event);
            let Some(row) = event.row.filter(|_| event.kind == EventKind::Added) else { continue };
            if shown.is_none_or(|last| last.elapsed() >= SHOWN_EVERY) {
                shown = Some(now());
                live.say("alert", describe(&row));
            }
        }
    }

    fn count(&self, event: &Event) {
        let Some(id) = event.key.as_ref().map(id) else { return };
        // The snapshot after an overrun repeats alerts. Those do not count as duplicates.
        if !self.seen.mark(id) && event.kind == EventKind::Added {
            self.repeated.fetch_add(1, Relaxed);
        }
    }

    /// Waits until `expected` alerts have arrived, or until none has arrived for three seconds.
    pub(super) async fn settle(&self, expected: u64) {
        const IDLE_TIMEOUT: Duration = Duration::from_secs(3);
        let (mut seen, mut since) = (self.seen.count(), now());
        while seen < expected && since.elapsed() < IDLE_TIMEOUT {
            tokio::time::sleep(Duration::from_millis(20)).await;
            let fresh = self.seen.count();
            if fresh != seen {
                (seen, since) = (fresh, now());
            }
        }
    }
}

fn describe(row: &Row) -> String {
    let Ok(columns) = row.columns() else { return String::new() };
    let value = |name: &str| check::value(columns, name);
    let text = |name: &str| if let Scalar::Str(text) = value(name) { text.to_owned() } else { String::new() };
    let number = |name: &str| match value(name) {
        Scalar::F32(number) => number.into(),
        Scalar::F64(number) => number,
        _ => f64::NAN,
    };
    let percent = 100.0 * number(SCORE);
    format!("{} pays {} in {}, {percent:.0} % fraud", text("card"), whole(number("amount")), text("country"))
}

/// Extracts the payment id from a key. All keys of the demo are ids.
fn id(key: &Key) -> i64 {
    match key.payload() {
        KeyRef::I64(id) => id,
        KeyRef::Str(_) | KeyRef::Bytes(_) => -1,
    }
}
