//! The windows of other entities count each committed event at most once, and each one that is promised
//! (rules 62 to 64).
//!
//! An event is excused only by the loss of an entry: of the one that folded it, of its own while it was
//! undelivered, or of a later epoch's that took its place before a reset recovered it. All other events
//! count, also those before and after the reset of their source or their target.

use std::collections::BTreeMap;

use embergrid_base::row::RowRef;
use embergrid_core::{
    partition::{Core, Entry},
    store::Record,
};
use embergrid_definitions::enrich::Enricher;
use embergrid_types::{
    Epoch, Generation, Key, KeyRef, PartitionId, Position, RowVersion, SchemaId, Seq, Timestamp,
};

use super::{
    super::{History, Verdict, ensure, errors, replicas},
    rows::since,
};
use crate::{
    cluster::Seen,
    purchases::{DIGITS, SERIES, Series, integer, label_changes, weight},
};

/// The committed events of all series.
#[derive(Default)]
pub(super) struct Events {
    /// Whether a rebuild has swapped a window state. It drops the events of rows that were lost.
    pub(super) is_rebuilt: bool,
    /// By entity and the sum of the series.
    lists: BTreeMap<(i64, &'static str), Vec<Event>>,
    /// When the reply to an entry was first sent after its delivery.
    acknowledged: BTreeMap<(PartitionId, Generation, Seq), u64>,
    /// The entries that have folded events, by source and target.
    folds: BTreeMap<(PartitionId, PartitionId), Vec<Fold>>,
}

#[derive(Debug)]
struct Event {
    digit: u32,
    time: i64,
    source: PartitionId,
    target: PartitionId,
    /// The entry that sent it.
    position: Position,
    /// Whether a job sent it: then it is delivered before its series is read.
    is_seeded: bool,
    /// The events that take this label back. There are several only if an entry was lost.
    reversals: Vec<Event>,
}

/// An entry that has raised a mark.
struct Fold {
    position: Position,
    after: Option<Position>,
    upto: Option<Position>,
}

/// The values of one series.
#[derive(Debug)]
struct Values {
    count: i64,
    sum: i64,
    entity: Option<i64>,
}

impl Values {
    /// None if they are null.
    fn of(series: &Series, column: impl Fn(&str) -> Option<i64>) -> Result<Option<Self>, String> {
        match series.columns.map(column) {
            [Some(count), Some(sum), entity] => Ok(Some(Values { count, sum, entity })),
            [None, None, None] => Ok(None),
            other => Err(format!("`{}` is partly null: {other:?}", series.sum())),
        }
    }

    /// How often the event with this digit is counted.
    fn times(&self, digit: u32) -> usize {
        (self.sum >> (2 * digit) & 3) as usize
    }
}

impl Events {
    /// Takes the events that an entry sends by changing a row.
    pub(super) fn note_row(
        &mut self,
        enricher: &Enricher,
        source: PartitionId,
        entry: &Entry,
        old: Option<RowRef<'_>>,
        new: RowRef<'_>,
        seen: &mut Seen,
    ) {
        for series in SERIES {
            let times_of = |row: RowRef<'_>| {
                let is_sent =
                    since(&series, row).is_some_and(|since| since <= enricher.progress_of(row).sent);
                match series.is_of_labels {
                    _ if series.is_added && !is_sent => Vec::new(),
                    true => label_changes(row),
                    false => Vec::from_iter(integer(row, "time")),
                }
            };
            let times = times_of(new);
            let known = old.map_or(0, |old| times_of(old).len());
            let Some(entity) = integer(new, series.entity) else { continue };
            for (index, &time) in times.iter().enumerate().skip(known) {
                let event = Event {
                    digit: weight(new, series.entity).unwrap().trailing_zeros() / 2,
                    time,
                    source,
                    target: enricher.partition_of(&key_of(entity)),
                    position: entry.position,
                    is_seeded: entry.answered.is_none(),
                    reversals: Vec::new(),
                };
                seen.seeded += u64::from(event.is_seeded);
                seen.events_after_reset += u64::from(entry.position.generation > Generation(1));
                let events = self.lists.entry((entity, series.sum())).or_default();
                if index % 2 == 0 {
                    seen.labels += u64::from(series.is_of_labels && !series.is_added);
                    events.push(event);
                } else {
                    seen.reversals += u64::from(!series.is_added);
                    let label = events
                        .iter_mut()
                        .rfind(|label| (label.digit, label.time) == (event.digit, times[index - 1]));
                    label.unwrap().reversals.push(event);
                }
            }
        }
    }

