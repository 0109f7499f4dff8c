//! Queues a label whose event is not in memory (protocol rule 120).
//!
//! In a map with an archive, the stage `Resolve` first offers each operation to
//! [`WritePath::queue_if_archived`]. These writes change a stored event without depending on its values, and
//! so can be applied later, as a patch:
//!
//! - a client's patch or correction, and a SQL update that reads no column;
//! - a source's record that sets columns, and its upstream update or delete, as far as they concern labels.
//!
//! Such a write is queued if its row is not in memory, or if earlier labels still wait for the row. Its entry
//! changes only the [queue](crate::partition::replica::queued_labels) of its key.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_base::{
    mutant::Mutant,
    row::{MAX_ROW_BYTES, Patch, RowRef, Scalar, label::MAX_CHANGES},
};
use embergrid_types::{Class, Error, Result};

use super::{
    WritePath,
    action::check_update_schema,
    append::Completion,
    operation::Operation,
    policy::Issuer,
    record::{position_to_store, upstream_labels},
    resolve::check_schema,
};
use crate::partition::{
    limits::memory_limit_error,
    messages::source_batch::RecordOp,
    replica::queued_labels::{FromSource, LabelQueue, QueuedLabel},
    request::{Op, Outcome},
    view::MapView,
};

/// The most labels that are queued under one key: as many as the changes that one label may have.
const MAX_QUEUED: usize = MAX_CHANGES;

impl WritePath<'_> {
    /// Completes an operation on a map with an archive by queueing it, or returns `None` if it takes its
    /// usual path. `has_row` says whether its row is in memory.
    #[inline(never)]
    pub(super) fn queue_if_archived(
        &self,
        op: &Operation,
        view: &MapView,
        has_row: bool,
    ) -> Result<Option<Completion>> {
        // A recall that has already read the archived event would bring it back after the removal.
        if has_row
            && matches!(op.request.op, Op::Remove { .. })
            && self.log.label_queue(view.map.id, op.request.key.packed())?.waits(true)
        {
            return Err(Error::conflict("the row cannot be removed while labels are queued for it")
                .hint(format!("retry after `embergrid map recall {}`", view.map.name)));
        }

        if !self.may_queue(op, view, has_row) {
            return Ok(None);
        }
        let key = op.request.key.packed();
        let mut queue = self.log.label_queue(view.map.id, key)?;
        if has_row && (queue.next_to_apply().is_none() || Mutant::LabelOvertakesQueue.is_on()) {
            return Ok(None);
        }

        let label = match op.issuer {
            Issuer::Source(index) => self.label_of_record(op, index, view, has_row)?,
            _ => Some(self.label_of_request(op, view, has_row)?),
        };
        let Some(label) = label else { return Ok(None) };
        check_schema(view, &label.patch.values)?;
        self.check_owned_labels_of_patch(op, view, &label.patch)?;
        if let Some(node) = self.log.full_node(None, label.patch.size()) {
            return Err(memory_limit_error(node, self.log.env.partition));
        }
        push(&mut queue, label, view, has_row)?;

        // The reply to a SQL update is its new row, which does not exist yet.
        let answer = match op.request.op {
            Op::Update(_) => Err(Box::new(queued_error(view))),
            _ => Ok(Outcome { queued: true, ..Outcome::default() }),
        };
        let changes = self.log.store_label_queue(view.map.id, key, &queue).into_iter().collect();
        Ok(Some(Completion { changes, ..Completion::answer(answer) }))
    }

    /// Whether an operation can only change an event that exists already.
    fn may_queue(&self, op: &Operation, view: &MapView, has_row: bool) -> bool {
        match op.issuer {
            Issuer::Client => matches!(op.request.op, Op::Patch(_) | Op::Update(_)),
            Issuer::Source(index) => match self.table.ingestion.record(op, index) {
                (record, _) if let RecordOp::Replace(replacement) = &record.op => {
                    has_row || !self.creates_row(record, replacement, view)
                }
                _ => matches!(op.request.op, Op::Patch(_)),
            },
            Issuer::Job(_) | Issuer::Recall => false,
        }
    }

    /// The label for a client's patch or update.
    fn label_of_request(&self, op: &Operation, view: &MapView, has_row: bool) -> Result<QueuedLabel> {
        let patch = match &op.request.op {
            Op::Patch(patch) => patch.clone(),
            Op::Update(update) => {
                let schema = check_update_schema(update, view)?;
                let patch = update.to_patch(schema, op.request.key.payload())?;
                patch.ok_or_else(|| unqueueable_error(view, has_row))?
            }
            _ => return Err(Error::internal("only a patch or an update can be queued")),
        };
        Ok(QueuedLabel { patch, queued_at: self.log.partition_time(), failure: None, source: None })
    }

    /// The label for the record with this index in its batch, or `None` if it has nothing to queue.
    fn label_of_record(
        &self,
        op: &Operation,
        index: u32,
        view: &MapView,
        has_row: bool,
    ) -> Result<Option<QueuedLabel>> {
        let (record, rules) = self.table.ingestion.record(op, index);
        let patch = match &op.request.op {
            Op::Patch(patch) => Some(patch.clone()),
            _ => upstream_labels(record, rules, view)?,
        };
        let Some(patch) = patch else { return Ok(None) };

        // A record of a source that only sets columns always means an event. But a source that mirrors a
        // table also sends the rows that never were events, or are older than the archive.
        let mut is_optional = false;
        if !matches!(record.op, RecordOp::Update(_)) {
            let is_blank = is_blank(&patch, view)?;

            // A snapshot has every row of the table, and most have no label. Queueing those would bring the
            // whole archive back into memory.
            if record.snapshot.is_some() && is_blank && !has_row {
                return Ok(None);
            }
            is_optional = is_blank || record.is_filtered || record.snapshot.is_some();
        }

        let position = position_to_store(record, rules, view);
        let source = Some(FromSource { dating: op.policy.dating, position, is_optional });
        Ok(Some(QueuedLabel { patch, queued_at: self.log.partition_time(), failure: None, source }))
    }
}

