//! "A row's rolling features count exactly the earlier committed events of its entity" (protocol rules 27 to
//! 36).
//!
//! The oracle keeps each card's payments in lists, taken from the rows in the log. It reads neither packed
//! events nor window states. A row that has counted an event which was lost, rejected or committed after it
//! disagrees with the lists.
//!
//! A payment is listed with the score and the decision of the entry that has created it. So a row also
//! disagrees if it has missed an earlier decision, or counted a score that came later (rule 118).

mod backfill;
mod reads;
mod windows;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use backfill::Snapshot;
use embergrid_base::row::{CREATED, RowRef, Schema};
use embergrid_core::{
    partition::{Change, Entry, Op, Request, View, WindowChange},
    store::Record,
};
use embergrid_types::{Key, KeyRef, Seq};
use windows::{agree, complete, expected, in_time, is_too_late, nulls, stored};

use super::{Verdict, ensure};
use crate::{
    cluster::Seen,
    payments::{self, Answer, LATENESS_MS, Payment, STAGES, number},
};

/// How far an event may be ahead of partition time.
const AHEAD_MS: i64 = 60_000;

/// The payments of one generation of a partition.
#[derive(Default)]
pub(crate) struct Ledger {
    schema: Option<Arc<Schema>>,
    /// So many stages of features exist, are ready, and were ready when all uncommitted events were admitted.
    defined: usize,
    ready: usize,
    settled: usize,
    cards: BTreeMap<i64, Vec<Version>>,
    /// The answer to each payment, by the entry that has created it.
    answers: BTreeMap<Seq, Answer>,
    /// What a backfill has read last.
    snapshot: Snapshot,
    /// The barrier of the last finished pass. Another pass may begin while that one's report is in flight,
    /// and need not finish.
    backfilled_up_to: Seq,
    /// The rows that a job has found to be too late, by the entries that created them.
    replayed_late: BTreeSet<Seq>,
    /// The latest time of an expired row, rounded up to seconds: now, and when each stage became ready.
    horizon: Option<i64>,
    seed_horizons: [Option<i64>; STAGES.len()],
    pub(crate) seen: Seen,
}

/// A card after one of its changes.
struct Version {
    seq: Seq,
    card: Card,
    /// The event, if the change was one.
    event: Option<Payment>,
}

#[derive(Clone, Debug, Default)]
struct Card {
    /// What the features of each stage count.
    counted: [Vec<Payment>; STAGES.len()],
    /// A backfill found no row of it. Its events from about the time when the stage was added may count or
    /// not.
    is_unknown: [bool; STAGES.len()],
    /// All that backfills have folded. A corrected row may be newer than any event.
    backfilled: Vec<Payment>,
    /// The events from the future, with the times that they have taken.
    replaced: Vec<Payment>,
    kept_until: i64,
}

impl Card {
    /// Whether a payment may get these values. `horizon` is that of the stage's backfill.
    fn allows(
        &self,
        stage: usize,
        payment: &Payment,
        values: &windows::Values,
        horizon: Option<i64>,
    ) -> bool {
        let is = |expected| agree(values, &complete(stage, expected, payment, horizon));
        let is_in_time = || is(in_time(stage, &self.counted[stage], payment));
        let is_null = *values == nulls(stage);
        if is_too_late(&self.counted[0], payment) {
            // Nulls remain right: another event or a backfill may have dropped the fallback.
            return is_null
                || self.is_served_by_fallback(payment) && (self.is_unknown[stage] || is_in_time());
        }
        // It may have been admitted before the backfill's entry, or after it.
        is_null && is_too_late(&self.backfilled, payment)
            || self.is_unknown[stage]
            || is(expected(stage, &self.counted[stage], payment))
            // The fallback may lack a corrected row that is ahead.
            || !self.replaced.is_empty() && is_in_time()
    }

    /// Whether only events whose times were replaced make a payment too late.
    fn is_served_by_fallback(&self, payment: &Payment) -> bool {
        let mut ahead = self.counted[0].iter().filter(|other| other.time - payment.time > LATENESS_MS);
        ahead.all(|outlier| self.replaced.contains(outlier))
    }
}

impl Ledger {
    /// An entry is committed, which leaves the partition with this view.
    pub(super) fn append(&mut self, view: &View, entry: &Entry, request: Option<&Request>) -> Verdict {
        let Some(of) = view.maps.values().find(|of| of.map.name == payments::MAP) else { return Ok(()) };
        self.defined = payments::stages(&of.map);
        if std::mem::replace(&mut self.schema, of.map.schema().cloned()).is_none() {
            self.ready = self.defined;
            self.settled = self.defined;
        }

        let mut changes =
            entry.changes.iter().filter(|change| change.row().is_none_or(|(map, ..)| map == of.map.id));
        changes.try_for_each(|change| match change {
            Change::Put { old: None, new, .. } => self.event(entry, request, new),
            Change::Scored { old, new, .. } if is_backfill(old, new) => self.filled(old, new),
            Change::Put { old: Some(old), new, .. }
            | Change::Scored { old, new, .. }
            | Change::Metadata { old, new, .. } => self.keeps_features(old, new),
            Change::Expire { old, .. } => {
                let time = Payment::of(self.row(old.value())).time.min(entry.time.0 + AHEAD_MS);
                self.horizon = self.horizon.max(Some(time.unsigned_abs().next_multiple_of(1_000) as i64));
                Ok(())
            }
            // The definition of a cut-over follows its catalog.
            Change::Define { .. } if matches!(entry.changes[0], Change::Define { .. }) => self.activate(),
            Change::Window { change: WindowChange::Backfill(of), .. } => self.rebuild(entry, card_of(of)),
            Change::Window { change: WindowChange::Drop(of), .. } => self.forget(entry, card_of(of)),
            _ => Ok(()),
        })
    }

