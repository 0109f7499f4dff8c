//! "The latest row of a card shows its newest event, and each silence is reported once, and no other" (protocol rule 101). That no
//! report stays away is in `expiry`.

use std::borrow::Cow;
use std::collections::BTreeMap;

use embergrid_base::row::{RowRef, Scalar};
use embergrid_base::types::{Key, MapId, Timestamp};
use embergrid_core::partition::{Change, Entry, View, WindowChange};
use embergrid_core::store::Record;

use super::{Verdict, ensure};
use crate::grid;
use crate::payments::{self, COPIED, LATEST, Payment, SILENT_AFTER_MS};

/// The newest event of each card, as the entries of one partition leave it.
#[derive(Default)]
pub(crate) struct Ledger {
    cards: BTreeMap<i64, Newest>,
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
    time: i64,
    values: [Option<f64>; COPIED.len()],
    /// None once the silence is reported.
    silent_at: Option<Timestamp>,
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

fn row<'a>(view: &'a View, map: MapId, record: &'a Record) -> RowRef<'a> {
    RowRef::trusted(grid::schema(view, map).unwrap(), record.value()).unwrap()
}

fn shown(row: RowRef<'_>, silent_at: Option<Timestamp>) -> Shown {
    let time = row.i64(row.schema().require("time").unwrap()).unwrap();
    Shown { time, values: COPIED.map(|name| payments::number(row, name)), silent_at }
}

impl Ledger {
    /// The entry changes exactly the latest rows that it has to.
    pub(super) fn append(&mut self, view: &View, entry: &Entry) -> Verdict {
        let is_event = entry
            .changes
            .iter()
            .any(|change| matches!(change, Change::Window { change: WindowChange::Event(_), .. }));
        let (mut expected, mut found) = (BTreeMap::new(), BTreeMap::new());
        for (map, old, new) in entry.changes.iter().filter_map(Change::row) {
            if is_named(view, map, payments::MAP) {
                let record = new.or(old).unwrap();
                let (key, row) = (record.key().to_vec(), row(view, map, record));
                expected.extend(match new {
                    Some(_) if is_event => self.take_event(key, row, entry.time),
                    _ => self.take_change(key, row, new.is_none()),
                });
            } else if is_named(view, map, LATEST) {
                let new = new.ok_or_else(|| format!("a latest row is removed: {entry:?}"))?;
                let card: i64 = Key::from_packed(new.key()).unwrap().to_string().parse().unwrap();
                let row = row(view, map, new);
                let is_silent = row.value(row.schema().require("silent").unwrap()) == Scalar::Bool(true);
                found.insert(card, shown(row, new.expires_at().filter(|_| !is_silent)));
                if entry.changes.len() == 1 {
                    expected.extend(self.take_silence(card, entry.time));
                }
            }
        }
        ensure(found == expected, || format!("the latest rows are {found:?}, not {expected:?}: {entry:?}"))
    }

    fn take_event(&mut self, key: Vec<u8>, row: RowRef<'_>, now: Timestamp) -> Option<(i64, Shown)> {
        let (card, shown) = (Payment::of(row).card, shown(row, Some(Timestamp(now.0 + SILENT_AFTER_MS))));
        if self.cards.get(&card).is_some_and(|newest| newest.shown.time > shown.time) {
            return None;
        }
        self.cards.insert(card, Newest { key: Some(key), shown: shown.clone() });
        Some((card, shown))
    }

    fn take_change(&mut self, key: Vec<u8>, row: RowRef<'_>, is_removal: bool) -> Option<(i64, Shown)> {
        let card = Payment::of(row).card;
        let newest = self.cards.get_mut(&card).filter(|newest| newest.key.as_ref() == Some(&key))?;
        newest.key.take_if(|_| is_removal);
        let shown = shown(row, newest.shown.silent_at);
        (std::mem::replace(&mut newest.shown, shown.clone()) != shown).then_some((card, shown))
    }

    fn take_silence(&mut self, card: i64, now: Timestamp) -> Option<(i64, Shown)> {
        let shown = &mut self.cards.get_mut(&card)?.shown;
        shown.silent_at.take_if(|at| *at <= now)?;
        self.silences += 1;
        Some((card, shown.clone()))
    }
}
