//! A feature that is added counts the rows that its job has found, and all events since (rule 36).

use std::collections::{BTreeMap, BTreeSet};

use embergrid_base::types::{Seq, Timestamp};
use embergrid_core::partition::Entry;
use embergrid_core::store::Record;

use super::windows::{Values, agree, expected, in_time, is_too_late, nulls, stored};
use super::{AHEAD_MS, Card, Ledger, Verdict, Version, created, ensure};
use crate::payments::{self, Payment};

/// The rows that a job has read.
#[derive(Default)]
pub(super) struct Snapshot {
    as_of: Seq,
    /// By card, then by the entry that created them.
    rows: BTreeMap<i64, BTreeMap<Seq, Payment>>,
    /// The rows that have any feature.
    with_features: BTreeSet<Seq>,
    /// The cards whose window states are yet to be rebuilt from them.
    left: BTreeSet<i64>,
}

impl Ledger {
    /// A job reads the rows of the map, after a barrier at `as_of`.
    pub(crate) fn read_by_job(&mut self, rows: &[Record], as_of: Seq, Timestamp(now): Timestamp) {
        let mut snapshot = Snapshot { as_of, ..Snapshot::default() };
        for row in rows.iter().map(|row| self.row(row.value())).filter(|row| created(*row) <= as_of) {
            let payment = Payment::of(row);
            let of_card = snapshot.rows.entry(payment.card).or_default();
            snapshot.left.insert(payment.card);
            if (0..self.defined).any(|stage| stored(stage, row) != nulls(stage)) {
                snapshot.with_features.insert(created(row));
            }
            // The job's clock may be behind partition time.
            if payment.time <= now + AHEAD_MS {
                of_card.insert(created(row), payment);
            } else if !payments::refuses_future(self.defined) {
                of_card.insert(created(row), Payment { time: now, ..payment });
            }
        }
        (self.snapshot, self.settled) = (snapshot, self.ready);
    }

    pub(super) fn rebuild(&mut self, entry: &Entry, id: i64) -> Verdict {
        let rows = self.snapshot.rows.get(&id).ok_or("a window state is rebuilt from no rows")?;
        let since = self.versions(id).iter().filter(|version| version.seq > self.snapshot.as_of);
        let counted: Vec<_> =
            rows.values().copied().chain(since.filter_map(|version| version.event)).collect();
        let mut card = self.card(id);
        card.backfilled.extend(&counted);
        card.counted[self.ready..self.defined].fill(counted);
        self.snapshot.left.remove(&id);
        self.store(entry, id, card, None);
        Ok(())
    }

    pub(super) fn activate(&mut self) -> Verdict {
        let Snapshot { as_of, rows, left, .. } = &self.snapshot;
        ensure(left.is_empty(), || format!("features are ready without the window states of {left:?}"))?;
        for (id, versions) in &mut self.cards {
            if !rows.contains_key(id) && versions[0].seq <= *as_of {
                versions.last_mut().unwrap().card.is_unknown[self.ready..self.defined].fill(true);
            }
        }
        self.ready = self.defined;
        self.seen.backfills += 1;
        Ok(())
    }

    /// A job has changed a row: it has filled what was null, and nothing else.
    pub(super) fn filled(&mut self, old: &Record, new: &Record) -> Verdict {
        self.seen.backfilled += 1;
        let written = |row: &Record| {
            let value = self.row(row.value());
            (Payment::of(value), created(value), payments::number(value, "risk"), row.expires_at())
        };
        ensure(written(old) == written(new), || format!("a backfill makes {new:?} of {old:?}"))?;
        self.check_filled(old, new)
    }

    /// The last job is done: all features are ready, and no row lacks one.
    pub(crate) fn check_backfilled(&self, rows: &[Record]) -> Verdict {
        ensure(self.ready == self.defined, || "the backfill is done, and features are not ready".into())?;
        rows.iter().try_for_each(|row| self.check_filled(row, row))
    }

    fn check_filled(&self, old: &Record, new: &Record) -> Verdict {
        let (old, new) = (self.row(old.value()), self.row(new.value()));
        (0..self.defined).try_for_each(|stage| {
            let backfilled = self.backfilled(stage, Payment::of(old).card, created(old));
            let allowed =
                backfilled.unwrap_or_else(|| [nulls(stage), nulls(stage)]).map(|backfilled| -> Values {
                    stored(stage, old)
                        .into_iter()
                        .zip(backfilled)
                        .map(|(stored, backfilled)| stored.or(backfilled))
                        .collect()
                });
            ensure(allowed.iter().any(|expected| agree(&stored(stage, new), expected)), || {
                let rows = self.snapshot.rows.get(&Payment::of(old).card);
                format!("a wrong backfill of stage {stage}: {new:?} has none of {allowed:?}, by {rows:?}")
            })
        })
    }

    /// The features of a row by the snapshot alone, and those if the rows ahead of it count as outliers. No job is about the first stage.
    fn backfilled(&self, stage: usize, card: i64, created: Seq) -> Option<[Values; 2]> {
        let rows = self.snapshot.rows.get(&card).filter(|_| stage > 0)?;
        let earlier: Vec<Payment> = rows.range(..created).map(|(_, payment)| *payment).collect();
        let payment = rows.get(&created)?;
        // There are no outliers among rows that are counted as their clients first stated them.
        let Card { counted, replaced, .. } = self.card(card);
        let is_as_stated = |(created, row): (&Seq, &Payment)| {
            let is_its_event = |version: &Version| version.seq == *created && version.event == Some(*row);
            counted[0].contains(row) && self.versions(card).iter().any(is_its_event)
        };
        // Unless an earlier job has given features to a row that they make too late, as it does if its clock is behind.
        let shows_outliers = |(created, row): (&Seq, &Payment)| {
            self.snapshot.with_features.contains(created)
                && rows.range(..created).any(|(_, earlier)| is_too_late(&[*earlier], row))
        };
        let is_regular =
            replaced.is_empty() && rows.iter().all(is_as_stated) && !rows.iter().any(shows_outliers);
        let passed_over = if is_regular { expected } else { in_time };
        Some([expected(stage, &earlier, payment), passed_over(stage, &earlier, payment)])
    }
}