    /// The entry of `target` at `position` changes the mark under this key.
    pub(super) fn note_watermark(
        &mut self,
        target: PartitionId,
        position: Position,
        key: &Key,
        old: Option<&Record>,
        new: Option<&Record>,
    ) {
        let KeyRef::I64(source) = key.payload() else { panic!("{key} is no partition") };
        let fold = Fold { position, after: old.map(watermark), upto: new.map(watermark) };
        self.folds.entry((PartitionId(source as u16), target)).or_default().push(fold);
    }

    pub(super) fn acknowledge(
        &mut self,
        source: PartitionId,
        generation: Generation,
        version: RowVersion,
        now_us: u64,
    ) {
        self.acknowledged.entry((source, generation, Seq(version.0))).or_insert(now_us);
    }

    /// An entry that only a reset has committed was not acknowledged: a reply with its seq was for a later
    /// epoch's entry.
    fn acknowledged_us(&self, partitions: &[History], event: &Event) -> Option<u64> {
        let Position { generation, seq, .. } = event.position;
        let timeline = partitions[usize::from(event.source.0)].of(generation)?;
        let acknowledged_us = *self.acknowledged.get(&(event.source, generation, seq))?;
        timeline.is_here(event.position).then_some(acknowledged_us)
    }

    /// Whether its target has folded it in an entry that is lost, or its mark has passed it for a later entry
    /// of the source that is lost: a reset may recover a copy whose last entries another primary had
    /// replaced.
    fn is_lost(&self, partitions: &[History], event: &Event) -> bool {
        if self.is_rebuilt && !survives(partitions, event.source, event.position) {
            return true;
        }
        let folds = self.folds.get(&(event.source, event.target)).map_or(&[][..], Vec::as_slice);
        let has_it = |fold: &&Fold| fold.after < Some(event.position) && Some(event.position) <= fold.upto;
        let is_replaced =
            |upto: Position| event.position.epoch < upto.epoch && !survives(partitions, event.source, upto);
        folds.iter().filter(has_it).any(|fold| {
            !survives(partitions, event.target, fold.position) || fold.upto.is_some_and(is_replaced)
        })
    }

    /// The values that a partition has just read.
    pub(super) fn check_committed(&self, series: &Series, row: RowRef<'_>) -> Verdict {
        let Some(values) = Values::of(series, |column| integer(row, column))? else { return Ok(()) };
        let Some(entity) = values.entity else { return Ok(()) };
        self.check(&[], (*series, entity), &values, i64::MAX, |_| false, |_, committed| committed).map(drop)
    }

    /// The values of a row whose own events are not noted yet. Returns the number of events that were
    /// promised to it.
    pub(super) fn check_row(
        &self,
        partitions: &[History],
        series: &Series,
        row: RowRef<'_>,
        most: impl Fn(u32, usize) -> usize,
    ) -> Result<u64, String> {
        let Some(values) = Values::of(series, |column| integer(row, column))? else { return Ok(0) };
        let entity = integer(row, series.entity).ok_or("values without an entity")?;
        let sent_us = integer(row, "sent_us").unwrap() as u64;
        let is_promised = |event: &Event| {
            let is_delivered = match event.is_seeded {
                true => survives(partitions, event.source, event.position),
                false => self.acknowledged_us(partitions, event).is_some_and(|at_us| at_us < sent_us),
            };
            is_delivered && !errors::may_be_stale(&partitions[usize::from(event.target.0)], sent_us)
        };
        self.check(partitions, (*series, entity), &values, integer(row, "time").unwrap(), is_promised, most)
    }