/// Adds a label to the end of a queue, unless that is full.
fn push(queue: &mut LabelQueue, label: QueuedLabel, view: &MapView, has_row: bool) -> Result<()> {
    // A repeat takes the place of the last label, so a file that is sent again does not fill the queue. If
    // that one still waits, the repeat keeps its time, because a user may be waiting for it.
    let repeated = queue.labels.pop_if(|last| last.patch == label.patch && last.source == label.source);
    let queued_at = match repeated {
        Some(repeated) if repeated.waits(has_row) => repeated.queued_at,
        _ => label.queued_at,
    };

    let bytes: usize = queue.labels.iter().map(|earlier| earlier.patch.size()).sum();
    let is_full = queue.labels.len() >= MAX_QUEUED || bytes + label.patch.size() > MAX_ROW_BYTES;
    if !is_full {
        queue.labels.push(QueuedLabel { queued_at, ..label });
        return Ok(());
    }

    let name = &view.map.name;
    let message = format!("too many labels are queued for this key: at most {MAX_QUEUED}, of 1 MiB together");
    if queue.waits(has_row) {
        return Err(Error::overloaded(message).hint(format!("retry after `embergrid map recall {name}`")));
    }
    Err(Error::invalid(message).hint(format!("they have failed: see `embergrid map recall {name} --list`")))
}

/// Whether a patch sets its columns only to null or false, as they are in an event without labels.
fn is_blank(patch: &Patch, view: &MapView) -> Result<bool> {
    check_schema(view, &patch.values)?;
    let schema = view.map.schema_to_update()?;
    let values = RowRef::trusted(schema, &patch.values)?;

    let mut assigned = (0..schema.data_columns()).filter(|column| patch.assigns(schema, *column));
    Ok(assigned.all(|column| matches!(values.value(column), Scalar::Null | Scalar::Bool(false))))
}

fn queued_error(view: &MapView) -> Error {
    Error::new(Class::Queued, "the update is queued until its row is recalled from the archive").hint(
        format!(
            "it need not be sent again; `embergrid map recall {}` waits until it is applied",
            view.map.name
        ),
    )
}

/// The error for an update that reads its row, while that is not in memory or lacks earlier labels.
fn unqueueable_error(view: &MapView, has_row: bool) -> Error {
    if has_row {
        return Error::unavailable("the update reads a row for which earlier labels are queued")
            .hint(format!("retry after `embergrid map recall {}`", view.map.name));
    }
    view.suggest_recall(Error::not_found("the update reads its row, which is not in memory"))
}
