//! The transactional outbox: events for other entities commit with their row, and are delivered from there
//! (protocol rules 62, 63 and 65).
//!
//! The events are records in a hidden queue of the store, so they are replicated, copied and saved as rows
//! are. One log entry trims those that are delivered. This module is the primary's index of that queue, which
//! a new primary rebuilds.

use std::{
    collections::{BTreeMap, VecDeque, btree_map},
    iter::Sum,
};

use embergrid_base::{
    mutant::Mutant,
    topology::{partition_of, partition_of_packed},
};
use embergrid_definitions::{enrich::SectionEvent, rolling::RowId};
use embergrid_types::{
    CatalogVersion, Epoch, Generation, MapId, PartitionId, Position, Result, RowVersion, Seq,
};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::{
    partition::{
        int_map::IntMap,
        limits::memory_limit_error,
        messages::{
            effect::Effect,
            exchange::{Delivery, Exchange, OutboxEvent},
            reply::PendingReply,
        },
        replica::entry::{Change, Entry},
        replication::{env::ReplicaEnv, phase::Phase},
        sorted_queue::SortedQueue,
    },
    store::Writer,
};

/// The bytes at which a delivery is full.
const DELIVERY_BYTES: usize = 64 << 10;
/// The bytes at which a repeat is full. It only probes its target: else the whole backlog would be sent again
/// and again while that is down, on the connections that replication uses.
const REPEAT_BYTES: usize = 4 << 10;
/// The first and the longest wait for an acknowledgement, in microseconds. It doubles in between.
const FIRST_RETRY_US: u64 = 25_000;
const LAST_RETRY_US: u64 = 800_000;
/// Delivered events are removed after this many microseconds, so that one entry takes many.
pub(crate) const TRIM_AFTER_US: u64 = 250_000;

/// The events that an entry is to put into the outbox of a map.
#[derive(Debug, Default)]
pub(crate) struct Outgoing {
    pub(crate) events: Vec<SectionEvent>,
    /// The longest wait of the reply for their delivery, in microseconds.
    pub(crate) wait_us: u64,
}

/// The events of a partition that are committed and not yet delivered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backlog {
    /// The number of events.
    pub events: u64,
    /// For how many microseconds the oldest has waited at this primary.
    pub age_us: u64,
}

/// The backlog of several partitions: all of their events, and the age of the oldest.
impl Sum for Backlog {
    fn sum<I: Iterator<Item = Backlog>>(backlogs: I) -> Backlog {
        backlogs.fold(Backlog::default(), |total, one| Backlog {
            events: total.events + one.events,
            age_us: total.age_us.max(one.age_us),
        })
    }
}

/// The primary's index of the outboxes of all maps.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    /// The undelivered events by map and target. No queue is empty.
    pub(crate) queues: IntMap<(MapId, PartitionId), Queue>,
    /// When each queue is sent again.
    pub(crate) retries: SortedQueue<(u64, MapId, PartitionId)>,
    /// The entries that have undelivered events.
    pub(crate) entries: BTreeMap<Seq, Undelivered>,
    /// When their replies stop waiting.
    pub(crate) deadlines: SortedQueue<(u64, Seq)>,
    /// The events that are delivered and still in their table.
    pub(crate) delivered: Vec<(MapId, OutboxEvent)>,
    pub(crate) trim_us: Option<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct Queue {
    pub(crate) events: VecDeque<OutboxEvent>,
    /// When it is sent again; none while no delivery is in flight.
    pub(crate) retry_us: Option<u64>,
    /// The last wait for an acknowledgement.
    pub(crate) pause_us: u64,
}

#[derive(Debug)]
pub(crate) struct Undelivered {
    pub(crate) map: MapId,
    events: usize,
    pub(crate) since_us: u64,
    pub(crate) replies: SmallVec<[PendingReply; 1]>,
    /// When the replies stop waiting.
    until_us: u64,
}

impl Outbox {
    /// Indexes the committed events. Some may have been delivered: their targets skip them.
    pub(crate) fn rebuild(store: &Writer, env: &ReplicaEnv) -> Self {
        let mut outbox = Outbox::default();
        let now_us = env.now.mono_us;
        for table in store.tables().filter(|table| table.is_outbox()) {
            for record in (0..).map_while(|shard| store.shard(table, shard)).flatten() {
                outbox.push(table.owner(), OutboxEvent(record), env);
            }
        }
        for (&(map, to), queue) in &mut outbox.queues {
            queue.retry_us = Some(now_us);
            outbox.retries.insert((now_us, map, to), ());
        }
        outbox
    }

