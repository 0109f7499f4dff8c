//! The way of a queued label through the write path, once its row is in memory (protocol rule 120).
//!
//! The label is applied like the patch that it was. The entry that changes the row also takes the label off
//! its [queue](crate::partition::replica::queued_labels), so it is applied exactly once, however often a
//! recall job repeats its batch. A label that is rejected stays in the queue, with the reason.
//!
//! The operation does not name its label: it is always the next one of its key. Nothing else changes the
//! queue while the operation holds the lock of that key.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{
    collections::BTreeMap,
    ops::ControlFlow::{self, Break},
    sync::Arc,
};

use embergrid_base::row::RowRef;
use embergrid_catalog::JobPart;
use embergrid_types::{Error, Key, MapId, Result};

use super::DELIVERY_WAIT_US;
use crate::{
    partition::{
        commit::log_writer::NewEntry,
        messages::{effect::Effect, recall::SettledLabels},
        replica::queued_labels::{LabelFailure, QueuedLabel},
        request::{Op, Outcome, ReplyTo, Request},
        view::MapView,
        write::{
            Stage, WritePath,
            action::{Lifetime, patched},
            append::Completion,
            operation::Operation,
            policy::Issuer,
        },
    },
    store::Record,
};

/// What the next reply to the recall job of each map has to tell. A label may end after the reply to its
/// batch, if it has had to wait.
pub(crate) type Recalls = BTreeMap<MapId, RecallProgress>;

/// The results of the labels of one map that have ended since the last reply.
#[derive(Debug, Default)]
pub(crate) struct RecallProgress {
    pub(crate) settled: SettledLabels,
    /// An error that was not the fault of its label, which therefore still waits.
    pub(crate) error: Option<Error>,
}

impl SettledLabels {
    /// Counts a label of this key that has failed.
    pub(crate) fn count_failure(&mut self, key: &Key, failure: &LabelFailure) {
        self.tally.count(
            &mut self.rejection,
            key.packed(),
            Some(&Error::invalid(failure.reason().to_owned())),
        );
    }
}

impl WritePath<'_> {
    /// Runs the next label of a key, whose lock must be free, until it waits or ends.
    pub(crate) fn start_label(
        &mut self,
        map: MapId,
        key: Key,
        label: QueuedLabel,
        effects: &mut Vec<Effect>,
    ) {
        let hash = self.log.state.store.hash(key.packed());
        let request = Request::internal(ReplyTo::default(), map, key, Op::Patch(label.patch));
        let mut op = Operation::new(request, hash, Issuer::Recall, self.view, self.log.env.now.mono_us);
        if let Some(source) = label.source {
            op.policy.is_from_source = true;
            op.policy.dating = source.dating;
        }
        self.advance(op, Stage::Lock, effects);
    }

    /// Resolves the next label of the operation's key against its row.
    #[inline(never)]
    pub(in crate::partition::write) fn take_label(
        &self,
        op: &Operation,
        view: &Arc<MapView>,
        stored: Option<Record>,
    ) -> Result<ControlFlow<Completion, Stage>> {
        let queue = self.log.label_queue(view.map.id, op.request.key.packed())?;
        let (Some(stored), Some(index)) = (stored, queue.next_to_apply()) else {
            return Err(Error::unavailable("the row or its queued label is gone"));
        };
        let QueuedLabel { patch, source, .. } = &queue.labels[index];

        // A source may deliver a change again, after later ones. The row has the position of the last.
        let mut lifetime = Lifetime::of_update(&stored);
        if let Some(position) = source.and_then(|source| source.position) {
            if stored.source_tag().is_some_and(|last| position.is_earlier_position(last)) {
                return Ok(Break(Completion::answer(Ok(Outcome::default()))));
            }
            lifetime = Lifetime::Kept(stored.expires_at(), Some(position));
        }

        // Unlike a client, a queued label cannot be packed again, so another attempt would not help.
        RowRef::trusted(view.map.schema_to_update()?, &patch.values)
            .map_err(|_| Error::invalid("the label was written for a schema that the map no longer reads"))?;

        let value = patched(patch, view, &stored)?;
        self.write_row(op, view, Some(stored), &value, lifetime)
    }

    /// Completes the next label of the operation's key: appends its changes together with the new queue.
    pub(crate) fn complete_label(
        &mut self,
        op: &Operation,
        completion: Completion,
        effects: &mut Vec<Effect>,
    ) {
        if let Err(error) = self.settle_label(op, completion, effects) {
            self.table.recalls.entry(op.request.map).or_default().error = Some(error);
        }
    }

    fn settle_label(
        &mut self,
        op: &Operation,
        completion: Completion,
        effects: &mut Vec<Effect>,
    ) -> Result<()> {
        let Completion { answer, mut changes, .. } = completion;
        let Request { map, ref key, .. } = *op.request;
        let mut queue = self.log.label_queue(map, key.packed())?;
        let index = queue.next_to_apply().ok_or_else(|| Error::unavailable("the queued label is gone"))?;

        let settled = &mut self.table.recalls.entry(map).or_default().settled;
        match answer {
            Ok(outcome) => {
                queue.labels.remove(index);
                settled.tally.done += 1;
                settled.tally.uncounted += u64::from(!outcome.uncounted().is_empty());
            }
            Err(error) if error.concerns_row() => {
                let failure = LabelFailure::Rejected(JobPart::truncated(&error.to_string()));
                settled.count_failure(key, &failure);
                queue.labels[index].failure = Some(failure);
            }
            Err(error) => return Err(*error),
        }

        changes.extend(self.log.store_label_queue(map, key.packed(), &queue));
        let entry = NewEntry { changes, delivery_wait_us: DELIVERY_WAIT_US, ..NewEntry::default() };
        self.log.append(entry, effects);
        Ok(())
    }
}
