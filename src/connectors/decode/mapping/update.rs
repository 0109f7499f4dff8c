//! The writes that follow an update at the origin (protocol rule 97).

use super::{Mapping, Old, Writes, change::KeyFields, origin::Record};
use crate::{
    decode::{Fields, Metadata},
    source::Decoded,
};
use embergrid_base::types::{Key, Result};
use embergrid_core::partition::{RecordOp, ReplacementKind, Successor, stays_with_entity};

/// An update, as far as its old row is known.
struct Update<'a> {
    old: Old<'a>,
    before: Record<'a>,
    after: Record<'a>,
    /// Whether the old row has passed `where`; none if that is unknown.
    had_passed: Option<bool>,
    /// The removal of the old row. One without a valid key never was in the map.
    removal: Option<Decoded>,
    /// The key of the new row, if it is valid.
    next_key: Option<Key>,
    /// The labels that the update takes back.
    revoked: Vec<u16>,
}

impl Mapping {
    pub(super) fn update(&self, metadata: &Metadata<'_>, old: Old<'_>, new: &dyn Fields) -> Writes {
        let (after, key) = (Record::new(self, metadata, new), KeyFields(metadata));
        let before = match old {
            Old::Unknown => Record::partial(self, metadata, &key),
            Old::Key(key) => Record::partial(self, metadata, key),
            Old::Row(row) => Record::new(self, metadata, row),
        };
        let write = self.write(metadata, new);
        let update = Update {
            old,
            had_passed: before.passes().ok(),
            removal: if matches!(old, Old::Unknown) { None } else { before.removal().ok() },
            next_key: match &write {
                Ok(Some(written)) => Some(written.key.clone()),
                _ => after.removal().ok().map(|new| new.key),
            },
            revoked: if matches!(old, Old::Row(_)) {
                after.untrue(&before.true_labels())
            } else {
                Vec::new()
            },
            before,
            after,
        };
        match (update.had_passed, write.transpose()) {
            (Some(false), None) => update.stay_outside(),
            (Some(false), Some(write)) => update.enter(write),
            (None, None) if !self.excludes(metadata, new) => Writes::of_write(Ok(None)),
            (_, None) => update.leave(),
            (_, Some(write)) => update.stay_within(write),
        }
    }

    /// The labels that are true in a deleted row, for [`take_back`](Self::take_back).
    pub(crate) fn true_labels(&self, metadata: &Metadata<'_>, deleted: &dyn Fields) -> Vec<u16> {
        Record::new(self, metadata, deleted).true_labels()
    }

    /// For an update that comes as a delete and an insert: makes its replacement, withdrawal or track take back those of the
    /// deleted row's `labels` that the `inserted` one lacks. Returns whether there are any.
    pub(crate) fn take_back(
        &self,
        metadata: &Metadata<'_>,
        labels: &[u16],
        inserted: &dyn Fields,
        op: &mut RecordOp,
    ) -> bool {
        let after = Record::new(self, metadata, inserted);
        let revoked = after.untrue(labels);
        let has_reversal = !revoked.is_empty();
        match op {
            RecordOp::Replace(replacement) => replacement.revoked = revoked,
            RecordOp::Withdraw(next) | RecordOp::Track(Some(next)) => {
                *next = after.successor(next.key.clone(), &revoked)
            }
            _ => {}
        }
        has_reversal
    }
}

impl Update<'_> {
    fn stay_outside(mut self) -> Writes {
        Writes::of_removal(Ok(self.track()))
    }

    fn enter(mut self, write: Result<Decoded>) -> Writes {
        let track = self.track().map(|track| Ok(Decoded { is_filtered: false, ..track }));
        Writes { removal: track, write: Some(write.map(|put| Some(Decoded { enters_filter: true, ..put }))) }
    }

    fn leave(mut self) -> Writes {
        let removal = self.removal.take().or_else(|| self.after.removal().ok());
        Writes::of_removal(Ok(
            removal.map(|old| Decoded { is_filtered: true, ..old.withdrawn(self.successor()) })
        ))
    }

    fn stay_within(mut self, mut write: Result<Decoded>) -> Writes {
        let removal = self.removal.take().filter(|old| self.next_key.as_ref() != Some(&old.key));
        let removal = removal.map(|old| old.withdrawn(self.successor()));
        if let Ok(written) = &mut write {
            written.op.mark_as(self.kind(removal.as_ref(), written));
            if let RecordOp::Replace(replacement) = &mut written.op {
                replacement.revoked = self.revoked;
            }
        }
        Writes { removal: removal.map(Ok), write: Some(write.map(Some)) }
    }

    fn kind(&self, removal: Option<&Decoded>, written: &Decoded) -> ReplacementKind {
        let has_events = self.before.mapping.has_events;
        // The update may mend a row that was a dead letter.
        let was_invalid = || has_events && matches!(self.old, Old::Row(_)) && self.before.write().is_err();
        // The tombstone that follows a row to its new key tells whether it was counted.
        let is_traced = |old: &Decoded| {
            has_events && matches!(written.op, RecordOp::Put(_)) && stays_with_entity(&old.key, &written.key)
        };
        match removal {
            _ if removal.is_none_or(is_traced) && (self.had_passed.is_none() || was_invalid()) => {
                ReplacementKind::Upsert
            }
            Some(_) => ReplacementKind::Move,
            None => ReplacementKind::Update,
        }
    }

    /// The record that follows a row outside of `where`; none unless the update changes its key or takes a label back.
    fn track(&mut self) -> Option<Decoded> {
        let is_changed = |old: &Decoded| self.next_key.as_ref() != Some(&old.key) || !self.revoked.is_empty();
        let old = self.removal.take().filter(is_changed)?;
        let Record { mapping, metadata, fields, .. } = self.before;
        mapping.track(metadata, fields, old, Some(self.successor()?))
    }

    fn successor(&self) -> Option<Box<Successor>> {
        Some(self.after.successor(self.next_key.clone()?, &self.revoked))
    }
}