    /// Queues a committed event. Returns its target.
    fn push(&mut self, map: MapId, event: OutboxEvent, env: &ReplicaEnv) -> Option<PartitionId> {
        let to = partition_of_packed(event.parts()?.1, env.partitions);
        let since_us = env.now.mono_us;
        let entry = || Undelivered { map, events: 0, since_us, replies: SmallVec::new(), until_us: 0 };
        self.entries.entry(event.number().seq).or_insert_with(entry).events += 1;
        if Mutant::TrimsEarly.is_on() {
            self.delivered.push((map, event.clone()));
            self.trim_us.get_or_insert(since_us + TRIM_AFTER_US);
        }
        self.queues.entry((map, to)).or_default().events.push_back(event);
        Some(to)
    }

    /// Sends the oldest events of a queue, and sets the time to send them again.
    pub(crate) fn send(
        &mut self,
        (map, to): (MapId, PartitionId),
        catalog: CatalogVersion,
        env: &ReplicaEnv,
        effects: &mut Vec<Effect>,
    ) {
        let Some(queue) = self.queues.get_mut(&(map, to)) else { return };
        let max_bytes = if queue.pause_us == 0 { DELIVERY_BYTES } else { REPEAT_BYTES };
        let mut bytes = 0;
        let mut last = None;
        let fitting = queue.events.iter().take_while(|event| {
            let is_same_entry = last.replace(event.0.row_version()) == last;
            let fits = bytes < max_bytes || is_same_entry;
            bytes += event.0.size();
            fits
        });
        let delivery = Delivery { map, catalog, sent_in: sent_in(env), events: fitting.cloned().collect() };
        effects.push(Effect::Exchange {
            to,
            message: Exchange::Deliver(delivery),
            is_repeat: queue.pause_us > 0,
        });
        queue.pause_us = (2 * queue.pause_us).clamp(FIRST_RETRY_US, LAST_RETRY_US);
        let retry_us = env.now.mono_us + queue.pause_us;
        if let Some(before_us) = queue.retry_us.replace(retry_us) {
            self.retries.remove((before_us, map, to));
        }
        self.retries.insert((retry_us, map, to), ());
    }

    /// Sends a reply once the events of the entry `seq` are delivered, and at `until_us` at the latest.
    pub(crate) fn reply_after(
        &mut self,
        seq: Seq,
        reply: PendingReply,
        until_us: u64,
        effects: &mut Vec<Effect>,
    ) {
        match self.entries.get_mut(&seq).filter(|_| !Mutant::RepliesBeforeDelivery.is_on()) {
            Some(entry) => {
                if entry.replies.is_empty() {
                    entry.until_us = until_us;
                    self.deadlines.insert((until_us, seq), ());
                }
                entry.replies.push(reply);
            }
            None => reply.send(effects),
        }
    }

    /// One event of the entry `seq` needs no delivery any more.
    pub(crate) fn settle(&mut self, seq: Seq, effects: &mut Vec<Effect>) {
        let btree_map::Entry::Occupied(mut entry) = self.entries.entry(seq) else { return };
        entry.get_mut().events -= 1;
        if entry.get().events == 0 {
            let Undelivered { replies, until_us, .. } = entry.remove();
            self.deadlines.remove((until_us, seq));
            replies.into_iter().for_each(|reply| reply.send(effects));
        }
    }

    /// Discards the events of dropped maps.
    fn keep_maps(&mut self, is_kept: impl Fn(MapId) -> bool, effects: &mut Vec<Effect>) {
        self.retries.retain(|(_, map, _)| is_kept(*map));
        self.delivered.retain(|(map, _)| is_kept(*map));
        let dropped: Vec<_> = self.queues.extract_if(|(map, _), _| !is_kept(*map)).collect();
        for event in dropped.iter().flat_map(|(_, queue)| &queue.events) {
            self.settle(event.number().seq, effects);
        }
    }

    /// Whether the committed events of a map are delivered, up to those of the entry `upto`.
    pub(crate) fn has_delivered(&self, map: MapId, upto: RowVersion) -> bool {
        let queues = self.queues.iter().filter(|((of, _), _)| *of == map);
        queues.filter_map(|(_, queue)| queue.events.front()).all(|oldest| oldest.0.row_version() > upto)
    }

    /// The committed events of a map that a partition has not acknowledged.
    pub(crate) fn undelivered(&self, map: MapId, to: PartitionId) -> impl Iterator<Item = &OutboxEvent> {
        self.queues.get(&(map, to)).into_iter().flat_map(|queue| &queue.events)
    }

