//! Answers to inquiries: the target of an announced event asks whether its write is still in flight (protocol
//! rule 92).

use std::collections::BTreeSet;

use embergrid_definitions::rolling::RowId;
use embergrid_types::{MapId, PartitionId};

use crate::partition::{
    messages::{
        effect::Effect,
        exchange::{Exchange, OutboxEvent},
    },
    replica::entry::Change,
    write::WritePath,
};

impl WritePath<'_> {
    /// Confirms the rows whose events are parked, appended or in the outbox. A primary without a lease may
    /// have been replaced.
    pub(crate) fn answer_inquiry(
        &self,
        from: PartitionId,
        map: MapId,
        mut rows: Vec<RowId>,
        effects: &mut Vec<Effect>,
    ) {
        let log = &self.log;
        if !log.state.store.leased(log.env.now.mono_us) {
            return;
        }
        let parked = self.table.event_keys(map).map(|key| RowId::of(key.packed()));
        let appended =
            log.state.tail.iter().flat_map(|entry| &entry.changes).filter_map(|change| match change {
                Change::Put { map: table, new, .. } if *table == map.outbox() => {
                    Some(OutboxEvent(new.clone()).row())
                }
                _ => None,
            });
        let committed = log.maintenance.outbox.undelivered(map, from).map(OutboxEvent::row);
        let mut asked = BTreeSet::from_iter(rows.drain(..));
        rows.extend(parked.chain(appended).chain(committed).filter(|row| asked.remove(row)));
        if !rows.is_empty() {
            effects.push(Effect::exchange(from, Exchange::Confirm(map, rows)));
        }
    }
}
