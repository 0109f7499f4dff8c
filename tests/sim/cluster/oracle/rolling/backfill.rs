//! A feature that is added counts the rows that its job has found, and all events since (rule 36).
//!
//! A stored row gets what it would have been served by the rows that were created before it, or nothing where
//! its window reaches back to an expired row (rule 67).

use std::collections::{BTreeMap, BTreeSet};

use embergrid_core::{partition::Entry, store::Record};
use embergrid_types::{Seq, Timestamp};

use super::{
    AHEAD_MS, Ledger, Verdict, created, ensure,
    windows::{Values, agree, complete, expected, nulls, stored},
};
use crate::payments::{self, Input, LATENESS_MS, Payment};

/// The rows that a job has read.
#[derive(Default)]
pub(super) struct Snapshot {
    as_of: Seq,
    /// The horizon when they were read. The job asks for it a little later.
    horizon: Option<i64>,
    /// By card, in the order of their creation, each with the entry that created it.
    rows: BTreeMap<i64, Vec<(Seq, Payment)>>,
    /// The cards whose window states are yet to be rebuilt from them.
    left: BTreeSet<i64>,
    /// The cards that the pass has rebuilt.
    rebuilt: BTreeSet<i64>,
}

impl Ledger {
    /// A job reads the rows of the map, given in the order of their keys, after a barrier at `as_of`. A pass
    /// reads them again for each range of cards, and owes only the cards that had rows each time.
    pub(crate) fn read_by_job(
        &mut self,
        rows: &[Record],
        as_of: Seq,
        Timestamp(now): Timestamp,
        is_again: bool,
    ) {
        let mut snapshot = Snapshot { as_of, horizon: self.horizon, ..Snapshot::default() };
        for row in rows.iter().map(|row| self.row(row.value())) {
            let payment = Payment { answer: self.answers.get(&created(row)).copied(), ..Payment::of(row) };
            snapshot.left.extend((created(row) <= as_of).then_some(payment.card));
            // The job's clock may be behind partition time.
            let event = (payment.time <= now + AHEAD_MS).then_some((created(row), payment));
            snapshot.rows.entry(payment.card).or_default().extend(event);
        }

        for rows in snapshot.rows.values_mut() {
            rows.sort_by_key(|(created, _)| *created);
            let mut newest = i64::MIN;
            for (created, payment) in rows.iter() {
                newest = newest.max(payment.time);
                if newest - payment.time > LATENESS_MS {
                    self.replayed_late.insert(*created);
                }
            }
        }

        if is_again {
            snapshot.left.retain(|card| self.snapshot.left.contains(card));
            snapshot.rebuilt = std::mem::take(&mut self.snapshot.rebuilt);
        }
        self.snapshot = snapshot;
        self.settled = self.ready;
    }

    /// The pass that has read the snapshot reports its partition as finished.
    pub(crate) fn finish_pass(&mut self) {
        self.backfilled_up_to = self.snapshot.as_of;
    }

    pub(super) fn rebuild(&mut self, entry: &Entry, id: i64) -> Verdict {
        let rows = self.snapshot.rows.get(&id).ok_or("a window state is rebuilt from no rows")?;
        let since = self.versions(id).iter().filter(|version| version.seq > self.snapshot.as_of);
        let read =
            rows.iter().filter(|(created, _)| *created <= self.snapshot.as_of).map(|(_, payment)| *payment);
        let counted: Vec<_> = read.chain(since.filter_map(|version| version.event)).collect();
        let mut card = self.card(id);
        card.backfilled.extend(&counted);
        card.counted[self.ready..self.defined].fill(counted);
        self.snapshot.left.remove(&id);
        self.snapshot.rebuilt.insert(id);
        self.store(entry, id, card, None);
        Ok(())
    }

    pub(super) fn activate(&mut self) -> Verdict {
        let Snapshot { as_of, rebuilt, left, .. } = &self.snapshot;
        ensure(left.is_empty(), || format!("features are ready without the window states of {left:?}"))?;
        for (id, versions) in &mut self.cards {
            if !rebuilt.contains(id) && versions[0].seq <= *as_of {
                versions.last_mut().unwrap().card.is_unknown[self.ready..self.defined].fill(true);
            }
        }
        self.seed_horizons[self.ready..self.defined].fill(self.horizon);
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
        self.check_filled(old, new, self.snapshot.as_of)
    }

    /// The last job is done: all features are ready, and no row that a finished pass has read lacks one
    /// without a reason.
    pub(crate) fn check_backfilled(&self, rows: &[Record]) -> Verdict {
        ensure(self.ready == self.defined, || "the backfill is done, and features are not ready".into())?;
        // The row that has made another one late may be gone by now.
        let mut timely =
            rows.iter().filter(|row| !self.replayed_late.contains(&created(self.row(row.value()))));
        timely.try_for_each(|row| self.check_filled(row, row, self.backfilled_up_to))
    }

    /// `new` is `old` with its missing features filled, if the row was created up to the `barrier` of a pass.
    fn check_filled(&self, old: &Record, new: &Record, barrier: Seq) -> Verdict {
        let old = self.row(old.value());
        let new = self.row(new.value());
        (0..self.defined).try_for_each(|stage| {
            let payment = Payment::of(old);
            let backfilled =
                self.backfilled(stage, payment.card, created(old), barrier).unwrap_or_else(|| nulls(stage));
            // A null that was served is a value, and stays.
            let is_missing = |name| old.lacks(old.schema().column(name).unwrap());
            let expected_at = |horizon| -> Values {
                let filled = stored(stage, old).into_iter().zip(complete(
                    stage,
                    backfilled.clone(),
                    &payment,
                    horizon,
                ));
                filled
                    .zip(payments::STAGES[stage])
                    .map(|((stored, filled), feature)| match stored {
                        None if is_missing(feature.name) => filled,
                        _ => stored,
                    })
                    .collect()
            };

            // The job has learned a horizon between that of the snapshot and the present one.
            let expected = expected_at(self.snapshot.horizon);
            let mut values = stored(stage, new).into_iter().zip(&expected).zip(expected_at(self.horizon));
            let fits = values.all(|((value, most), least)| {
                [*most, least].into_iter().any(|one| agree(&vec![value], &vec![one]))
            });
            ensure(fits, || {
                let rows = self.snapshot.rows.get(&Payment::of(old).card);
                format!("a wrong backfill of stage {stage}: {new:?} lacks {expected:?}, by {rows:?}")
            })
        })
    }

    /// The features of a row by the snapshot alone. No job is about the first stage.
    fn backfilled(&self, stage: usize, card: i64, created: Seq, barrier: Seq) -> Option<Values> {
        if stage == 0 || created > barrier {
            return None;
        }

        let rows = self.snapshot.rows.get(&card)?;
        let at = rows.iter().position(|(seq, _)| *seq == created)?;
        let earlier = Vec::from_iter(rows[..at].iter().map(|(_, payment)| *payment));
        let payment = &rows[at].1;
        let mut values = expected(stage, &earlier, payment);

        // A row that was answered without a score cannot be told from history, and gets no feature over
        // scores.
        for (value, feature) in values.iter_mut().zip(payments::STAGES[stage]) {
            if feature.of == Input::Risk && payment.value(Input::Risk).is_none() {
                *value = None;
            }
        }
        Some(values)
    }
}