    pub(crate) fn backlog(&self, now_us: u64) -> Backlog {
        let age_us = self.entries.values().next().map_or(0, |oldest| now_us.saturating_sub(oldest.since_us));
        Backlog { events: self.queues.values().map(|queue| queue.events.len() as u64).sum(), age_us }
    }

    /// When the next repeat or reply is due, or the next trim if the primary may append one.
    pub(crate) fn next_due_us(&self, phase: &Phase) -> Option<u64> {
        let trim_us = self.trim_us.filter(|_| *phase == Phase::Serving);
        if self.entries.is_empty() {
            return trim_us;
        }
        let retry_us = self.retries.first().map(|(retry_us, ..)| retry_us);
        let deadline_us = self.deadlines.first().map(|(deadline_us, _)| deadline_us);
        [retry_us, deadline_us, trim_us].into_iter().flatten().min()
    }

    /// The replies that wait. Their writes are committed.
    pub(crate) fn into_replies(self) -> impl Iterator<Item = PendingReply> {
        self.entries.into_values().flat_map(|entry| entry.replies)
    }

    /// Starts to deliver the events of an entry that was committed, and discards those of the maps that it
    /// drops.
    pub(crate) fn deliver_committed(
        &mut self,
        entry: &Entry,
        catalog: CatalogVersion,
        env: &ReplicaEnv,
        effects: &mut Vec<Effect>,
    ) {
        let mut targets: SmallVec<[(MapId, PartitionId); 4]> = SmallVec::new();
        for change in &entry.changes {
            match change {
                Change::Put { map, new, .. } if map.is_outbox() => {
                    let to = self.push(map.owner(), OutboxEvent(new.clone()), env);
                    targets.extend(to.map(|to| (map.owner(), to)));
                }
                Change::Catalog(cutover) if !cutover.dropped.is_empty() => {
                    self.keep_maps(|map| !cutover.drops(map), effects);
                }
                _ => {}
            }
        }
        for target in targets {
            if self.queues.get(&target).is_some_and(|queue| queue.retry_us.is_none()) {
                self.send(target, catalog, env, effects);
            } else if Mutant::DeliveriesOvertake.is_on() {
                let events = self.queues[&target].events.back().cloned().into_iter().collect();
                let delivery = Delivery { map: target.0, catalog, sent_in: sent_in(env), events };
                effects.push(Effect::exchange(target.1, Exchange::Deliver(delivery)));
            }
        }
    }

    /// The known fault that delivers the events of an entry that is only appended. They overtake no others.
    pub(crate) fn deliver_uncommitted(&self, entry: &Entry, env: &ReplicaEnv, effects: &mut Vec<Effect>) {
        let mut deliveries: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (table, _, new) in entry.changes.iter().filter_map(Change::row) {
            if let Some(event) = new.filter(|_| table.is_outbox()).cloned().map(OutboxEvent)
                && let Some((_, entity, _)) = event.parts()
            {
                let to = partition_of_packed(entity, env.partitions);
                deliveries.entry((table.owner(), to)).or_default().push(event);
            }
        }
        for ((map, to), events) in deliveries {
            if !self.queues.contains_key(&(map, to)) {
                let delivery = Delivery { map, catalog: entry.view, sent_in: sent_in(env), events };
                effects.push(Effect::exchange(to, Exchange::Deliver(delivery)));
            }
        }
    }
}

fn sent_in(env: &ReplicaEnv) -> (Generation, Epoch) {
    (env.configuration.generation, env.configuration.epoch)
}

/// The changes by which the entry at `position` puts events into the outbox of a map.
pub(crate) fn outbox_puts<'a>(
    position: Position,
    map: MapId,
    events: impl Iterator<Item = (RowId, &'a SectionEvent)>,
) -> impl Iterator<Item = Change> {
    (0..).zip(events).map(move |(index, (row, event))| {
        let OutboxEvent(new) = OutboxEvent::new(position, index, row, event);
        Change::Put { map: map.outbox(), old: None, new }
    })
}

/// Refuses events for a partition on a node that is full. Once admitted, they are folded there in any case
/// (rule 65).
pub(crate) fn check_targets(env: &ReplicaEnv, events: &[SectionEvent]) -> Result<()> {
    let full = &env.full_partitions;
    if full.is_empty() {
        return Ok(());
    }
    let targets = events.iter().map(|event| partition_of(&event.entity, env.partitions));
    match targets.filter_map(|target| full.get_key_value(&target)).next() {
        Some((partition, node)) => Err(memory_limit_error(*node, *partition)),
        None => Ok(()),
    }
}
