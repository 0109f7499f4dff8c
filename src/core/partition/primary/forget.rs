//! Drops the histories of entities on request (protocol rule 33).

use embergrid_base::types::{Key, MapId, Result, Timestamp};
use smallvec::SmallVec;

use super::{
    backfills::{admitted, with_events},
    jobs::Stored,
    operations::Operations,
};
use crate::{
    partition::{Change, HistoryChange, histories::history_in},
    store::{Parts, Record},
};

/// The changes that drop the histories of these entities, unless they have an event after `idle_since`.
pub(super) fn forget(
    Operations { log, table }: &mut Operations<'_>,
    map: MapId,
    entities: &[Key],
    idle_since: Option<Timestamp>,
) -> Result<Stored> {
    let (definition, mut changes) = (log.definition(map)?, SmallVec::new());
    for entity in entities.iter().map(Key::packed) {
        let pending = &mut log.head.entities;
        let latest = pending.latest(&log.state.store, map, entity);
        let Some(newest) = history_in(latest.as_ref()).newest() else { continue };
        if idle_since.is_some_and(|since| newest > since.0) {
            continue;
        }
        // Events that wait for their scores follow the drop in the log, so they begin the next history.
        let empty = Record::new(&Parts::of(entity, &[]));
        let queue = pending.queue(map, entity).into_iter().flatten();
        let queued = queue.filter_map(|id| Some(&admitted(table.waiting.get(id)?)?.event));
        let next = HistoryChange::Restore(with_events(&definition, &empty, queued));
        pending.admit(map, latest, next, definition.clone());
        changes.push(Change::History { map, change: HistoryChange::Drop(empty) });
    }
    let is_applied = !changes.is_empty();
    if is_applied {
        // A running backfill starts over: it may hold events of rows that were removed since.
        log.maintenance.journals.end(map);
    }
    Ok(Stored::new(changes, is_applied))
}
