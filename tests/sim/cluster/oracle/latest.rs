//! "The latest row of a card shows its newest event, and each silence is reported once, and no other"
//! (protocol rule 101). That no report stays away is in `expiry`.

use std::{borrow::Cow, collections::BTreeMap};

use embergrid_base::row::{RowRef, Scalar};
use embergrid_core::{
    partition::{Change, Entry, Op, Request, View},
    store::Record,
};
use embergrid_types::{Key, MapId, Timestamp};

use super::{Verdict, effects::is_hidden, ensure};
use crate::{
    grid,
    payments::{self, COPIED, FORGET_AFTER_MS, LATEST, Payment, SILENT_AFTER_MS},
};

/// The newest event of each card, as the entries of one partition leave it.
#[derive(Default)]
pub(crate) struct Ledger {
    cards: BTreeMap<i64, Newest>,
    /// The time that each card's last event from the future has taken.
    replaced: BTreeMap<i64, i64>,
    pub(crate) silences: u64,
}

struct Newest {
    /// The key of the event's row, until that is removed.
    key: Option<Vec<u8>>,
    shown: Shown,
}

/// The content of a latest row.
#[derive(Clone, Debug, PartialEq)]
struct Shown {
    /// The time and the values of its event.
    event: (i64, [Option<f64>; COPIED.len()]),
    is_silent: bool,
    due: Option<Timestamp>,
}

fn is_named(view: &View, map: MapId, name: &str) -> bool {
    view.maps.get(&map).is_some_and(|view| view.map.name == name)
}

/// Whether it changes a latest row.
pub(super) fn is_latest(view: &View, change: &Change) -> bool {
    change.row().is_some_and(|(map, ..)| is_named(view, map, LATEST))
}

/// The entry as the other oracles judge it.
pub(super) fn without_latest<'a>(view: &View, entry: &'a Entry) -> Cow<'a, Entry> {
    let mut rest = Cow::Borrowed(entry);
    if entry.changes.iter().any(|change| is_latest(view, change)) {
        rest.to_mut().changes.retain(|change| !is_latest(view, change));
    }
    rest
}

fn row<'a>(view: &'a View, map: MapId, value: &'a [u8]) -> RowRef<'a> {
    RowRef::trusted(grid::schema(view, map).unwrap(), value).unwrap()
}

fn time_and_values(row: RowRef<'_>) -> (i64, [Option<f64>; COPIED.len()]) {
    let time = row.i64(row.schema().require("time").unwrap()).unwrap();
    (time, COPIED.map(|name| payments::number(row, name)))
}

fn shown(view: &View, map: MapId, record: &Record) -> Shown {
    let row = row(view, map, record.value());
    let is_silent = row.value(row.schema().require("silent").unwrap()) == Scalar::Bool(true);
    Shown { event: time_and_values(row), is_silent, due: record.expires_at() }
}

impl Ledger {
    /// The entry changes exactly the latest rows that it has to.
    pub(super) fn append(&mut self, view: &View, entry: &Entry, request: Option<&Request>) -> Verdict {
        let rows = |name: &'static str| {
            entry.changes.iter().filter_map(Change::row).filter(move |(map, ..)| is_named(view, *map, name))
        };
        let found = BTreeMap::from_iter(rows(LATEST).map(|(map, old, new)| {
            let key = Key::from_packed(new.or(old).unwrap().key()).unwrap();
            (key.to_string().parse::<i64>().unwrap(), new.map(|new| shown(view, map, new)))
        }));
        let mut changed = Vec::new();
        for (map, old, new) in rows(payments::MAP) {
            let record = new.or(old).unwrap();
            let payment = row(view, map, record.value());
            changed.extend(match request.map(|request| &request.op) {
                Some(Op::Put { value, .. }) if old.is_none() => {
                    self.note_time(Payment::of(payment), Payment::of(row(view, map, value)));
                    self.take_event(record.key(), payment, entry.time, !found.is_empty())
                }
                _ => self.take_change(record.key(), payment, new.is_none()),
            });
        }
        // An expiry may also raise the marks of the horizon.
        if entry.changes.iter().filter(|change| !is_hidden(change)).count() == 1 {
            changed.extend(found.keys().filter_map(|card| self.take_due(*card, entry.time)));
        }
        let present = |card: i64| (card, self.cards.get(&card).map(|newest| newest.shown.clone()));
        let expected = BTreeMap::from_iter(changed.into_iter().map(present));
        ensure(found == expected, || format!("the latest rows are {found:?}, not {expected:?}: {entry:?}"))
    }

    fn note_time(&mut self, stored: Payment, stated: Payment) {
        if stored.time != stated.time {
            self.replaced.insert(stored.card, stored.time);
        }
    }

    /// Returns the card if its row changes, as do the next two. An older event may be taken only behind a
    /// time that was replaced.
    fn take_event(&mut self, key: &[u8], row: RowRef<'_>, now: Timestamp, is_taken: bool) -> Option<i64> {
        let Payment { card, time, .. } = Payment::of(row);
        let is_older = self.cards.get(&card).is_some_and(|newest| newest.shown.event.0 > time);
        if is_older && !(is_taken && self.replaced.get(&card) > Some(&time)) {
            return None;
        }
        let due = Some(Timestamp(now.0 + SILENT_AFTER_MS));
        let shown = Shown { event: time_and_values(row), is_silent: false, due };
        self.cards.insert(card, Newest { key: Some(key.to_vec()), shown });
        Some(card)
    }

    fn take_change(&mut self, key: &[u8], row: RowRef<'_>, is_removal: bool) -> Option<i64> {
        let card = Payment::of(row).card;
        let event = time_and_values(row);
        let newest = self.cards.get_mut(&card).filter(|newest| newest.key.as_deref() == Some(key))?;
        if is_removal {
            newest.key = None;
        }
        (std::mem::replace(&mut newest.shown.event, event) != event).then_some(card)
    }

    /// A card falls silent, and is later forgotten.
    fn take_due(&mut self, card: i64, now: Timestamp) -> Option<i64> {
        let shown = &mut self.cards.get_mut(&card)?.shown;
        let due = shown.due.filter(|due| *due <= now)?;
        if std::mem::replace(&mut shown.is_silent, true) {
            self.cards.remove(&card);
        } else {
            shown.due = Some(Timestamp(due.0 + FORGET_AFTER_MS - SILENT_AFTER_MS));
            self.silences += 1;
        }
        Some(card)
    }
}
