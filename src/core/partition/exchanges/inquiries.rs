//! Answers to inquiries about announced events (protocol rule 92).
//!
//! A write here may count in the rolling aggregates of an entity in another partition, as a payment does for
//! its merchant. It *announces* its event to that partition, which counts it ahead of the commit and the
//! delivery, so that the entity's next writes already see it. If the delivery takes long, that partition asks
//! here whether it will still come. It drops an event that several inquiries in a row have not confirmed,
//! because the write was then lost in a failover.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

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
    /// Confirms to the partition `from` those of `rows` whose events are still on their way to it. The other
    /// rows get no answer.
    pub(crate) fn answer_inquiry(
        &self,
        from: PartitionId,
        map: MapId,
        mut rows: Vec<RowId>,
        effects: &mut Vec<Effect>,
    ) {
        // A primary without a lease may have been replaced, so that its writes will never commit.
        let log = &self.log;
        if !log.state.store.leased(log.env.now.mono_us) {
            return;
        }

        // An event on its way belongs to a write that is parked (waiting for its scores, for example), or to
        // an uncommitted log entry (the `tail`), or it is in the outbox of committed, undelivered events.
        // `self.table` has the parked writes. The outbox is stored as rows under the id `map.outbox()`, and
        // `maintenance.outbox` tracks its committed ones by their target partition.
        let parked = self.table.event_keys(map).map(|key| RowId::of(key.packed()));
        let uncommitted_changes = log.state.tail.iter().flat_map(|entry| &entry.changes);
        let appended = uncommitted_changes.filter_map(|change| match change {
            Change::Put { map: table, new, .. } if *table == map.outbox() => {
                Some(OutboxEvent(new.clone()).row())
            }
            _ => None,
        });
        let committed = log.maintenance.outbox.undelivered(map, from).map(OutboxEvent::row);

        // The answer reuses the buffer of the inquiry, and names each row once.
        let mut unconfirmed: BTreeSet<RowId> = rows.drain(..).collect();
        for row in parked.chain(appended).chain(committed) {
            if unconfirmed.remove(&row) {
                rows.push(row);
            }
        }
        if !rows.is_empty() {
            effects.push(Effect::exchange(from, Exchange::Confirm(map, rows)));
        }
    }
}
