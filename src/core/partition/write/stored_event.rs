//! A write over a stored event (protocol rule 28).
//!
//! In an event map, such as one of payments, the first write of a key fixes its row: windows have counted
//! that row, and a client has acted on its decision. Later writes are retries, reports of *labels* (values
//! that become known afterwards), or audited *corrections*. The stage `Prepare` compares such a write with
//! the stored row, column by column. A value that differs is treated like this:
//!
//! - A label is taken. The exception is a label whose value a window has aggregated, such as a `loss` that
//!   was summed when the window's `on` label, say `is_fraud`, turned true. That is treated like a fixed
//!   column.
//! - A column that was added to the map after the row was stored is taken, once.
//! - The event time in a client's put is ignored, because a retry may read its clock again. Without
//!   `[rolling]` in the map's definition, this holds only if no decision reads it.
//! - A null in a row of history is ignored, because an older file may lack the column.
//! - Any other column is *fixed*. A correction may change it. A source's value is ignored, and counted in the
//!   status of the source. Any other write is a `conflict`.
//!
//! Features, lookups, scores and decisions stay in every case.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use embergrid_base::{
    mutant::Mutant,
    row::{CORRECTED, Editor, RowRef, Scalar, Schema},
};
use embergrid_types::{Error, Result, Timestamp};

use super::{
    action::Lifetime,
    operation::{Operation, Write},
    policy::Issuer,
};
use crate::partition::{
    commit::log_writer::LogWriter,
    request::Op,
    view::{MapView, redaction::EVENT_IS_STORED},
};

/// The columns in which a write differs from a stored event, other than those that any write may set.
#[derive(Debug, Default)]
struct Differences {
    /// The fixed columns that have other values.
    fixed: Vec<usize>,
    /// The labels that have other values after a window has aggregated them. Each pair has the column of that
    /// label, and the column of the window's `on` label.
    counted_labels: Vec<(usize, usize)>,
    /// The columns about which the write says nothing, so that they keep their stored values.
    unstated: Vec<usize>,
}

impl Differences {
    /// Sorts the columns that clients write by how `written` differs from `stored` in them.
    fn of(op: &Operation, map: &MapView, stored: RowRef<'_>, written: RowRef<'_>) -> Self {
        let is_put = matches!(op.request.op, Op::Put { .. });
        let is_client_put = is_put && op.issuer == Issuer::Client;
        let mut differences = Differences::default();

        for column in 0..stored.schema().data_columns() {
            // A put has a null for every label that its client does not know. A source's record has the
            // stored value there.
            let is_omitted = is_client_put && written.is_null(column);

            if let Some(enricher) = &map.enricher
                && enricher.labels.contains(column)
            {
                if !is_omitted
                    && stored.differs(&written, column)
                    && let Some(on) = enricher.label_that_fixes(stored, column)
                {
                    differences.counted_labels.push((column, on.value));
                }
            } else if written.lacks(column) {
                // The writer's schema predates the column.
                differences.unstated.push(column);
            } else if stored.lacks(column) {
                // A client that predates the column sends a null there, which must not use up the one chance
                // to fill it.
                if is_omitted {
                    differences.unstated.push(column);
                }
            } else if stored.differs(&written, column) {
                // A correction may leave columns out. Any other write may be a retry: with a new time, or
                // with a number that was rounded when it was stored.
                let is_event_time = map.time_column == Some(column);
                let is_unstated = if op.policy.corrects {
                    is_omitted
                } else {
                    (is_client_put && is_event_time) || stored.is_rounded_from(&written, column)
                };
                if is_unstated {
                    differences.unstated.push(column);
                } else {
                    differences.fixed.push(column);
                }
            }
        }

        differences
    }
}

/// What a write does to a stored event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EventChange {
    /// It changes a column that only a correction may change.
    Corrected,
    /// It changes at most the columns that any write may set.
    Uncorrected,
}

