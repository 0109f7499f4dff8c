//! Drops the window states of entities on request (protocol rule 33).

use std::sync::Arc;

use embergrid_types::{Key, MapId, Result, Timestamp};
use smallvec::SmallVec;

use super::results::Stored;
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

/// The changes that drop the window states of these entities under all `ids`, unless an entity has an event
/// after `idle_since`. Without that time, an entity loses its latest row too: idle entities are those that
/// the latest map is there to report.
pub(crate) fn forget(
    path: &mut WritePath<'_>,
    ids: &[MapId],
    entities: &[Key],
    idle_since: Option<Timestamp>,
) -> Result<Stored> {
    path.log.check_disks()?;
    ids.iter().try_for_each(|id| path.view.check_not_restoring(id.owner()))?;
    let definitions: Vec<_> = ids.iter().map(|id| path.log.head.definition(*id)).collect::<Result<_>>()?;
    let mut changes = SmallVec::new();
    for entity in entities.iter().map(Key::packed) {
        let log = &mut path.log;
        if idle_since.is_some_and(|since| ids.iter().any(|id| is_active(log, *id, entity, since))) {
            continue;
        }
        for (id, definition) in ids.iter().zip(&definitions) {
            changes.extend(admit_drop(path, *id, definition, entity));
        }
    }
    if let Some(parent) = ids.iter().find_map(|id| path.view.maps.get(id)).filter(|_| idle_since.is_none()) {
        changes.extend(entities.iter().filter_map(|entity| path.log.remove_latest(parent, entity)));
    }
    Ok(Stored { reply: WorkReply::Forgotten(changes.len()), ..Stored::new(changes) })
}

/// Whether a window state has an event after `since`, or may get one when a delivery commits.
fn is_active(log: &mut LogWriter<'_>, id: MapId, entity: &[u8], since: Timestamp) -> bool {
    let pending = &mut log.head.entities;
    // The pending window state of a section has only the last of its uncommitted deliveries.
    let awaits_commit = id != id.owner() && pending.queue(id, entity).is_some();
    awaits_commit
        || window_state_in(pending.latest(&log.state.store, id, entity).as_ref()).newest() > Some(since.0)
}

/// The change that drops one window state; none if there is none.
pub(super) fn admit_drop(
    path: &mut WritePath<'_>,
    map: MapId,
    definition: &Arc<Definition>,
    entity: &[u8],
) -> Option<Change> {
    path.log.maintenance.journals.forget(map, entity);
    window_state_in(path.log.head.entities.latest(&path.log.state.store, map, entity).as_ref()).newest()?;
    let empty = Record::of(entity, &[]);
    path.admit_replacement(map, definition, &empty, WindowChange::Restore);
    Some(Change::Window { map, change: WindowChange::Drop(empty) })
}
