//! Pending events: those that reads have announced, and whose deliveries have not committed here (protocol
//! rule 92).

use std::{cmp::Ordering, collections::BTreeMap};

use bytes::Bytes;
use embergrid_base::mutant::Mutant;
use embergrid_definitions::{
    enrich::Windows,
    rolling::{Event, Plan, RowId, Untimely, WindowState},
};
use embergrid_types::{Key, MapId, PartitionId, Seq, Timestamp};
use hashbrown::HashTable;
use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64;

use super::overlay::{FoldBudget, Overlay};
use crate::partition::{
    messages::exchange::{Announcement, OutboxEvent, Read},
    replica::window_states::Definitions,
};

/// The bytes of pending events at which a partition stops answering the reads that would add one.
const MAX_BYTES: usize = 8 << 20;
/// An event is dropped once so many inquiries in a row have not confirmed it.
const MAX_INQUIRIES: u8 = 4;

/// The values of a section; none if the read is missed.
pub(crate) type Values = Option<Bytes>;

/// The pending events of a partition.
#[derive(Debug, Default)]
pub(crate) struct PendingEvents {
    entities: HashTable<Entity>,
    bytes: usize,
    budget: FoldBudget,
}

/// A window state that has pending events.
#[derive(Debug)]
struct Entity {
    section: MapId,
    key: Key,
    hash: u64,
    /// In the order of their arrival.
    events: SmallVec<[PendingEvent; 1]>,
    overlay: Overlay,
}

#[derive(Debug)]
struct PendingEvent {
    source: PartitionId,
    announcement: Announcement,
    /// The source's number for the write.
    operation: u64,
    /// The answer to its read, for repeats.
    values: Values,
    /// The uncommitted entry that folds it.
    folded_by: Option<Seq>,
    /// The sweeps since it was announced or confirmed.
    sweeps: u8,
}

/// The relation of a read to the pending events of its row.
enum Attempt {
    First,
    Repeat(Values),
    /// A later primary has announced the row.
    Superseded,
}

impl PendingEvents {
    pub(super) fn is_empty(&self) -> bool {
        self.entities.is_empty()
    }

