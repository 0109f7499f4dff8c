//! High-water marks of the event times of expired rows, by which a rebuild knows that rows are missing (protocol rule 91).
//!
//! The settings of a map cannot tell: rows have their own TTLs, and a label may come just before its row expires. There is one mark for
//! each column of event times, in the map's table of [marks](MapId::marks).

use embergrid_base::{
    row::RowRef,
    types::{Error, MapId, Result, Timestamp},
};

use crate::{
    partition::{
        Change, Effect, MapView,
        primary::log_writer::{LogWriter, NewEntry},
        producers::positions::Positions,
        write::WritePath,
    },
    store::Record,
};

/// The id of the mark of column 0. Lower ids are those of partitions.
pub(crate) const FIRST_ID: u64 = 1 << 16;

/// The value of a mark: an event time, rounded up to seconds so that few expiries raise it.
type Seconds = u64;

impl WritePath<'_> {
    /// Appends the expiry of a row. A latest row turns silent first.
    pub(crate) fn append_expiry(&mut self, map: MapId, old: Record, effects: &mut Vec<Effect>) {
        if let Some(flagged) = self.log.flag_silent(map, &old) {
            return self.log.append(NewEntry::of(flagged), effects);
        }
        let marks = self.view.maps.get(&map).and_then(|view| {
            Some(self.raise_expired(view, RowRef::trusted(&view.rolling.as_ref()?.schema, old.value()).ok()?))
        });
        let mut entry = NewEntry::of(Change::Expire { map, old });
        entry.changes.extend(marks.into_iter().flatten());
        self.log.append(entry, effects);
    }

    /// The changes that raise the marks to the times of a row, but not beyond the present.
    fn raise_expired(&self, view: &MapView, row: RowRef<'_>) -> Vec<Change> {
        let mut columns = Vec::from_iter(view.plans().filter_map(|(id, _)| time_column(view, id)));
        columns.sort_unstable();
        columns.dedup();
        let raise = |column: usize| {
            let ms = u64::try_from(row.i64(column)?.min(self.log.partition_time().0)).ok()?;
            Some(
                Positions(&self.log)
                    .raise(view.map.id.marks(), FIRST_ID + column as u64, &ms.div_ceil(1_000))?
                    .0,
            )
        };
        columns.into_iter().filter_map(raise).collect()
    }

    /// Fails if a timely event could still count a row that has expired here, in the windows of a map or a section.
    pub(crate) fn check_unexpired(&self, view: &MapView, id: MapId) -> Result<()> {
        let behind = || Error::unavailable("this node does not know the map's latest definition yet");
        let (column, definition) =
            time_column(view, id).zip(self.log.head.definitions.get(&id)).ok_or_else(behind)?;
        let expired = newest_expired(&self.log, id, column).map_or(0, |time| time.0);
        let until = Timestamp(definition.layout.reach_ms().saturating_add(expired));
        if until <= self.log.env.now.wall.known()? {
            return Ok(());
        }
        Err(Error::invalid(format!(
            "rows may have expired that the windows count until {until}; `--force` rebuilds without them"
        )))
    }
}

/// The mark of a column: no row that has expired here had a later time. None if no row has expired.
pub(crate) fn newest_expired(log: &LogWriter<'_>, map: MapId, column: usize) -> Option<Timestamp> {
    let expired: Seconds = Positions(log).get(map.marks(), FIRST_ID + column as u64);
    (expired > 0).then(|| Timestamp(i64::try_from(expired.saturating_mul(1_000)).unwrap_or(i64::MAX)))
}

/// The column of the latest time at which a map or a section counts a row.
fn time_column(view: &MapView, id: MapId) -> Option<usize> {
    let created = view.rolling.as_ref()?.time;
    if id == view.map.id {
        return Some(created);
    }
    let mut sections = view.enricher.as_ref()?.sections.iter().filter_map(|section| section.windows());
    Some(sections.find(|windows| windows.id == id)?.on.map_or(created, |label| label.time))
}
