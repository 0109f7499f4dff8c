//! The one history of a partition: what is committed anywhere is committed everywhere, once, and for ever.
//! The other oracles stand on it.

use std::{collections::BTreeMap, sync::Arc};

use embergrid_core::{
    partition::{Answer, Change, Entry, Request, View},
    store::Record,
};
use embergrid_types::{CatalogVersion, Epoch, Generation, MapId, Position, RequestId, Seq, SessionId};

use super::{
    Verdict, alterations, chain, cutover, decisions, effects, ensure, latest, once, processors, reasons,
    recoveries::OfferedLog, rolling, scores, sources, stored_events, upstream,
};
use crate::{orders, payments, purchases, readings};

pub(crate) type Rows = BTreeMap<(MapId, Vec<u8>), Record>;

/// The history of one partition, by generation.
#[derive(Default)]
pub(crate) struct History {
    generation: Generation,
    /// When it was lost last.
    lost_us: Option<u64>,
    is_lost: bool,
    /// The epoch in which the generation began.
    since: Epoch,
    pub(super) timelines: BTreeMap<Generation, Timeline>,
    empty: Timeline,
}

/// One generation of a partition, as its replicas publish it.
#[derive(Default)]
pub(crate) struct Timeline {
    /// With those that it has inherited.
    pub(crate) entries: Vec<Arc<Entry>>,
    /// Where it began, if that was by a recovery.
    start: Option<Position>,
    /// As the entries leave them.
    pub(crate) rows: Rows,
    pub(super) view: Arc<View>,
    pub(super) answers: BTreeMap<RequestId, Answer>,
    /// Sessions that were evicted, and the highest number below which requests of theirs are rejected.
    evicted: BTreeMap<SessionId, u64>,
    pub(super) revisions: BTreeMap<MapId, u32>,
    pub(crate) canary_rows: u64,
    pub(crate) chained_rows: u64,
    pub(crate) scored_late: u64,
    pub(crate) expired: u64,
    pub(crate) ledger: rolling::Ledger,
    pub(crate) latest: latest::Ledger,
    pub(crate) sources: sources::Ledger,
    pub(crate) orders: upstream::Ledger,
    pub(crate) updates: processors::Ledger,
    pub(crate) tickets: alterations::Ledger,
}

impl History {
    /// The last entry that is committed.
    pub(crate) fn last(&self) -> Option<Position> {
        self.timeline().last()
    }

    /// The present generation.
    pub(crate) fn timeline(&self) -> &Timeline {
        self.timelines.get(&self.generation).unwrap_or(&self.empty)
    }

    pub(super) fn generation(&self) -> Generation {
        self.generation
    }

    pub(crate) fn timelines(&self) -> impl Iterator<Item = &Timeline> {
        self.timelines.values()
    }

    pub(crate) fn of(&self, generation: Generation) -> Option<&Timeline> {
        self.timelines.get(&generation)
    }

    pub(crate) fn is_lost(&self) -> bool {
        self.is_lost
    }

    /// Whether it lost its rows in this run.
    pub(crate) fn is_waived(&self) -> bool {
        self.is_lost || self.generation > Generation(1)
    }

    /// Whether the present generation was recovered from a copy that lacked committed entries.
    pub(super) fn has_lost_entries(&self) -> bool {
        let present = self.timeline();
        let is_lost =
            |timeline: &Timeline| timeline.entries.last().is_some_and(|last| !present.is_here(last.position));
        present.start.is_some() && self.timelines().any(is_lost)
    }

    pub(super) fn lost_us(&self) -> Option<u64> {
        self.lost_us
    }

    pub(super) fn since_epoch(&self) -> Epoch {
        self.since
    }

    pub(super) fn lose(&mut self, now_us: u64) {
        self.lost_us = Some(now_us);
        self.is_lost = true;
    }

    /// It begins anew, empty.
    pub(super) fn reset(&mut self, generation: Generation, since: Epoch) {
        self.generation = generation;
        self.since = since;
        self.is_lost = false;
    }

    /// A generation begins with the entries of this log.
    pub(super) fn inherit(
        &mut self,
        start: Position,
        log: &OfferedLog,
        requests: &BTreeMap<RequestId, Request>,
        views: &BTreeMap<CatalogVersion, Arc<View>>,
    ) -> Verdict {
        let before = self.of(log.committed.generation).unwrap_or(&self.empty);
        let mut timeline = Timeline { start: Some(start), ..Timeline::default() };
        for entry in before.upto(log.committed.seq).iter().chain(&log.tail) {
            timeline.append(entry, requests, views)?;
        }
        self.timelines.insert(start.generation, timeline);
        Ok(())
    }