    /// Answers a read from the committed window state and the pending events, and adds its own event to them.
    /// `values_of` evaluates a window state. None if the read gets no answer now: it is then as if it had
    /// been lost.
    pub(crate) fn read(
        &mut self,
        (source, read): (PartitionId, &mut Read),
        (windows, committed): (&Windows, WindowState<'_>),
        now_us: u64,
        values_of: impl FnOnce(&Read, WindowState<'_>) -> Values,
    ) -> Option<Values> {
        let hash = xxh3_64(read.key.packed());
        let mut entity = self.entities.find_mut(hash, |entity| entity.is(windows.id, read.key.packed()));
        match entity
            .as_mut()
            .map_or(Attempt::First, |entity| entity.match_attempt(source, read, &mut self.bytes))
        {
            Attempt::Repeat(values) => return Some(values),
            Attempt::First if self.bytes < MAX_BYTES || read.announcement.is_none() => {}
            Attempt::First | Attempt::Superseded => return None,
        }
        let values = match &mut entity {
            _ if read.id.only_announces => None,
            Some(entity) if !Mutant::IgnoresPendingEvents.is_on() => {
                self.budget.refill(now_us);
                entity.read(&windows.plan, committed, read.at, &mut self.budget, |state| {
                    values_of(read, state)
                })?
            }
            _ => values_of(read, committed),
        };
        let Some(announcement) = read.announcement.take() else { return Some(values) };
        let event = PendingEvent {
            source,
            announcement,
            operation: read.id.operation,
            values: values.clone(),
            folded_by: None,
            sweeps: 0,
        };
        self.bytes += event.size(&read.key);
        if let Some(entity) = entity {
            entity.events.push(event);
        } else {
            let entity = Entity {
                section: windows.id,
                key: read.key.clone(),
                hash,
                events: SmallVec::from_buf([event]),
                overlay: Overlay::default(),
            };
            self.entities.insert_unique(hash, entity, |entity| entity.hash);
        }
        Some(values)
    }

    /// Notes that the entry `seq` folds an event. One that was not announced joins the pending events of its
    /// entity, if there are any, so that their overlay stays valid.
    pub(super) fn note_delivery(
        &mut self,
        map: MapId,
        source: PartitionId,
        delivered: &OutboxEvent,
        seq: Seq,
    ) {
        let Some((section, key, event)) = delivered.parts() else { return };
        let Some(entity) =
            self.entities.find_mut(xxh3_64(key), |entity| entity.is(map.section(section), key))
        else {
            return;
        };
        let row = delivered.row();
        let number = delivered.number();
        let is_announced =
            |pending: &PendingEvent| pending.awaits(source, row) && pending.announcement.may_be(number);
        if let Some(at) = entity.events.iter().position(is_announced) {
            if entity.events[at].announcement.event == event {
                entity.events[at].folded_by = Some(seq);
                return;
            }
            self.bytes -= entity.discard(at);
        }
        let announcement =
            Announcement { row, tenure: number.epoch, earliest: number, event: event.to_vec() };
        let event = PendingEvent {
            source,
            announcement,
            operation: 0,
            values: None,
            folded_by: Some(seq),
            sweeps: 0,
        };
        self.bytes += event.size(&entity.key);
        entity.events.push(event);
    }

    /// Notes that the entry `seq` commits a change of a window state.
    pub(crate) fn commit(&mut self, section: MapId, key: &[u8], seq: Seq, definitions: &Definitions) {
        let Ok(mut found) = self.entities.find_entry(xxh3_64(key), |entity| entity.is(section, key)) else {
            return;
        };
        let Entity { key, events, overlay, .. } = found.get_mut();
        let is_folded = |event: &PendingEvent| event.folded_by == Some(seq);
        self.bytes -=
            events.iter().filter(|event| is_folded(event)).map(|event| event.size(key)).sum::<usize>();
        if events.iter().all(is_folded) {
            found.remove();
            return;
        }
        match definitions.get(&section).filter(|_| events.iter().any(is_folded)) {
            Some(definition) => {
                let folded = events.iter().enumerate().filter(|(_, event)| is_folded(event));
                for (removed, (at, event)) in folded.enumerate() {
                    overlay.commit(at - removed, &definition.layout, event.packed());
                }
            }
            // The overlay lacks this change: the entity was forgotten, for example.
            None => *overlay = Overlay::default(),
        }
        events.retain(|event| !is_folded(event));
    }

    /// Drops the events that have timed out. Returns the rows to inquire about, by source and map: those of
    /// the previous sweep.
    pub(super) fn sweep(&mut self) -> BTreeMap<(PartitionId, MapId), Vec<RowId>> {
        let mut inquiries = BTreeMap::<_, Vec<_>>::new();
        self.entities.retain(|Entity { section, key, events, overlay, .. }| {
            events.retain(|event| {
                if event.sweeps > MAX_INQUIRIES {
                    self.bytes -= event.size(key);
                    *overlay = Overlay::default();
                    return false;
                }
                if event.sweeps > 0 {
                    inquiries
                        .entry((event.source, section.owner()))
                        .or_default()
                        .push(event.announcement.row);
                }
                event.sweeps += 1;
                true
            });
            !events.is_empty()
        });
        self.entities.shrink_to(2 * self.entities.len(), |entity| entity.hash);
        inquiries
    }

    /// Drops the undelivered events of a section that an erasure selects by their entity and content (rule
    /// 95).
    pub(crate) fn erase(&mut self, section: MapId, is_erased: impl Fn(&Key, Event<'_>) -> bool) {
        self.entities.retain(|entity| {
            for at in (0..entity.events.len()).rev() {
                let event = &entity.events[at];
                if entity.section == section
                    && event.folded_by.is_none()
                    && is_erased(&entity.key, event.packed())
                {
                    self.bytes -= entity.discard(at);
                }
            }
            !entity.events.is_empty()
        });
    }

    /// Restarts the timeouts of the events of these rows.
    pub(crate) fn confirm(&mut self, source: PartitionId, map: MapId, mut rows: Vec<RowId>) {
        rows.sort_unstable();
        let entities = self.entities.iter_mut().filter(|entity| entity.section.owner() == map);
        for event in entities.flat_map(|entity| &mut entity.events) {
            if event.source == source && rows.binary_search(&event.announcement.row).is_ok() {
                event.sweeps = 0;
            }
        }
    }
}

impl Entity {
    fn is(&self, section: MapId, key: &[u8]) -> bool {
        self.section == section && self.key.packed() == key
    }

    /// Compares a read with the pending events of its row. It discards those of earlier primaries, and takes
    /// them off `bytes`: the row is new at this primary, so they were lost in the failover.
    fn match_attempt(&mut self, source: PartitionId, read: &Read, bytes: &mut usize) -> Attempt {
        let Some(new) = &read.announcement else { return Attempt::First };
        let tenure = |of: &Announcement| (of.earliest.generation, of.tenure);
        let mut end = self.events.len();
        while let Some(at) = self.events[..end].iter().rposition(|event| event.awaits(source, new.row)) {
            let event = &self.events[at];
            match tenure(&event.announcement).cmp(&tenure(new)) {
                Ordering::Less if Mutant::KeepsVoidEvents.is_on() => {}
                Ordering::Less => *bytes -= self.discard(at),
                // The row was removed, and is written again.
                Ordering::Equal if event.operation != read.id.operation => {}
                Ordering::Equal if Mutant::RereadsOnRepeat.is_on() => *bytes -= self.discard(at),
                Ordering::Equal => return Attempt::Repeat(event.values.clone()),
                Ordering::Greater => return Attempt::Superseded,
            }
            end = at;
        }
        Attempt::First
    }

    /// Removes an event that will not be delivered. Returns its size.
    fn discard(&mut self, at: usize) -> usize {
        self.overlay = Overlay::default();
        self.events.remove(at).size(&self.key)
    }

    /// The values for an event at the time `at`; none if the budget does not cover them now.
    pub(crate) fn read(
        &mut self,
        plan: &Plan,
        committed: WindowState<'_>,
        at: Timestamp,
        budget: &mut FoldBudget,
        values_of: impl FnOnce(WindowState<'_>) -> Values,
    ) -> Option<Values> {
        let is_too_late = |state: WindowState<'_>| plan.untimely(state, at, at) == Some(Untimely::TooLate);
        let base = (committed, &*plan.layout);
        let events = self.events.iter().map(PendingEvent::packed);
        let unfolded = self.events[self.overlay.len()..].iter().map(PendingEvent::packed);
        if !self.overlay.extend(base, unfolded, budget) {
            return None;
        }
        let state = self.overlay.over(committed);
        if !is_too_late(state) || is_too_late(committed) {
            return Some(values_of(state));
        }
        // A pending event may be void, so it makes no other event too late.
        let mut earlier = Overlay::default();
        earlier
            .extend(base, events.filter(|event| event.time() <= at.0), budget)
            .then(|| values_of(earlier.over(committed)))
    }
}

impl PendingEvent {
    fn packed(&self) -> Event<'_> {
        Event(&self.announcement.event)
    }

    /// Whether it waits for the delivery of this row.
    fn awaits(&self, source: PartitionId, row: RowId) -> bool {
        self.announcement.row == row && self.source == source && self.folded_by.is_none()
    }

    /// About how many bytes it takes if it is the only event of this entity.
    fn size(&self, entity: &Key) -> usize {
        size_of::<Entity>()
            + entity.packed().len()
            + self.announcement.event.len()
            + self.values.as_ref().map_or(0, Bytes::len)
    }
}
