//! The traces of a removal from the map of a source: its tombstone (protocol rule 97) and its time (rule 100).

use embergrid_base::{mutant::Mutant, types::Result};

use super::{
    WritePath,
    append::Completion,
    operation::Operation,
    policy::Issuer,
    revocation::{Revocation, revoke},
};
use crate::{
    catalog::WhenFull,
    partition::{
        Change, MapView, Op, RecordOp, SourceRecord, SourceRules,
        producers::{removals::note_removal, sweep::is_stale, tombstones::Tombstones},
        stays_with_entity,
    },
    store::{Record, SourceMark},
};

impl WritePath<'_> {
    /// Adds the traces to an operation that has removed its row, or has changed nothing.
    #[inline]
    pub(super) fn trace_removal(&self, op: &Operation, completion: &mut Completion) {
        if matches!(completion.changes.first(), None | Some(Change::Remove { .. }))
            && self.view.sourced_maps.contains(&op.request.map)
            && let Some(map) = self.view.maps.get(&op.request.map)
            && let Err(error) = self.add_traces(op, map, completion)
        {
            *completion = Completion::refusal(error);
        }
    }

    fn add_traces(&self, op: &Operation, map: &MapView, completion: &mut Completion) -> Result<()> {
        let removed = completion.changes.first().and_then(|change| change.row()?.1);
        let source = match op.issuer {
            Issuer::Source(index) => Some(self.table.ingestion.record(op, index)),
            Issuer::Client | Issuer::Job(_) => None,
        };
        let (tombstones, key) = (Tombstones { log: &self.log, map }, &op.request.key);
        let mut revocation = None;
        let changes = if let Some((record, rules)) = source.filter(|(record, _)| record.op == RecordOp::Keep)
        {
            [rules.mark(record.split).and_then(|mark| tombstones.keep(key.packed(), mark)), None]
        } else if let Some((record, rules)) = source
            && let Some(next) = record.op.successor().filter(|next| stays_with_entity(key, &next.key))
        {
            let withdrawn =
                || Some(tombstones.get(key.packed())).filter(|found| found.swept_by.is_none())?.row;
            let mut may_retain = self.may_retain(map, rules);
            if !next.revoked.is_empty()
                && let Some(row) = removed.cloned().or_else(withdrawn)
            {
                revocation = match revoke(&self.log, map, (key, &row), &next.revoked) {
                    // The row must leave the map in any case, and must not return with its label.
                    Err(error) if !error.is_transient() => {
                        may_retain = false;
                        Some(Revocation { value: row.value().to_vec(), events: Vec::new() })
                    }
                    revoked => revoked?,
                };
            }
            let value = revocation.as_ref().map(|revocation| &revocation.value[..]);
            tombstones.carry(key, &next.key, removed, value, may_retain)
        } else if let Some(row) = removed {
            let sweep = source.and_then(|(record, rules)| self.retaining_sweep(map, record, rules));
            [sweep.map_or_else(|| tombstones.bury(row), |mark| tombstones.retain_swept(row, mark)), None]
        } else if matches!(op.request.op, Op::Remove { expected: None, .. }) {
            let retained = tombstones.get(key.packed()).row;
            let is_spared =
                |row: &Record| source.is_some_and(|(record, rules)| survives_sweep(row, record, rules));
            [retained.filter(|row| !is_spared(row)).and_then(|row| tombstones.strip(row.key())), None]
        } else {
            [None, None]
        };
        let is_noted =
            removed.is_some() || source.is_some_and(|(record, rules)| outdates_letters(record, rules));
        completion.changes.extend(changes.into_iter().flatten());
        if is_noted {
            completion.changes.extend(note_removal(&self.log, map.map.id, key));
        }
        completion.changes.extend(revocation.into_iter().flat_map(|revocation| revocation.events));
        Ok(())
    }

    /// The mark of a sweep that may retain its rows. With a full node it frees their memory instead.
    fn retaining_sweep(
        &self,
        map: &MapView,
        record: &SourceRecord,
        rules: &SourceRules,
    ) -> Option<SourceMark> {
        let retains =
            record.op == RecordOp::Sweep && self.may_retain(map, rules) && self.log.refusing_node().is_none();
        rules.mark(record.split).filter(|_| retains)
    }

    /// Whether a tombstone may retain a row now. Neither eviction nor an erasure under way would find it there (rule 95).
    fn may_retain(&self, map: &MapView, rules: &SourceRules) -> bool {
        has_own_values(map, rules)
            && map.map.when_full != WhenFull::Evict
            && !self.view.erasures.values().any(|erased| *erased == map.map.id)
            && !Mutant::ForgetsWithdrawnRows.is_on()
    }
}

/// Whether the rows of a map have values that the records of a source cannot bring back.
pub(super) fn has_own_values(map: &MapView, rules: &SourceRules) -> bool {
    map.rolling.is_some()
        || !map.bindings.is_empty()
        || !map.deciders.is_empty()
        || !map.map.enrichment.labels.is_empty()
        || !rules.set_by_others.is_empty()
        || rules.keeps_absent
}

fn survives_sweep(row: &Record, record: &SourceRecord, rules: &SourceRules) -> bool {
    record.op == RecordOp::Sweep && !rules.mark(record.split).is_some_and(|mark| is_stale(row, mark))
}

/// Whether a record that finds no row has a removal time, since that row may be a dead letter. A source that can resync retries
/// with the origin's present row, which no replacement outdates.
fn outdates_letters(record: &SourceRecord, rules: &SourceRules) -> bool {
    let is_replacement = matches!(record.op, RecordOp::Replace(_)) && rules.marks_as.is_none();
    (record.op.is_removal() || is_replacement) && !Mutant::ForgetsUnmatchedRemovals.is_on()
}