    /// What was answered to a request, in whatever generation.
    pub(crate) fn answer(&self, id: RequestId) -> Option<&Answer> {
        self.timelines.values().rev().find_map(|timeline| timeline.answers.get(&id))
    }

    /// Whether the answer to a request was evicted, or would have been.
    pub(super) fn is_evicted(&self, id: RequestId) -> bool {
        let below = |timeline: &Timeline| timeline.evicted.get(&id.session).copied();
        self.timelines.values().filter_map(below).any(|below| id.number < below)
    }

    pub(super) fn published(
        &mut self,
        entry: &Arc<Entry>,
        requests: &BTreeMap<RequestId, Request>,
        views: &BTreeMap<CatalogVersion, Arc<View>>,
    ) -> Verdict {
        if self.generation == Generation::default() {
            self.generation = entry.position.generation;
        }

        let timeline = self.timelines.entry(entry.position.generation).or_default();
        let seq = entry.position.seq;
        let last = timeline.last().unwrap_or_default().seq;
        let published = if seq <= last { timeline.upto(seq).last() } else { None };
        match published {
            Some(first) if Arc::ptr_eq(first, entry) => Ok(()),
            Some(first) => ensure(first == entry, || format!("committed are both {first:?} and {entry:?}")),
            None => {
                ensure(seq.0 == last.0 + 1, || format!("a gap before {entry:?}"))?;
                timeline.append(entry, requests, views)
            }
        }
    }
}

impl Timeline {
    pub(crate) fn last(&self) -> Option<Position> {
        self.entries.last().map(|entry| entry.position).max(self.start)
    }

    pub(crate) fn upto(&self, seq: Seq) -> &[Arc<Entry>] {
        // Only a recovery skips seqs, so the search is rarely needed.
        match self.entries.get(..seq.0 as usize) {
            Some(entries @ [.., last]) if last.position.seq == seq => entries,
            _ => &self.entries[..self.entries.partition_point(|entry| entry.position.seq <= seq)],
        }
    }

    fn append(
        &mut self,
        entry: &Arc<Entry>,
        requests: &BTreeMap<RequestId, Request>,
        views: &BTreeMap<CatalogVersion, Arc<View>>,
    ) -> Verdict {
        if let Some(last) = self.entries.last() {
            let follows = last.position < entry.position && last.time <= entry.time;
            ensure(follows, || format!("{entry:?} after {last:?}"))?;
        }
        let request = entry.answered.as_ref().and_then(|answered| requests.get(&answered.id));
        self.latest.append(&self.view, entry, request)?;
        let whole = entry;
        let rest = latest::without_latest(&self.view, entry);
        let entry = &*rest;
        match &entry.answered {
            None if entry.changes.is_empty() && !whole.changes.is_empty() => {}
            Some(answered) => {
                let request = requests.get(&answered.id);
                let request = request.ok_or_else(|| format!("nobody asked for {entry:?}"))?;
                once::first_answer(&mut self.answers, answered)?;
                effects::explained(self, request, &answered.answer, entry)?;
            }
            None => effects::spontaneous(self, entry)?,
        }
        for change in &whole.changes {
            self.change(change, entry, views)?;
        }
        ensure(entry.view == self.view.version, || format!("not at {}: {entry:?}", self.view.version))?;
        self.ledger.append(&self.view, entry, request)?;
        self.tickets.append(&self.view, entry, request)?;
        self.sources.append(&self.view, entry)?;
        self.orders.append(&self.view, entry)?;
        self.updates.append(&self.view, &self.rows, entry)?;
        self.entries.push(whole.clone());
        Ok(())
    }

