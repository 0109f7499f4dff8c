//! Puts the lines of a file into the [order of their events](embergrid_base::row::event_order), in bounded
//! memory.
//!
//! A row's rolling features aggregate the earlier events of its entity (such as a card), so the order of a
//! load matters. [`OrderCheck`] finds out in a first pass whether the file is in order already. If not,
//! [`EventSorter`] sorts it twice. The sort by key raises each line's time to that of the earlier lines with
//! its key, so that the writes of one row keep their order. The sort by time then gives the result.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

mod external;

use std::{
    collections::BTreeMap,
    io::{self, Read, Write},
    path::Path,
};

use embergrid_base::{
    load::Fault,
    row::{EventOrder, SortKey},
};
use embergrid_types::{Error, Key};
use external::{Sorted, Sorter, Spill};

use super::{Line, Lines, Parsed};

/// The memory for the rows of one sort, in bytes. Two sorts are active at a time.
const RUN_BYTES: usize = 64 << 20;
/// A file with more entities at one time is sorted rather than checked.
const MAX_TIED_ENTITIES: usize = 1 << 16;

/// Checks whether a file is already sorted: times never decrease, nor do the keys of an entity within one
/// time.
pub struct OrderCheck {
    order: EventOrder,
    time_us: i64,
    /// The last key of each entity at that time, by the entity's hash.
    tied: BTreeMap<u64, Key>,
    spans_entities: bool,
    is_sorted: bool,
}

impl OrderCheck {
    /// Begins the check of a file against this order. With `spans_entities`, all rows count as those of one
    /// entity. A live load needs that if the rows of different entities may count in the same windows, as the
    /// payments of two cards do in those of one merchant (protocol rule 93).
    pub fn new(order: EventOrder, spans_entities: bool) -> Self {
        OrderCheck { order, time_us: i64::MIN, tied: BTreeMap::new(), spans_entities, is_sorted: true }
    }

    /// Checks the next line.
    pub fn push(&mut self, line: &Line) {
        self.is_sorted = self.is_sorted && self.follows(self.order.sort_key(&line.key, &line.row));
    }

    /// Whether the next row, given by its sort key, may follow the earlier ones.
    pub fn follows(&mut self, SortKey { time_us, key }: SortKey) -> bool {
        if time_us > self.time_us {
            self.tied.clear();
        }

        let entity = if self.spans_entities { 0 } else { key.placement_hash() };
        let before = self.tied.insert(entity, key.clone());
        std::mem::replace(&mut self.time_us, time_us) <= time_us
            && before.is_none_or(|before| before <= key)
            && self.tied.len() <= MAX_TIED_ENTITIES
    }

    /// Sorts a second pass over the same lines, if necessary. Invalid lines then come first.
    ///
    /// A failure of the temporary file is a [`Fault::Input`].
    pub fn sort(self, lines: Lines) -> Lines {
        if self.is_sorted { lines } else { Box::new(Sorting::new(lines, self.order, RUN_BYTES)) }
    }
}

/// The sorted lines. The sort happens when the first one is read, so it runs on the thread of the reader.
struct Sorting {
    lines: Lines,
    order: EventOrder,
    /// None once all lines are read.
    by_key: Option<EventSorter>,
    sorted: Sorted<ByTime>,
    is_export: bool,
}

impl Sorting {
    fn new(lines: Lines, order: EventOrder, run_bytes: usize) -> Self {
        Sorting {
            lines,
            order,
            by_key: Some(EventSorter::new(run_bytes, &std::env::temp_dir())),
            sorted: Box::new(std::iter::empty()),
            is_export: false,
        }
    }

    fn try_next(&mut self) -> io::Result<Option<Parsed>> {
        if let Some(mut by_key) = self.by_key.take() {
            for line in &mut self.lines {
                let Ok(Line { number, key, row, is_export, .. }) = line else {
                    self.by_key = Some(by_key);
                    return Ok(Some(line));
                };
                self.is_export |= is_export;
                by_key.push(self.order.sort_key(&key, &row), number, row, true)?;
            }
            self.sorted = by_key.by_time()?;
        }

        let line = |ByTime(_, ByKey { key, number, row, .. })| {
            Ok(Line { number, key, row, assigned: None, is_export: self.is_export })
        };
        Ok(self.sorted.next().transpose()?.map(line))
    }
}

impl Iterator for Sorting {
    type Item = Parsed;

    fn next(&mut self) -> Option<Parsed> {
        self.try_next().unwrap_or_else(|error| {
            let dir = std::env::temp_dir();
            let error =
                Error::internal(format!("failed to sort the rows in {}: {error}", dir.display()));
            let hint =
                "set TMPDIR to a directory with free space for twice the rows, or sort the file by time \
                 and key";
            Some(Err(Fault::Input(error.hint(hint))))
        })
    }
}

/// Sorts numbered rows of any encoding into the order of their events. Errors are those of its temporary
/// files.
pub struct EventSorter {
    by_key: Sorter<ByKey>,
    by_time: Sorter<ByTime>,
}

impl EventSorter {
    /// A sorter that keeps about twice `run_bytes` in memory, and the rest in a directory.
    pub fn new(run_bytes: usize, directory: &Path) -> Self {
        EventSorter { by_key: Sorter::new(run_bytes, directory), by_time: Sorter::new(run_bytes, directory) }
    }

    /// Adds a row. `is_written` is false for a row that a filter will drop. Such a row does not raise the
    /// times of the later rows with its key.
    pub fn push(
        &mut self,
        SortKey { time_us, key }: SortKey,
        number: u64,
        row: Vec<u8>,
        is_written: bool,
    ) -> io::Result<()> {
        self.by_key.push(ByKey { key, number, time_us, row, is_written })
    }

