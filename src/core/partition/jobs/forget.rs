//! Drops the window states of entities on request, as for `embergrid map forget` (protocol rule 33).
//!
//! A window state summarizes the recent events of one entity, such as a card. Once it is dropped, the
//! entity's next event counts as its first. The stored rows of the entity stay.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::sync::Arc;

use embergrid_types::{Key, MapId, Result, Timestamp};
use smallvec::SmallVec;

use super::results::BatchChanges;
use crate::{
    partition::{
        commit::log_writer::LogWriter,
        messages::reply::WorkReply,
        replica::{
            entry::Change,
            window_states::{Definition, WindowChange, window_state_in},
        },
        write::WritePath,
    },
    store::Record,
};

/// The changes that drop the window states of these entities. Each of `ids` names a keeper of such states: a
/// map, for its own entity, or a *section* of the map's context, for another entity such as the merchant.
///
/// With `idle_since`, an entity that has an event after that time keeps all its window states.
pub(crate) fn forget(
    path: &mut WritePath<'_>,
    ids: &[MapId],
    entities: &[Key],
    idle_since: Option<Timestamp>,
) -> Result<BatchChanges> {
    path.log.check_disks()?;
    for id in ids {
        path.view.check_not_restoring(id.owner())?;
    }
    let definitions: Vec<_> = ids.iter().map(|id| path.log.head.definition(*id)).collect::<Result<_>>()?;

    let mut changes = SmallVec::new();
    for entity in entities.iter().map(Key::packed) {
        if let Some(since) = idle_since
            && ids.iter().any(|id| is_active(&mut path.log, *id, entity, since))
        {
            continue;
        }
        for (id, definition) in ids.iter().zip(&definitions) {
            if let Some(change) = admit_drop(path, *id, definition, entity) {
                changes.push(change);
            }
        }
    }

    // An entity also loses its row in the latest map, which shows its newest event. But an entity that is
    // forgotten for being idle keeps that row, because reporting idle entities is the purpose of a latest
    // map.
    if idle_since.is_none()
        && let Some(parent) = ids.iter().find_map(|id| path.view.maps.get(id))
    {
        changes.extend(entities.iter().filter_map(|entity| path.log.remove_latest(parent, entity)));
    }
    Ok(BatchChanges { reply: WorkReply::Forgotten(changes.len()), ..BatchChanges::new(changes) })
}

/// Whether a window state has an event after `since`, or may get one when a delivery commits.
fn is_active(log: &mut LogWriter<'_>, id: MapId, entity: &[u8], since: Timestamp) -> bool {
    let uncommitted = &mut log.head.entities;

    // A section gets its events by deliveries from other partitions. Its uncommitted window state has only
    // the last of the uncommitted deliveries, so its newest time proves nothing.
    let is_section = id != id.owner();
    if is_section && uncommitted.queue(id, entity).is_some() {
        return true;
    }

    let latest = uncommitted.latest(&log.state.store, id, entity);
    window_state_in(latest.as_ref()).newest().is_some_and(|newest_ms| newest_ms > since.0)
}

/// The change that drops one window state, which the caller must append next: later writes see the empty
/// state from now on. `None` if the entity has no window state.
pub(super) fn admit_drop(
    path: &mut WritePath<'_>,
    map: MapId,
    definition: &Arc<Definition>,
    entity: &[u8],
) -> Option<Change> {
    // A job that is rebuilding the state from the rows must not bring it back, even if there is no live state
    // now.
    path.log.maintenance.journals.forget(map, entity);

    // A state without a newest event is empty.
    let latest = path.log.head.entities.latest(&path.log.state.store, map, entity);
    window_state_in(latest.as_ref()).newest()?;

    // The events that still wait for their scores will follow the drop in the log, and begin the next state.
    let empty = Record::of(entity, &[]);
    path.admit_replacement(map, definition, &empty, WindowChange::Restore);
    Some(Change::Window { map, change: WindowChange::Drop(empty) })
}
