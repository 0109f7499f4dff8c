//! Subscribers of two kinds: one leaves now and then and comes back with its token, the other keeps one
//! subscription.

use std::{sync::Arc, time::Duration};

use embergrid_client::{Event, EventKind, Map, Subscribe, Subscription};
use embergrid_types::Result;
use parking_lot::Mutex;

use super::{
    book::{Book, Kind},
    feed::Feed,
    scored,
};
use crate::{clock::now, dice::Dice};

/// How long it stays and how long it is away at most, in milliseconds.
const STAYS_MS: u64 = 20_000;
const AWAY_MS: u64 = 1_500;

/// Follows until it is stopped from outside.
pub(super) async fn follow(map: Map, feed: Arc<Mutex<Feed>>, book: Arc<Book>, seed: u64) {
    let mut dice = Dice::new(seed);
    let mut token: Option<Arc<str>> = None;
    loop {
        let stays = Duration::from_millis(dice.between(STAYS_MS / 10, STAYS_MS));
        let left = visit(&map, &feed, &mut token, stays).await;
        book.note(format_args!("a subscription of {}", map.name()), Kind::Read, &left);
        tokio::time::sleep(Duration::from_millis(dice.below(AWAY_MS))).await;
    }
}

/// One subscription, from a token on if there is one. What came without a token behind it does not count: it
/// will be told again.
async fn visit(map: &Map, feed: &Mutex<Feed>, token: &mut Option<Arc<str>>, stays: Duration) -> Result<()> {
    let from = token.as_deref().map(str::to_owned);
    let what = Subscribe { from, token_each: true, ..Subscribe::default() };
    let mut events = map.subscribe(what).await?;
    let start = now();
    let mut told = Vec::new();
    loop {
        let event = events.next().await?;
        let next = event.token.clone();
        told.push(event);
        if next.is_some() {
            *token = next;
            let mut feed = feed.lock();
            told.drain(..).for_each(|event| take(&mut feed, event));
            if start.elapsed() > stays {
                return Ok(());
            }
        }
    }
}

/// Subscribes with the default options and reads the snapshot. From its end on, the subscription can resume.
pub(super) async fn read_snapshot(map: &Map, feed: &Mutex<Feed>) -> Result<Subscription> {
    let mut events = map.subscribe(Subscribe::default()).await?;
    while events.token().is_none() {
        let event = events.next().await?;
        take(&mut feed.lock(), event);
    }
    Ok(events)
}

/// Reads one subscription until it is stopped from outside.
pub(super) async fn stay(mut events: Subscription, feed: Arc<Mutex<Feed>>, book: Arc<Book>) {
    loop {
        match events.next().await {
            Ok(event) => take(&mut feed.lock(), event),
            failed => {
                book.note("a lasting subscription", Kind::Read, &failed);
                book.rest(Duration::from_millis(AWAY_MS)).await;
            }
        }
    }
}

fn take(feed: &mut Feed, event: Event) {
    match (event.kind, event.key, event.row) {
        (EventKind::Overrun, _, _) => feed.overrun(),
        (EventKind::SnapshotEnd | EventKind::Bookmark | EventKind::Unavailable, _, _) => {}
        (kind, Some(key), Some(row)) => {
            let is_payment = row.columns().is_ok();
            let number = if is_payment { scored::number(&row) } else { 1 };
            feed.take(kind, key, event.version, number);
        }
        (kind, key, _) => feed.untold(format!("{kind:?} of {key:?} without its row")),
    }
}
