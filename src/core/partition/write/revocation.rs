//! The reversal of labels in a row that is outside of its source's `where` (protocol rule 97).

use embergrid_base::{
    row::{Editor, RowRef, Scalar, enrichment::ContextStatus, label::BoolLabel},
    types::{Key, Result, Timestamp},
};

use crate::{
    enrich::Rewrite,
    partition::{
        Change, MapView, RowId,
        delivery::outbox::{check_targets, outbox_puts},
        primary::log_writer::LogWriter,
    },
    store::Record,
};

/// The effects of a reversal, which commit together.
pub(super) struct Revocation {
    /// The packed row afterwards.
    pub(super) value: Vec<u8>,
    /// The events for the windows that count the labels.
    pub(super) events: Vec<Change>,
}

/// Takes back the named labels of a row, as a client's update does. None unless one of them is true.
///
/// # Errors
/// As for such an update: `invalid` if a time is missing or contradicts the row's, and `overloaded` if a window's node is full.
pub(super) fn revoke(
    log: &LogWriter<'_>,
    map: &MapView,
    (key, row): (&Key, &Record),
    revoked: &[(String, Option<Timestamp>)],
) -> Result<Option<Revocation>> {
    let Some(enricher) = &map.enricher else { return Ok(None) };
    let (schema, old) = (&*enricher.schema, RowRef::trusted(&enricher.schema, row.value())?);
    let mut reversals = Vec::new();
    for (name, time) in revoked {
        if let Some(label) = BoolLabel::of(schema, name).filter(|label| label.is_true(old)) {
            reversals.push((label.value, Scalar::Bool(false)));
            reversals.extend(time.map(|time| (label.time, Scalar::Timestamp(time))));
        }
    }
    if reversals.is_empty() {
        return Ok(None);
    }
    log.env.now.wall.known()?;
    let mut editor = Editor::new(schema, row.value())?;
    editor.set_all(&reversals)?;
    let written = editor.finish()?;
    let rewrite = Rewrite {
        new: RowRef::trusted(schema, &written)?,
        old: Some(old),
        is_put: false,
        is_history: false,
        is_pending: enricher.status(old) == Some(ContextStatus::Pending),
        is_source: true,
        time: map.rolling.as_ref().map(|plan| plan.stated_time(old)),
        now: log.partition_time(),
    };
    let mut editor = Editor::new(schema, &written)?;
    enricher.labels.apply(&rewrite, &mut editor)?;
    let mut value = editor.finish()?;
    let events = enricher.relabel(key, &rewrite, &mut value, &mut drop)?;
    check_targets(log.env, &events)?;
    let events = events.iter().map(|event| (RowId::of(key.packed()), event));
    Ok(Some(Revocation { value, events: outbox_puts(log.next_position(), map.map.id, events).collect() }))
}