/// Reduces a write over a stored event to the changes that it may make. Returns whether it corrects the
/// event.
///
/// # Errors
/// `conflict` if a client or a job changes a fixed column without being a correction, or asks for new scores.
/// `invalid` if a correction dates the event in the future.
pub(super) fn keep_fixed_columns(
    op: &Operation,
    write: &mut Write,
    log: &LogWriter<'_>,
) -> Result<EventChange> {
    let map = &*write.map;
    let Some(schema) = map.map.schema() else { return Ok(EventChange::Uncorrected) };
    let Some(old) = &write.old else { return Ok(EventChange::Uncorrected) };
    if !op.policy.keeps_scores {
        return Err(Error::conflict("the event is stored already, and is not scored a second time").hint(
            "`embergrid job score` renews the scores that no decision is based on; a dry run shows what \
             the event would get now",
        ));
    }

    let stored = RowRef::trusted(schema, old.value())?;
    let written = RowRef::trusted(schema, &write.value)?;
    let Differences { mut fixed, counted_labels, unstated: mut kept } =
        Differences::of(op, map, stored, written);
    let name = |column: usize| &schema.columns()[column].name;
    let mut corrected = Vec::new();

    // Each differing column is either corrected, or keeps its stored value, or rejects the write.
    if op.policy.corrects || Mutant::RewritesEvents.is_on() {
        // With `future = "now"`, the stored time has replaced one in the future. Loading that row again
        // corrects nothing.
        if let Some(plan) = &map.rolling
            && fixed.contains(&plan.time)
        {
            let stated_time = plan.stated_time(written);
            if plan.event_time(stated_time, known_time(log)?)? != stated_time {
                fixed.retain(|column| *column != plan.time);
                kept.push(plan.time);
            }
        }
        corrected.extend(fixed);
        corrected.extend(counted_labels.iter().map(|(column, _)| *column));
    } else if op.policy.is_from_source {
        // A source is not rejected: the upstream database has changed its row whatever the grid answers, and
        // the labels in that change must still arrive.
        fixed.extend(counted_labels.iter().map(|(column, _)| *column));
        write.differing_column = fixed.first().copied();
        kept.extend(fixed);
    } else if !fixed.is_empty() {
        return Err(fixed_column_error(schema, &fixed));
    } else {
        // Without `[rolling]`, the map's only timestamp is taken for the event time, whose change is ignored.
        // But it may really be a due date that the writer has moved, so the write is rejected if a decision
        // rests on it.
        if map.rolling.is_none()
            && let Some(time_column) = map.time_column
            && stored.differs(&written, time_column)
        {
            let overwrite = op.overwrite(map, old, &write.value)?;
            let changes = |column| overwrite.changes(column);
            if map.deciders.iter().any(|decider| overwrite.decision_reads(decider, changes)) {
                return Err(fixed_column_error(schema, &[time_column]));
            }
        }

        for (column, on) in counted_labels {
            // A put is not rejected for such a label. Its writer needs no permission to read, and an error
            // would reveal that the label `on` is true.
            if !matches!(op.request.op, Op::Put { .. }) {
                return Err(counted_label_error(name(column), name(on)));
            }
            write.ignored.push(name(column).clone());
            kept.push(column);
        }
    }

    let mut editor = Editor::new(schema, &write.value)?;
    editor.copy(stored, kept)?;
    write.value = editor.finish()?.into();

    // Like an update, the write does not extend the life of the row.
    let (Lifetime::New(_, source_tag) | Lifetime::Kept(_, source_tag)) = write.lifetime;
    write.lifetime = Lifetime::Kept(old.expires_at(), source_tag.or(old.source_tag()));

    // Windows keep the values that they have counted, so the reply names the corrected columns that they
    // read.
    let read_by_windows = corrected.iter().filter(|column| map.window_inputs.contains(column));
    let uncounted: Vec<String> = read_by_windows.map(|column| name(*column).clone()).collect();
    if !uncounted.is_empty() {
        write.uncounted = Some(uncounted.into());
    }
    if corrected.is_empty() { Ok(EventChange::Uncorrected) } else { Ok(EventChange::Corrected) }
}

/// Records in the column [`CORRECTED`] that the row is corrected now.
pub(super) fn mark_corrected(write: &mut Write, log: &LogWriter<'_>) -> Result<()> {
    let Some(schema) = write.map.map.schema() else { return Ok(()) };

    let mut editor = Editor::new(schema, &write.value)?;
    editor.set(schema.require(CORRECTED)?, Scalar::Timestamp(known_time(log)?))?;
    write.value = editor.finish()?.into();
    Ok(())
}

/// The partition's time. Fails with `unavailable` while the node does not know the cluster's time.
fn known_time(log: &LogWriter<'_>) -> Result<Timestamp> {
    log.env.now.wall.known()?;
    Ok(log.partition_time())
}

/// The error of a write that changes fixed columns. It names the first five.
fn fixed_column_error(schema: &Schema, columns: &[usize]) -> Error {
    let names: Vec<_> =
        columns.iter().take(5).map(|column| schema.columns()[*column].name.as_str()).collect();
    Error::conflict(format!("{EVENT_IS_STORED} in the column `{}`", names.join("`, and in `"))).hint(
        "an event is written once. Store values that arrive later in a column with `label = true`, or \
         write the amendment as an event with its own key, such as `order-17/2`. If the stored value is \
         wrong, use `embergrid map correct`",
    )
}

/// The error of an update that changes a label which the windows over the label `on` have aggregated.
fn counted_label_error(column: &str, on: &str) -> Error {
    let message =
        format!("the label `{column}` is fixed, because windows have counted it when `{on}` turned true");
    Error::conflict(message).hint(format!(
        "write `{column}` before `{on}` or together with it; if the stored value is wrong, use \
         `embergrid map correct`"
    ))
}
