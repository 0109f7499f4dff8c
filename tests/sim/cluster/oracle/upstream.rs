//! The three promises of a map of events whose [origin](crate::cluster::upstream) keeps changing:
//!
//! 1. No served value ever changes.
//! 2. Each event counts once.
//! 3. A copy of a feature, whenever it is added, equals the served feature or is missing.
//!
//! The first two are checked at every entry. The third is checked in the end, because only then is it known
//! whether a partition has lost entries, and by the first a value that a backfill has stored is still there,
//! unless its row has expired.

use std::collections::BTreeMap;

use embergrid_base::row::{BACKFILL, CONTEXT, LABELS_ADMITTED, LABELS_SENT, RowRef, Scalar};
use embergrid_core::{
    partition::{Change, Entry, View},
    store::Record,
};
use embergrid_types::Key;

use super::{History, Oracles, Verdict, ensure};
use crate::{
    cluster::{
        Seen,
        upstream::{Event, Events},
    },
    grid,
    orders::{
        self, CARD_FEATURES, COPIES, FRAUD_FEATURES, LATENESS_MS, SALES_FEATURES, Setup, TABLE_LABELS,
        WINDOW_MS, copy_name,
    },
    purchases::{integer, value},
};

/// The columns in which the grid notes its own progress with a row.
const BOOKKEEPING: [&str; 3] = [BACKFILL, LABELS_SENT, LABELS_ADMITTED];

/// The orders of one generation of a partition.
#[derive(Default)]
pub(crate) struct Ledger {
    /// The time and the amount of each card's events, in the order of their admission.
    cards: BTreeMap<i64, Vec<(i64, i64)>>,
    /// The last version of each row that a key has had. A key has several rows only if it was inserted again
    /// after an expiry.
    rows: BTreeMap<Key, Vec<Record>>,
}

impl Ledger {
    /// An entry is committed, which leaves the partition with this view.
    pub(super) fn append(&mut self, view: &View, entry: &Entry) -> Verdict {
        for change in &entry.changes {
            let Some((map, old, new)) = change.row() else { continue };
            if view.maps.get(&map).is_none_or(|of| of.map.name != orders::MAP) {
                continue;
            }
            let Some(new) = new else {
                ensure(matches!(change, Change::Expire { .. }), || {
                    format!("an event is removed: {entry:?}")
                })?;
                continue;
            };

            let rows = self.rows.entry(Key::from_packed(new.key()).unwrap()).or_default();
            if let Some(old) = old {
                *rows.last_mut().unwrap() = new.clone();
                check_served_values(order(view, old), order(view, new))?;
                check_revision(order(view, old), order(view, new))?;
            } else {
                rows.push(new.clone());
                self.count(order(view, new))?;
            }
        }
        Ok(())
    }

    /// A new row counts the earlier events of its card, each once, with the amounts of their first writes.
    fn count(&mut self, row: RowRef<'_>) -> Verdict {
        let time = integer(row, "time").unwrap();
        let earlier = self.cards.entry(integer(row, "card").unwrap()).or_default();

        let is_too_late = earlier.iter().any(|(other, _)| other - time > LATENESS_MS);
        let in_window = earlier.iter().filter(|(other, _)| (0..WINDOW_MS).contains(&(time - other)));
        let amounts: Vec<i64> = in_window.map(|(_, amount)| *amount).collect();
        let expected =
            if is_too_late { [None, None] } else { [Some(amounts.len() as i64), Some(amounts.iter().sum())] };

        let served = [integer(row, "card_count"), integer(row, "card_sum")];
        ensure(served == expected, || {
            format!("an event does not count once: the count and the sum are not {expected:?} in {row:?}")
        })?;
        earlier.push((time, integer(row, "amount").unwrap()));
        Ok(())
    }
}

fn order<'a>(view: &'a View, record: &'a Record) -> RowRef<'a> {
    let schema = grid::schema(view, grid::map_id(view, orders::MAP)).unwrap();
    RowRef::trusted(schema, record.value()).unwrap()
}

/// A change of a row touches only its labels, and fills in a late score or a copy.
fn check_served_values(old: RowRef<'_>, new: RowRef<'_>) -> Verdict {
    for (at, column) in new.schema().columns().iter().enumerate() {
        let name = column.name.as_str();

        // The names of a label's times begin with its own.
        let is_label = TABLE_LABELS.iter().chain(&["is_deleted"]).any(|label| name.starts_with(label));
        let is_filled_later =
            (name == "risk" && old.is_null(at)) || (name.contains("_copy") && old.lacks(at));
        let may_change = is_label || is_filled_later || BOOKKEEPING.contains(&name);
        ensure(may_change || old.value(at) == new.value(at), || {
            format!("the served value of `{name}` changes: {old:?} becomes {new:?}")
        })?;
    }
    Ok(())
}

