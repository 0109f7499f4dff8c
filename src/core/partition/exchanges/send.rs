//! The sending end of deliveries: takes their acknowledgements, repeats them, and trims the delivered events
//! from the outbox (protocol rules 63 and 65).

use std::collections::{BTreeMap, hash_map};

use embergrid_base::mutant::Mutant;
use embergrid_definitions::enrich::Incident;
use embergrid_types::{MapId, PartitionId, Position, RowVersion};
use smallvec::SmallVec;

use super::Exchanges;
use crate::partition::{
    commit::log_writer::NewEntry,
    delivery::outbox::TRIM_AFTER_US,
    messages::{effect::Effect, exchange::OutboxEvent},
    replica::entry::Change,
    replication::phase::Phase,
};

/// The most events that one entry removes one by one.
const TRIMMED_PER_ENTRY: usize = 1_024;

impl Exchanges<'_> {
    /// Takes the acknowledgement of the events of a map up to `upto`.
    pub(crate) fn handle_delivered(
        &mut self,
        from: PartitionId,
        map: MapId,
        upto: Position,
        effects: &mut Vec<Effect>,
    ) {
        let outbox = &mut self.log.maintenance.outbox;
        let now_us = self.log.env.now.mono_us;
        let hash_map::Entry::Occupied(mut queue) = outbox.queues.entry((map, from)) else { return };
        let count = queue.get().events.iter().take_while(|event| event.number() <= upto).count();
        if count == 0 {
            return;
        }
        let delivered: SmallVec<[OutboxEvent; 4]> = queue.get_mut().events.drain(..count).collect();
        queue.get_mut().pause_us = 0;
        if !queue.get().events.is_empty() {
            outbox.send((map, from), self.log.head.catalog, self.log.env, effects);
        } else if let Some(retry_us) = queue.remove().retry_us {
            outbox.retries.remove((retry_us, map, from));
        }
        for event in delivered {
            outbox.settle(event.number().seq, effects);
            outbox.delivered.extend((!Mutant::TrimsEarly.is_on()).then_some((map, event)));
        }
        outbox.trim_us.get_or_insert(now_us + TRIM_AFTER_US);
    }

    /// Repeats the deliveries and sends the replies that are due. A primary that serves also removes
    /// delivered events.
    pub(crate) fn tend_outbox(&mut self, effects: &mut Vec<Effect>) {
        let outbox = &mut self.log.maintenance.outbox;
        let now_us = self.log.env.now.mono_us;
        while let Some((retry_us, map, to)) = outbox.retries.first()
            && retry_us <= now_us
        {
            outbox.retries.remove((retry_us, map, to));
            outbox.send((map, to), self.log.head.catalog, self.log.env, effects);
        }
        while let Some((deadline_us, seq)) = outbox.deadlines.first()
            && deadline_us <= now_us
        {
            outbox.deadlines.remove((deadline_us, seq));
            let Some(entry) = outbox.entries.get_mut(&seq) else { continue };
            let map = self.view.maps.get(&entry.map);
            effects.extend(map.map(|map| Effect::Incident(map.map.clone(), Incident::LateDelivery)));
            entry.replies.drain(..).for_each(|reply| reply.send(effects));
        }
        if *self.log.phase == Phase::Serving && outbox.trim_us.take_if(|trim_us| *trim_us <= now_us).is_some()
        {
            self.trim(effects);
        }
    }

    /// Trims the outboxes up to the oldest undelivered event. If that one is overdue, the delivered events
    /// behind it are removed one by one, so that a target which is down holds back no others.
    fn trim(&mut self, effects: &mut Vec<Effect>) {
        let outbox = &mut self.log.maintenance.outbox;
        let now_us = self.log.env.now.mono_us;
        let oldest = outbox.entries.first_key_value().filter(|_| !Mutant::TrimsEarly.is_on());
        let is_overdue = oldest.is_some_and(|(_, entry)| entry.since_us + TRIM_AFTER_US <= now_us);
        let below = RowVersion(oldest.map_or(u64::MAX, |(seq, _)| seq.0));
        let mut trims = BTreeMap::new();
        for (map, OutboxEvent(event)) in
            outbox.delivered.extract_if(.., |(_, event)| event.0.row_version() < below)
        {
            let (upto, bytes) = trims.entry(map.outbox()).or_insert((RowVersion(0), 0));
            (*upto, *bytes) = (event.row_version().max(*upto), *bytes + event.size() as u64);
        }
        let behind = if is_overdue { std::mem::take(&mut outbox.delivered) } else { Vec::new() };
        outbox.delivered.shrink_to(TRIMMED_PER_ENTRY);
        outbox.trim_us = (!outbox.delivered.is_empty()).then_some(now_us + TRIM_AFTER_US);
        for (outbox, (upto, bytes)) in trims {
            self.log.append(NewEntry::of(Change::Trim { outbox, upto, bytes }), effects);
        }
        self.remove(behind, effects);
    }

    fn remove(&mut self, mut delivered: Vec<(MapId, OutboxEvent)>, effects: &mut Vec<Effect>) {
        // A new primary also indexes the events that an uncommitted entry of its predecessor removes.
        delivered
            .retain(|(map, OutboxEvent(event))| self.log.latest_by_key(map.outbox(), event.key()).is_some());
        for some in delivered.chunks(TRIMMED_PER_ENTRY) {
            let remove = |(map, event): &(MapId, OutboxEvent)| Change::Remove {
                map: map.outbox(),
                old: event.0.clone(),
            };
            self.log.append(
                NewEntry { changes: some.iter().map(remove).collect(), ..NewEntry::default() },
                effects,
            );
        }
    }
}