    /// The window states of a replica, when all outboxes are empty.
    pub(super) fn check_window_states(
        &self,
        partitions: &[History],
        enricher: &Enricher,
        core: &Core,
    ) -> Verdict {
        let is_owed = |event: &Event| {
            survives(partitions, event.source, event.position)
                || self.acknowledged_us(partitions, event).is_some()
        };
        for series in SERIES {
            let Some(column) = enricher.schema.column(series.sum()) else { continue };
            let section = enricher.active().find(|section| section.columns().any(|of| of == column)).unwrap();
            let stored = replicas::rows(&core.reader(), section.table())?;
            let mut window_states: BTreeMap<_, _> = stored
                .iter()
                .map(|window_state| (entity_of(window_state), Some(window_state.value())))
                .collect();
            for ((entity, sum), events) in &self.lists {
                if *sum == series.sum() && events[0].target == core.partition() {
                    window_states.entry(*entity).or_default();
                }
            }
            // Later than all events, and near enough for the windows to hold them.
            let at = self
                .lists
                .values()
                .flatten()
                .flat_map(|event| event.reversals.iter().chain([event]))
                .map(|event| event.time)
                .max()
                .unwrap_or(0);
            for (entity, window_state) in window_states {
                let features =
                    section.read(window_state, Timestamp(at), SchemaId(u32::MAX), None).ok_or("too late")?;
                let value = |name: &str| Some(features.get(enricher.schema.column(name)?)?.as_f64()? as i64);
                let values = Values::of(&series, value)?.ok_or("a window state gives nulls")?;
                self.check(partitions, (series, entity), &values, at, is_owed, |_, committed| committed)
                    .map_err(|broken| format!("in the end, {broken}"))?;
            }
        }
        Ok(())
    }

    /// The values count nothing but events up to the time `until`, and all of them that are owed. A label may
    /// be absent once its reversal is committed, and must be once that is owed. Returns the number of owed
    /// events. `most` says how often a digit may count if that is more often than its committed events.
    fn check(
        &self,
        partitions: &[History],
        (series, entity): (Series, i64),
        values: &Values,
        until: i64,
        is_owed: impl Fn(&Event) -> bool,
        most: impl Fn(u32, usize) -> usize,
    ) -> Result<u64, String> {
        let name = series.sum();
        let counted: usize = (0..DIGITS).map(|digit| values.times(digit)).sum();
        let is_whole = counted as i64 == values.count && values.entity == (counted > 0).then_some(entity);
        ensure(is_whole, || format!("`{name}` of {entity} is {values:?}"))?;
        let events = self.lists.get(&(entity, name)).map_or(&[][..], Vec::as_slice);
        let mut total = 0;
        let present = events.iter().fold(0_u32, |digits, event| digits | 1 << event.digit);
        for digit in (0..DIGITS).filter(|digit| present >> digit & 1 == 1 || values.times(*digit) > 0) {
            let times = values.times(digit);
            let events = events.iter().filter(|event| event.digit == digit && event.time <= until);
            // A label that a loss has sent twice may lose either copy.
            let may_be_reversed = |event: &Event| {
                let copies = events.clone().filter(|copy| copy.time == event.time);
                copies.flat_map(|copy| &copy.reversals).any(|reversal| reversal.time <= until)
            };
            let is_reversed = |event: &Event| {
                event.reversals.iter().all(|reversal| reversal.time <= until)
                    && event
                        .reversals
                        .iter()
                        .any(|reversal| is_owed(reversal) && !self.is_lost(partitions, reversal))
            };
            let owed = events.clone().filter(|event| is_owed(event) && !may_be_reversed(event));
            let all = || events.clone().collect::<Vec<_>>();
            let committed = events.clone().filter(|event| !is_reversed(event)).count();
            ensure(times <= committed || times <= most(digit, committed), || {
                format!(
                    "`{name}` of {entity} counts event {digit} {times} times, and committed are {:?}",
                    all()
                )
            })?;
            let count = owed.clone().count();
            let lacks =
                times < count && times < owed.filter(|event| !self.is_lost(partitions, event)).count();
            ensure(!lacks, || format!("`{name}` of {entity} lacks an event of {:?}", all()))?;
            total += count.min(times) as u64;
        }
        Ok(total)
    }
}

/// Whether the present generation of a partition has an entry.
fn survives(partitions: &[History], partition: PartitionId, position: Position) -> bool {
    partitions[usize::from(partition.0)].timeline().is_here(position)
}

pub(super) fn key_of(entity: i64) -> Key {
    Key::new(KeyRef::Bytes(entity.to_string().as_bytes()), None).unwrap()
}

fn entity_of(window_state: &Record) -> i64 {
    let key = Key::from_packed(window_state.key()).unwrap();
    let KeyRef::Bytes(digits) = key.payload() else { panic!("{key} is no entity") };
    std::str::from_utf8(digits).unwrap().parse().unwrap()
}

fn watermark(record: &Record) -> Position {
    let number =
        |from, to| record.value()[from..to].iter().fold(0, |number, byte| number << 8 | u64::from(*byte));
    Position {
        generation: Generation(number(0, 4) as u32),
        epoch: Epoch(number(4, 12)),
        seq: Seq(number(12, 20)),
    }
}