/// A change that is delivered again does not set the labels back, after which they would count a second time.
fn check_revision(old: RowRef<'_>, new: RowRef<'_>) -> Verdict {
    ensure(integer(old, "revision") <= integer(new, "revision"), || {
        format!("a label does not count once: {old:?} goes back to {new:?}")
    })
}

impl Oracles {
    /// In the end the map has had exactly the events of its origin, and their copies equal what was served.
    pub(crate) fn check_upstream(
        &self,
        view: &View,
        setup: Setup,
        events: &Events,
        seen: &mut Seen,
    ) -> Verdict {
        let ledgers = self.partitions.iter().map(|history| &history.timeline().orders);
        let stored: BTreeMap<&Key, &Vec<Record>> = ledgers.flat_map(|ledger| &ledger.rows).collect();
        let may_be_skipped = |event: &Event| event.is_of_snapshot && setup.has_ttl;
        for (key, event) in &events.by_key {
            ensure(stored.contains_key(key) || may_be_skipped(event), || {
                format!("an event does not count once: {event:?} has never had a row")
            })?;
        }

        // A partition that has lost entries reads their records again, and the merchants then count those
        // twice.
        let compares_merchants = setup.has_one_writer && !self.partitions.iter().any(History::is_waived);
        let map = grid::map_id(view, orders::MAP);
        for (key, records) in stored {
            let rows: Vec<RowRef<'_>> = records.iter().map(|record| order(view, record)).collect();
            let event = events.by_key.get(key).filter(|event| rows.len() <= event.inserts);
            let event =
                event.ok_or_else(|| format!("an event does not count once: {key:?} has had {rows:?}"))?;
            seen.orders += 1;
            seen.resynced_orders += u64::from(event.is_of_snapshot);

            if !may_be_skipped(event) {
                check_first_write(event, rows[0])?;
            }
            if self.of(self.partition_of(key)).timeline().rows.contains_key(&(map, key.packed().to_vec())) {
                check_labels(event, rows[rows.len() - 1])?;
            }

            for row in rows {
                seen.equal_copies += check_copies(row, &CARD_FEATURES, &mut seen.missing_copies)?;

                // A row that has missed a read was served no value to compare with, and the rows of a
                // snapshot are in flight together.
                if compares_merchants && value(row, CONTEXT) == Scalar::Str("served") && !event.is_of_snapshot
                {
                    for features in [&SALES_FEATURES, &FRAUD_FEATURES] {
                        seen.equal_context_copies += check_copies(row, features, &mut seen.missing_copies)?;
                    }
                }
            }
        }
        Ok(())
    }
}

/// The fixed columns are those of the change that has made the event.
fn check_first_write(event: &Event, row: RowRef<'_>) -> Verdict {
    let is_first = integer(row, "amount") == Some(event.first.amount)
        && integer(row, "time") == Some(event.first.time.0);
    ensure(is_first, || format!("{row:?} is not the first write of {event:?}"))
}

/// The labels have followed the origin.
fn check_labels(event: &Event, row: RowRef<'_>) -> Verdict {
    let is_true = |label| value(row, label) == Scalar::Bool(true);
    let follows = value(row, "status") == Scalar::Str(event.last.status)
        && integer(row, "revision") == Some(event.last.revision)
        && is_true("is_fraud") == event.last.is_fraud
        && is_true("is_deleted") == event.is_deleted;
    ensure(follows, || format!("{row:?} lacks the last labels of {event:?}"))
}

/// Returns the number of copies that equal their served feature, and counts the others, which must be
/// missing.
fn check_copies(row: RowRef<'_>, features: &[(&str, &str)], missing: &mut u64) -> Result<u64, String> {
    let mut equal = 0;
    for (feature, _) in features {
        for copy in 1..=COPIES {
            let name = copy_name(feature, copy);
            if row.lacks(row.schema().require(&name).unwrap()) {
                *missing += 1;
                continue;
            }
            ensure(value(row, &name) == value(row, feature), || {
                format!("the copy `{name}` differs from the served feature: {row:?}")
            })?;
            equal += 1;
        }
    }
    Ok(equal)
}
