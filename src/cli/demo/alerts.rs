//! The demo's subscriber, which receives fraud alerts.
//!
//! It subscribes to the payments that have stored *reasons*, the features that raised their fraud score most.
//! Only payments that were not approved get them. It prints a few of them, and records the ids of all, so
//! that the final check can tell whether any alert was lost or duplicated.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use embergrid_client::{Event, EventKind, Map, Row, Subscribe, Subscription};
use embergrid_types::{Key, KeyRef, Result};

use super::{
    bundle::{DECISION, RULE, SCORE, WHY},
    check,
    id_set::IdSet,
    live::Live,
    stream::MAX_PAYMENTS,
    wording,
};
use crate::{clock::now, figures::whole};

/// The minimum interval between printed alerts.
const SHOWN_EVERY: Duration = Duration::from_secs(3);
/// The most alerts that are printed, so that a long demo does not scroll its other steps away.
const MAX_SHOWN: usize = 8;

/// The alerts received through the subscription.
#[derive(Debug)]
pub(super) struct Alerts {
    /// The ids of the payments for which an alert has arrived.
    pub(super) seen: IdSet,
    /// The number of duplicate alerts.
    pub(super) repeated: AtomicU64,
}

impl Alerts {
    /// Subscribes, and receives alerts in the background until the runtime shuts down.
    pub(super) async fn listen(map: &Map, live: Live) -> Result<Arc<Self>> {
        let what = Subscribe {
            predicate: Some(format!("{WHY} is not null").into()),
            no_snapshot: true,
            ..Subscribe::default()
        };
        let events = map.subscribe(what).await?;
        let alerts = Arc::new(Alerts { seen: IdSet::below(MAX_PAYMENTS + 1), repeated: AtomicU64::new(0) });
        tokio::spawn(Arc::clone(&alerts).take(events, live));
        Ok(alerts)
    }

    async fn take(self: Arc<Self>, mut events: Subscription, live: Live) {
        let mut shown: Vec<Instant> = Vec::new();
        loop {
            let event = match events.next().await {
                Ok(event) => event,
                Err(error) => {
                    return live.say("alert", format_args!("the subscription ended: {}", error.message));
                }
            };
            self.count(&event);

            if event.kind != EventKind::Added {
                continue;
            }
            let Some(row) = event.row else { continue };
            if shown.len() < MAX_SHOWN
                && shown.last().is_none_or(|last| last.elapsed() >= SHOWN_EVERY)
                && let Some([payment, verdict]) = describe(&row)
            {
                shown.push(now());
                live.say("alert", payment);
                live.say("", verdict);
            }
        }
    }

    fn count(&self, event: &Event) {
        let Some(id) = event.key.as_ref().map(id) else { return };
        // A subscriber that falls too far behind (an overrun) gets a snapshot, which repeats alerts. Those do
        // not count as duplicates.
        if !self.seen.insert(id) && event.kind == EventKind::Added {
            self.repeated.fetch_add(1, Relaxed);
        }
    }

    /// Waits until `expected` alerts have arrived, or until none has arrived for three seconds.
    pub(super) async fn settle(&self, expected: u64) {
        const IDLE_TIMEOUT: Duration = Duration::from_secs(3);
        let mut seen = self.seen.count();
        let mut since = now();
        while seen < expected && since.elapsed() < IDLE_TIMEOUT {
            tokio::time::sleep(Duration::from_millis(20)).await;
            let fresh = self.seen.count();
            if fresh != seen {
                seen = fresh;
                since = now();
            }
        }
    }
}

/// Two lines: the payment with its score and its rule, and the decision with its reasons.
fn describe(row: &Row) -> Option<[String; 2]> {
    let columns = row.columns().ok()?;
    let text = |name: &str| check::value(columns, name).as_str();
    let number = |name: &str| check::value(columns, name).as_f64();

    let amount = match number("amount")? {
        // Thieves test a card with a few cents, which would be rounded to 0.
        small if small < 10.0 => format!("{small:.2}"),
        large => whole(large),
    };
    let percent = 100.0 * number(SCORE)?;
    let card = text("card")?;
    let country = text("country")?;
    let rule = wording::matched_rule(text(RULE)?)?;

    Some([
        format!("{card} pays {amount} in {country}, {percent:.0} % fraud (rule {rule})"),
        wording::sentence(text(DECISION)?, &serde_json::from_str(text(WHY)?).ok()?),
    ])
}

/// Extracts the payment id from a key. All keys of the demo are ids.
fn id(key: &Key) -> i64 {
    match key.payload() {
        KeyRef::I64(id) => id,
        KeyRef::Str(_) | KeyRef::Bytes(_) => -1,
    }
}