    fn change(
        &mut self,
        change: &Change,
        entry: &Entry,
        views: &BTreeMap<CatalogVersion, Arc<View>>,
    ) -> Verdict {
        if let Change::Catalog(next) = change {
            cutover::check(self, next)?;
            self.view = views.get(&next.version).ok_or("a catalog that nobody compiled")?.clone();
        }
        if let Change::EvictSessions(evicted) = change {
            for session in evicted.iter() {
                let below = self.evicted.entry(session.id).or_default();
                *below = session.below.max(*below);
            }
        }
        let may_score = !self.is_backfill(change)
            && !reasons::is_explanation(change)
            && !latest::is_latest(&self.view, change);
        let said = chain::check(self, change)
            .or_else(|| decisions::check_job(self, change, entry))
            .or_else(|| stored_events::check_scores(self, change))
            .unwrap_or_else(|| self.check_scores(change, may_score));
        said.map_err(|broken| format!("{broken}: {entry:?}"))?;
        self.scored_late += u64::from(matches!(change, Change::Scored { .. }) && may_score);
        self.expired += u64::from(matches!(change, Change::Expire { .. }));
        let before = fold(&mut self.rows, change);
        let old = change.row().and_then(|(_, old, _)| old);
        ensure(before.as_ref() == old, || format!("the row was {before:?}, not as in {entry:?}"))
    }

    /// Checks the reasons, the score and the decision of a changed row.
    fn check_scores(&mut self, change: &Change, may_score: bool) -> Verdict {
        reasons::check(self, change)?;
        if let Change::Put { map, new, .. } | Change::Scored { map, new, .. } = change
            && *map < MapId::HIDDEN
            && !self.is_letters(*map)
            && may_score
        {
            scores::check_kept(self, change).unwrap_or_else(|| {
                scores::check(self, *map, new).and_then(|()| cutover::note(self, *map, new))
            })?;
            decisions::check(self, change)?;
        }
        Ok(())
    }

    pub(super) fn is_payments(&self, map: MapId) -> bool {
        self.view.maps.get(&map).is_some_and(|view| view.map.name == payments::MAP)
    }

    fn is_purchases(&self, map: MapId) -> bool {
        self.view.maps.get(&map).is_some_and(|view| view.map.name == purchases::MAP)
    }

    pub(super) fn is_orders(&self, map: MapId) -> bool {
        self.view.maps.get(&map).is_some_and(|view| view.map.name == orders::MAP)
    }

    pub(super) fn is_archived(&self, map: MapId) -> bool {
        self.view.maps.get(&map).is_some_and(|view| view.map.archive.is_some())
    }

    fn is_letters(&self, map: MapId) -> bool {
        self.view.maps.get(&map).is_some_and(|view| view.map.name == readings::LETTERS)
    }

    /// The rows of the map with rolling features.
    pub(crate) fn payments(&self) -> Vec<Record> {
        self.rows.iter().filter(|((map, _), _)| self.is_payments(*map)).map(|(_, row)| row.clone()).collect()
    }

    /// Whether a change gives a row features, and no score.
    pub(super) fn is_backfill(&self, change: &Change) -> bool {
        matches!(change, Change::Scored { map, old, new }
            if (self.is_payments(*map) || self.is_purchases(*map) || self.is_orders(*map) || self.is_archived(*map))
                && rolling::is_backfill(old, new)
                || self.is_pending(*map, old))
    }

    /// Whether a row is a purchase that awaits its replay.
    pub(super) fn is_pending(&self, map: MapId, row: &Record) -> bool {
        self.is_purchases(map) && self.view.maps[&map].is_pending(row)
    }

    /// The position of the entry at `seq`, or of the beginning.
    pub(crate) fn is_here(&self, position: Position) -> bool {
        match position.seq {
            Seq(0) => true,
            seq => {
                self.start == Some(position)
                    || self.upto(seq).last().is_some_and(|entry| entry.position == position)
            }
        }
    }

    /// The rows as of that entry.
    pub(crate) fn rows_at(&self, seq: Seq) -> Rows {
        let mut rows = Rows::new();
        for change in self.upto(seq).iter().flat_map(|entry| &entry.changes) {
            fold(&mut rows, change);
        }
        rows
    }
}

/// Applies a change; the row that was there.
fn fold(rows: &mut Rows, change: &Change) -> Option<Record> {
    if let Change::Trim { outbox, upto, .. } = change {
        let events = (*outbox, Vec::new())..(MapId(outbox.0 + 1), Vec::new());
        rows.extract_if(events, |_, event| event.row_version() <= *upto).for_each(drop);
    }
    let (map, old, new) = change.row()?;
    let key = old.or(new)?.key().to_vec();
    match new {
        Some(new) => rows.insert((map, key), new.clone()),
        None => rows.remove(&(map, key)),
    }
}