    /// Whether a write has to be rejected for its time.
    pub(super) fn rejects(&self, op: &Op, entry: &Entry) -> bool {
        payments::rejects_future(self.defined)
            && self.stated(op).is_some_and(|payment| payment.time > entry.time.0 + AHEAD_MS)
    }

    fn versions(&self, card: i64) -> &[Version] {
        self.cards.get(&card).map_or(&[], Vec::as_slice)
    }

    fn card(&self, id: i64) -> Card {
        self.versions(id).last().map(|version| version.card.clone()).unwrap_or_default()
    }

    fn row<'a>(&'a self, value: &'a [u8]) -> RowRef<'a> {
        RowRef::new(self.schema.as_ref().unwrap(), value).unwrap()
    }

    fn stated(&self, op: &Op) -> Option<Payment> {
        let Op::Put { value, .. } = op else { return None };
        Some(Payment::of(self.row(value)))
    }

    fn event(&mut self, entry: &Entry, request: Option<&Request>, new: &Record) -> Verdict {
        let row = self.row(new.value());
        let payment = Payment::of(row);
        let seq = entry.position.seq;
        let stated = request.and_then(|request| self.stated(&request.op)).ok_or("nobody has paid")?;
        let is_timely = payment.time <= entry.time.0 + AHEAD_MS
            && (payment == stated || stated.time > payment.time + AHEAD_MS);
        ensure(is_timely, || format!("{stated:?} is stored as {payment:?}"))?;
        ensure(created(row) == seq, || format!("{row:?} was created by entry {seq}"))?;
        let mut card = self.card(payment.card);
        for stage in 0..self.defined {
            let values = stored(stage, row);
            let fits = stage >= self.settled && values == nulls(stage)
                || stage < self.ready && card.allows(stage, &payment, &values, self.seed_horizons[stage]);
            ensure(fits, || {
                let expected = expected(stage, &card.counted[stage], &payment);
                let expected = if stage < self.ready { expected } else { nulls(stage) };
                format!(
                    "wrong features of stage {stage}: {values:?}, not {expected:?}, for {payment:?} of {card:?}"
                )
            })?;
        }

        let is_replaced = payment != stated;
        let answer = Answer::of(row);
        let payment = Payment { answer: Some(answer), ..payment };
        let counts_declines = number(row, "declines").is_some_and(|declines| declines > 0.0);
        self.answers.insert(seq, answer);
        self.seen.after_declines += u64::from(counts_declines);
        self.seen.payments += 1;
        self.seen.too_late += u64::from(is_too_late(&card.counted[0], &payment));
        card.counted[..self.defined].iter_mut().for_each(|counted| counted.push(payment));
        card.replaced.extend(is_replaced.then_some(payment));
        self.store(entry, payment.card, card, Some(payment));
        Ok(())
    }

    fn keeps_features(&self, old: &Record, new: &Record) -> Verdict {
        let old = self.row(old.value());
        let new = self.row(new.value());
        let is_kept = created(old) == created(new) && old.features().eq(new.features());
        ensure(is_kept, || format!("a later write changes the features: {old:?} becomes {new:?}"))
    }

    fn forget(&mut self, entry: &Entry, id: i64) -> Verdict {
        let is_idle = self.card(id).kept_until <= entry.time.0;
        ensure(is_idle, || format!("card {id} is dropped, and is not idle"))?;
        self.seen.idle_dropped += 1;
        self.store(entry, id, Card::default(), None);
        Ok(())
    }

    fn store(&mut self, entry: &Entry, id: i64, mut card: Card, event: Option<Payment>) {
        let longest_ms = payments::features(self.defined).map(|feature| feature.window_ms).max().unwrap();
        card.kept_until = entry.time.0 + longest_ms + LATENESS_MS + AHEAD_MS;
        self.cards.entry(id).or_default().push(Version { seq: entry.position.seq, card, event });
    }
}

/// Whether a change that keeps the row's version leaves its scores alone too.
pub(super) fn is_backfill(old: &Record, new: &Record) -> bool {
    old.row_version() == new.row_version()
        && old.unscored() == new.unscored()
        && old.lineage().eq(new.lineage())
}

fn created(row: RowRef<'_>) -> Seq {
    Seq(number(row, CREATED).unwrap_or(0.0) as u64)
}

fn card_of(window_state: &Record) -> i64 {
    let key = Key::from_packed(window_state.key()).unwrap();
    let KeyRef::Bytes(digits) = key.payload() else { panic!("{key} is no entity") };
    card_in(digits)
}

fn card_in(affinity: &[u8]) -> i64 {
    std::str::from_utf8(affinity).unwrap().parse().unwrap()
}
