//! Decides whether a source's record is an event, if the map lacks its row (protocol rule 97).

use embergrid_base::{mutant::Mutant, types::Timestamp};

use crate::partition::{
    MapView, RecordOp, ReplacementKind, SourceRecord, SourceRules, primary::log_writer::LogWriter,
    upkeep::expired_events::newest_expired,
};

/// The relation of a write to the events that the windows have counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Novelty {
    /// The row is an event, unless it exists.
    New,
    /// The origin has changed an older row. Only its labels count.
    Changed,
    /// The row and its labels were counted before its removal, perhaps under another key.
    Counted,
}

impl Novelty {
    /// For a record whose row exists.
    pub(super) fn of_overwrite(op: &RecordOp) -> Self {
        if matches!(op, RecordOp::Replace(_)) { Novelty::Changed } else { Novelty::New }
    }

    /// For a record whose row is absent; none if it is skipped. An expired row is not stored again: it would lack its features,
    /// and a sink would overwrite its good score. `removed` is the time in the key's tombstone.
    pub(super) fn of_absent(
        record: &SourceRecord,
        rules: &SourceRules,
        removed: Option<Timestamp>,
        view: &MapView,
        log: &LogWriter<'_>,
    ) -> Option<Self> {
        let kind = record.op.replacement_kind();
        let Some(plan) = view.rolling.as_ref().filter(|_| view.counts_events()) else {
            return (kind != Some(ReplacementKind::Refresh)).then_some(Novelty::New);
        };
        let removed = removed.filter(|_| !Mutant::IgnoresTombstones.is_on());
        let time = || plan.time_in(record.op.row()?);
        let expired = || newest_expired(log, view.map.id, plan.time);
        let is_whole = || matches!(&record.op, RecordOp::Replace(new) if new.unchanged.is_empty());
        // A retried letter may be that of a move, whose old row was counted.
        let has_same_key = rules.sees_all_rows && record.guard.is_none();
        match kind {
            // With another time, the key is used again for a new event.
            None if removed.is_some() && removed == time() => Some(Novelty::Counted),
            None => Some(Novelty::New),
            Some(ReplacementKind::Refresh) => None,
            Some(ReplacementKind::Move) => Some(Novelty::Counted),
            // A tombstone outlives the return of its row, which may have expired since.
            Some(ReplacementKind::Upsert) if removed.is_some() => {
                (expired() < removed).then_some(Novelty::Counted)
            }
            Some(ReplacementKind::Upsert) => (expired() < time()).then_some(Novelty::New),
            // An update may have changed the time, so any expiry leaves a doubt.
            Some(ReplacementKind::Update)
                if has_same_key
                    && removed.or_else(expired).is_none()
                    && view.map.erasures == 0
                    && is_whole() =>
            {
                Some(Novelty::New)
            }
            Some(ReplacementKind::Update) => (!view.map.may_have_lost_rows()).then_some(Novelty::Changed),
        }
    }
}
