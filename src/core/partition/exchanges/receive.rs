//! The receiving end of deliveries: each event is folded exactly once (protocol rules 64 and 65).
//!
//! For each map and source partition, a record of a hidden table holds the *mark*: the number of the last
//! event that was folded. The deliveries of one tick go into one entry, together with their marks.

use embergrid_base::mutant::Mutant;
use embergrid_definitions::rolling::{Event, Events};
use embergrid_types::{MapId, PartitionId, Timestamp};
use smallvec::SmallVec;

use super::{Exchanges, mark::Mark};
use crate::{
    partition::{
        commit::{entities::committed, log_writer::NewEntry, positions::Positions},
        messages::{
            effect::Effect,
            exchange::{Delivery, Exchange, OutboxEvent},
        },
        replica::{
            entry::Change,
            positions::Monotonic,
            window_states::{Fold, WindowChange},
        },
    },
    store::Record,
};

/// The bytes of events after which no more deliveries are taken until the next flush, of which a tick has
/// two. When a target returns after an outage, all partitions send full deliveries at once, and folding them
/// in one tick would outlast its lease.
const BYTES_PER_FLUSH: usize = 256 << 10;

/// Each label or reversal copies its window state, which may be long. So many bytes of these copies count as
/// one byte of events.
const COPIED_PER_BYTE: usize = 256;

/// The packed events of one entry, each with the id of its section and the key of its entity.
type FoldedEvents<'a> = SmallVec<[((MapId, &'a [u8]), &'a [u8]); 4]>;

impl Exchanges<'_> {
    /// Takes a delivery, unless this partition may not know its series yet, cannot log it, or cannot date it:
    /// a window state with a stale time would soon be dropped as idle. The memory limit is no reason to
    /// refuse it: outboxes that fill the nodes could never drain.
    pub(crate) fn handle_delivery(&mut self, from: PartitionId, delivery: Delivery) {
        let is_refused = Mutant::RefusesDeliveriesWhenFull.is_on() && self.log.full_node(None, &[]).is_some();
        let is_informed =
            delivery.catalog <= self.log.head.catalog && self.log.env.now.wall != Timestamp::UNKNOWN;
        if !is_informed || self.log.check_disks().is_err() || is_refused {
            return;
        }
        let inbox = &mut self.log.maintenance.inbox;
        if inbox.bytes >= BYTES_PER_FLUSH {
            return;
        }
        inbox.bytes += delivery.events.iter().map(|event| event.0.size()).sum::<usize>();
        for (section, entity, event) in delivery.events.iter().filter_map(OutboxEvent::parts) {
            if Event(event).interval().is_some() {
                let state = committed(&self.log.state.store, delivery.map.section(section), entity);
                inbox.bytes += state.map_or(0, |state| state.size() / COPIED_PER_BYTE);
            }
        }
        // Every delivery begins with the oldest unacknowledged event, so the one that ends last has all that
        // are new.
        let last = |it: &Delivery| it.events.last().map(OutboxEvent::number);
        match inbox.arrived.binary_search_by_key(&(delivery.map, from), |(from, it)| (it.map, *from)) {
            Err(at) => inbox.arrived.insert(at, (from, delivery)),
            Ok(at) if last(&delivery) > last(&inbox.arrived[at].1) => inbox.arrived[at].1 = delivery,
            Ok(_) => {}
        }
    }

    /// Appends the entry that folds the deliveries of this tick; a primary that does not serve drops them.
    /// Events of a dropped map are acknowledged and discarded.
    pub(crate) fn fold_deliveries(&mut self, effects: &mut Vec<Effect>) {
        let mut arrived = std::mem::take(&mut self.log.maintenance.inbox.arrived);
        let bytes = std::mem::take(&mut self.log.maintenance.inbox.bytes);
        if self.log.check_serving().is_err() {
            return;
        }
        let maps = &self.view.maps;
        let mut folds = FoldedEvents::new();
        let mut changes = SmallVec::with_capacity(2 * arrived.len());
        for (from, delivery) in arrived.iter().filter(|(_, it)| maps.contains_key(&it.map)) {
            if let Some(mark) = self.take_new(*from, delivery, &mut folds) {
                changes.push(mark);
            }
        }
        folds.sort_by_key(|(entity, _)| *entity);
        let mut packed = Vec::with_capacity(bytes);
        for events in folds.chunk_by(|(one, _), (other, _)| one == other) {
            let (id, entity) = events[0].0;
            let count = if Mutant::FoldsOneEventPerEntry.is_on() { 1 } else { events.len() };
            packed.clear();
            events[..count].iter().for_each(|(_, event)| Events::push(&mut packed, event));
            if let Some(fold) = self.fold(id, entity, &packed) {
                changes.push(fold);
            }
        }
        drop(folds);
        if !changes.is_empty() {
            self.log.append(NewEntry { changes, ..NewEntry::default() }, effects);
        }
        // A repeat waits too: the entry that has its events may not be committed yet.
        let inbox = &mut self.log.maintenance.inbox;
        for (from, Delivery { map, events, .. }) in arrived.drain(..) {
            let delivered = events.last().map(|last| Exchange::Delivered { map, upto: last.number() });
            inbox.acknowledgements.extend(delivered.map(|message| (self.log.head.seq, from, message)));
        }
        inbox.arrived = arrived;
        inbox.acknowledge(self.log.state.committed().seq, effects);
    }

    /// Adds the events above the mark of their source to `folds`. Returns the change that raises the mark, if
    /// there are any.
    fn take_new<'e>(
        &mut self,
        from: PartitionId,
        delivery: &'e Delivery,
        folds: &mut FoldedEvents<'e>,
    ) -> Option<Change> {
        let map = delivery.map;
        let (raised, mark) =
            Positions(&self.log).raise(map.marks(), from.0.into(), &Mark::after(delivery)?)?;
        let seq = self.log.next_seq();
        for delivered in delivery.events.iter().filter(|event| event.number().is_above(&mark.number)) {
            let Some((section, entity, event)) = delivered.parts() else { continue };
            folds.push(((map.section(section), entity), event));
            if !Mutant::RebuildMissesDeliveries.is_on() {
                self.log.maintenance.journals.note(
                    map.section(section),
                    entity,
                    Some(delivered.row()),
                    event,
                );
            }
            self.log.maintenance.in_flight.note_delivery(map, from, delivered, seq);
        }
        Some(raised)
    }

    /// The change that folds events into the window state of an entity.
    fn fold(&mut self, id: MapId, entity: &[u8], events: &[u8]) -> Option<Change> {
        let definition = self.log.head.definitions.get(&id)?.clone();
        let change = WindowChange::Events(Record::of(entity, events));
        // No write reads this window state before it commits. It is pending only so that the entity does not
        // count as idle.
        self.log
            .head
            .entities
            .admit(id, Fold::new(committed(&self.log.state.store, id, entity), change.clone(), definition));
        Some(Change::Window { map: id, change })
    }
}