    /// The number and the bytes of each row, in order.
    pub fn finish(self) -> io::Result<impl Iterator<Item = io::Result<(u64, Vec<u8>)>>> {
        Ok(self.by_time()?.map(|line| line.map(|ByTime(_, line)| (line.number, line.row))))
    }

    /// Sorts by time. A line never overtakes an earlier one with its key, so the same line as in the file
    /// creates the row, and thus counts as the event.
    fn by_time(self) -> io::Result<Sorted<ByTime>> {
        let mut sorter = self.by_time;
        let mut before = None::<SortKey>;
        for line in self.by_key.finish()? {
            let mut line = line?;
            if let Some(before) = before.as_ref().filter(|before| before.key == line.key) {
                line.time_us = line.time_us.max(before.time_us);
            }
            if line.is_written {
                before = Some(SortKey { time_us: line.time_us, key: line.key.clone() });
            }
            sorter.push(ByTime(line.time_us, line))?;
        }
        sorter.finish()
    }
}

/// A line, ordered by its key and its number.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ByKey {
    key: Key,
    number: u64,
    time_us: i64,
    row: Vec<u8>,
    is_written: bool,
}

/// A line, ordered by its time first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ByTime(i64, ByKey);

impl Spill for ByKey {
    fn bytes(&self) -> usize {
        size_of::<ByTime>() + self.key.packed().len() + self.row.capacity()
    }

    fn write(&self, to: &mut impl Write) -> io::Result<()> {
        let key = self.key.packed();
        let head = [
            self.number,
            self.time_us.cast_unsigned(),
            key.len() as u64,
            self.row.len() as u64,
            self.is_written.into(),
        ];
        [head.map(u64::to_le_bytes).as_flattened(), key, &self.row]
            .iter()
            .try_for_each(|part| to.write_all(part))
    }

    fn read(from: &mut impl Read) -> io::Result<Self> {
        let mut head = [[0; 8]; 5];
        from.read_exact(head.as_flattened_mut())?;
        let [number, time, key_bytes, row_bytes, is_written] = head.map(u64::from_le_bytes);
        let mut take = |bytes: u64| {
            let mut part = vec![0; bytes as usize];
            from.read_exact(&mut part).map(|()| part)
        };
        let key = Key::from_packed(&take(key_bytes)?).map_err(io::Error::other)?;
        Ok(ByKey {
            key,
            number,
            time_us: time.cast_signed(),
            row: take(row_bytes)?,
            is_written: is_written != 0,
        })
    }
}

impl Spill for ByTime {
    fn bytes(&self) -> usize {
        self.1.bytes()
    }

    fn write(&self, to: &mut impl Write) -> io::Result<()> {
        self.1.write(to)
    }

    fn read(from: &mut impl Read) -> io::Result<Self> {
        ByKey::read(from).map(|line| ByTime(line.time_us, line))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use embergrid_base::row::{Builder, Column, Kind, Scalar, Schema, event_order};
    use embergrid_types::{SchemaId, Timestamp};

    use super::*;

    /// Lines of these times and keys, numbered from 0.
    fn lines(rows: impl IntoIterator<Item = (i64, i64)>) -> (EventOrder, Vec<Line>) {
        let schema = Arc::new(Schema::new(SchemaId(1), vec![Column::new("at", Kind::Timestamp)]).unwrap());
        let line = |(number, (time, key))| {
            let mut row = Builder::new(&schema);
            row.set(0, Scalar::Timestamp(Timestamp(time))).unwrap();
            Line { number, key: Key::from(key), row: row.finish().unwrap(), assigned: None, is_export: false }
        };
        (EventOrder::new(&schema, 0), (0..).zip(rows).map(line).collect())
    }

    #[test]
    fn any_amount_of_memory_gives_the_order_of_events() {
        let mut random = fastrand::Rng::with_seed(7);
        let (order, lines) = lines((0..1_000).map(|_| (random.i64(-50..50), random.i64(0..700))));
        let sort_keys: Vec<_> = lines.iter().map(|line| order.sort_key(&line.key, &line.row)).collect();
        let broken = || Err(Fault::Row(Error::invalid("broken")));
        let sorted = event_order(&sort_keys).into_iter().map(|at| Ok(lines[at].clone()));
        let expected: Vec<Parsed> = [broken()].into_iter().chain(sorted).collect();
        let mut given: Vec<Parsed> = lines.iter().cloned().map(Ok).collect();
        given.insert(500, broken());
        for run_bytes in [1, 10_000, RUN_BYTES] {
            let sorting = Sorting::new(Box::new(given.clone().into_iter()), order.clone(), run_bytes);
            assert!(sorting.eq(expected.iter().cloned()), "{run_bytes}");
        }
    }

    #[test]
    fn a_file_is_sorted_only_if_it_has_to_be() {
        for (rows, spans_entities, is_sorted) in [
            ([(1, 9), (2, 5), (2, 4)], false, true),
            ([(1, 9), (2, 5), (2, 4)], true, false),
            ([(1, 9), (2, 4), (2, 5)], true, true),
            ([(2, 1), (1, 2), (3, 3)], false, false),
        ] {
            let (order, lines) = lines(rows);
            let mut check = OrderCheck::new(order, spans_entities);
            for line in &lines {
                check.push(line);
            }
            assert_eq!(check.is_sorted, is_sorted, "{rows:?}");
        }
    }
}
