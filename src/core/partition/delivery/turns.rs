//! A reorder buffer for the reads of a batch that share a window state (protocol rule 93).
//!
//! It has no timer of its own for a held read: the source repeats that, and finally marks it as overdue.

use std::collections::BTreeMap;

use embergrid_base::{mutant::Mutant, topology::partition_of_hash};
use embergrid_types::{MapId, PartitionId, Turn, WindowKey, placement_hash};

use super::pending::Values;
use crate::partition::{
    messages::{
        effect::Effect,
        exchange::{Exchange, OutboxEvent, Read, ReadId},
    },
    replication::env::ReplicaEnv,
};

/// The bytes above which the least recently used half of the batches is evicted. Their remaining reads become
/// overdue.
const MAX_BYTES: usize = 4 << 20;
/// About how many bytes an item takes in one of the maps.
const ITEM_BYTES: usize = 128;

/// The message for one turn.
#[derive(Debug)]
pub(crate) enum Arrival {
    Read(PartitionId, Box<Read>),
    Skip,
}

/// The turns of recent batches at one partition.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    /// By window state and batch.
    cursors: BTreeMap<(WindowKey, u64), Cursor>,
    /// The messages that have come before their turn.
    held: BTreeMap<Turn, Arrival>,
    /// The answers to the reads without an event, whose repeats would count later rows.
    answers: BTreeMap<Turn, (ReadId, Values)>,
    bytes: usize,
}

#[derive(Debug, Default)]
struct Cursor {
    /// The highest rank that need not wait.
    due: u8,
    used_us: u64,
}

impl Turns {
    pub(super) fn is_empty(&self) -> bool {
        self.cursors.is_empty()
    }

    /// Takes the message for a turn. Returns it if it is due, and no earlier one is held.
    pub(crate) fn arrive(&mut self, turn: Turn, arrival: Arrival, now_us: u64) -> Option<Arrival> {
        if self.bytes > MAX_BYTES {
            let mut times = Vec::from_iter(self.cursors.values().map(|cursor| cursor.used_us));
            times.sort_unstable();
            self.evict(times.get(times.len() / 2).map_or(u64::MAX, |median_us| median_us + 1));
        }
        let cursor = self.cursors.entry((turn.window, turn.batch)).or_insert_with(|| {
            self.bytes += ITEM_BYTES;
            Cursor::default()
        });
        cursor.used_us = now_us;
        if turn.rank <= cursor.due || Mutant::IgnoresTurns.is_on() {
            return Some(arrival);
        }
        match &arrival {
            Arrival::Read(_, read) if read.is_overdue => cursor.due = turn.rank,
            Arrival::Skip if self.held.contains_key(&turn) => return None,
            _ => {}
        }
        self.bytes += arrival.size();
        self.bytes -= self.held.insert(turn, arrival).as_ref().map_or(0, Arrival::size);
        None
    }

    /// Takes out the first held message of the batch and the window state of `turn`, if it is due.
    pub(crate) fn pop_due(&mut self, turn: Turn) -> Option<(Turn, Arrival)> {
        let (&first, _) =
            self.held.range(Turn { rank: 0, ..turn }..=Turn { rank: u8::MAX, ..turn }).next()?;
        self.cursors.get(&(turn.window, turn.batch)).filter(|cursor| first.rank <= cursor.due)?;
        self.held.remove_entry(&first).inspect(|(_, arrival)| self.bytes -= arrival.size())
    }

    /// Makes the next rank due.
    pub(crate) fn pass(&mut self, turn: Turn) {
        if let Some(cursor) = self.cursors.get_mut(&(turn.window, turn.batch)) {
            cursor.due = cursor.due.max(turn.rank.saturating_add(1));
        }
    }

    pub(crate) fn is_held(&self, turn: Turn) -> bool {
        self.held.contains_key(&turn)
    }

    pub(crate) fn keep_answer(&mut self, turn: Turn, read: ReadId, values: Values) {
        self.bytes += answer_size(&values);
        self.bytes -= self.answers.insert(turn, (read, values)).map_or(0, |(_, values)| answer_size(&values));
    }

    pub(crate) fn kept_answer(&self, turn: Turn, read: ReadId) -> Option<Values> {
        self.answers.get(&turn).filter(|(answered, _)| *answered == read).map(|(_, values)| values.clone())
    }

    /// Skips the held reads that announce a delivered event. Their writes have gone on without them.
    pub(super) fn note_delivery(&mut self, map: MapId, delivered: &OutboxEvent) {
        if self.held.is_empty() {
            return;
        }
        let Some((section, entity, _)) = delivered.parts() else { return };
        let window = WindowKey { section, entity: placement_hash(entity) };
        let row = delivered.row();
        let held = self
            .held
            .range_mut(Turn { window, batch: 0, rank: 0 }..)
            .take_while(|(turn, _)| turn.window == window);
        for (_, arrival) in held {
            if let Arrival::Read(_, read) = arrival
                && read.map == map
                && read
                    .announcement
                    .as_ref()
                    .is_some_and(|event| event.row == row && event.may_be(delivered.number()))
            {
                self.bytes -= arrival.size() - Arrival::Skip.size();
                *arrival = Arrival::Skip;
            }
        }
    }

    /// Drops the batches whose last message came before `before_us`.
    pub(super) fn evict(&mut self, before_us: u64) {
        let Turns { cursors, held, answers, bytes } = self;
        cursors.retain(|_, cursor| cursor.used_us >= before_us);
        held.retain(|turn, _| cursors.contains_key(&(turn.window, turn.batch)));
        answers.retain(|turn, _| cursors.contains_key(&(turn.window, turn.batch)));
        let sizes =
            held.values().map(Arrival::size).chain(answers.values().map(|(_, values)| answer_size(values)));
        *bytes = cursors.len() * ITEM_BYTES + sizes.sum::<usize>();
    }
}

impl Arrival {
    fn size(&self) -> usize {
        match self {
            Arrival::Read(_, read) => ITEM_BYTES + size_of::<Read>() + read.payload(),
            Arrival::Skip => ITEM_BYTES,
        }
    }
}

fn answer_size(values: &Values) -> usize {
    ITEM_BYTES + values.as_ref().map_or(0, |row| row.len())
}

/// Gives up those turns of a write that it does not need, so that the later rows of its batch go on.
#[inline]
pub(crate) fn skip_turns(
    turns: &mut Vec<Turn>,
    is_needed: impl Fn(&Turn) -> bool,
    env: &ReplicaEnv,
    effects: &mut Vec<Effect>,
) {
    if !turns.is_empty() {
        let skip = |turn: Turn| {
            Effect::exchange(partition_of_hash(turn.window.entity, env.partitions), Exchange::Skip(turn))
        };
        effects.extend(turns.extract_if(.., |turn| !is_needed(turn)).map(skip));
    }
}
