//! A replay gives a row the events that were admitted before it, each once. A recompute gives it all earlier
//! events (rule 67).
//!
//! The oracle does not know when a replay has read a partition. So an event must count if it was committed
//! before the replay began or before the row was, and may count if it was committed later. The same holds for
//! the reversal of a label.

use std::collections::BTreeMap;

use embergrid_base::row::{ADMITTED, CREATED, LABELS_ADMITTED, RowRef};
use embergrid_catalog::Job;
use embergrid_definitions::enrich::Enricher;
use embergrid_types::{JobId, Key, PartitionId};

use super::{
    super::{History, Oracles, Verdict, ensure},
    logins::Replay,
};
use crate::{
    cluster::Seen,
    purchases::{self, SERIES, Series, integer, value},
};

/// The events of all rows, as a replay finds them.
#[derive(Default)]
pub(super) struct Replays {
    /// By the column of the entity, that of the time, and the entity.
    streams: BTreeMap<(&'static str, &'static str, i64), Vec<Event>>,
    /// When each row was first committed.
    created_us: BTreeMap<Key, u64>,
    /// The last job that has begun its replay, and when.
    began: Option<(JobId, u64)>,
    /// Whether any job so far was a recompute.
    is_recompute: bool,
}

#[derive(Debug)]
struct Event {
    place: Place,
    weight: i64,
    source: PartitionId,
    committed_us: u64,
    /// The reversal of this label, and when that was committed.
    reversal: Option<(Place, u64)>,
}

/// The position of a row, or of a change of its label.
#[derive(Debug)]
struct Place {
    time: i64,
    /// Its admission time; among the rows of a card, the version of its creation.
    arrival: i64,
    /// The packed key of the row; none for a label.
    key: Option<Vec<u8>>,
}

impl Place {
    fn of_row(key: &Key, row: RowRef<'_>, entity: &str) -> Self {
        let arrival = integer(row, if entity == "card" { CREATED } else { ADMITTED }).unwrap();
        Place { time: integer(row, "time").unwrap(), arrival, key: Some(key.packed().to_vec()) }
    }

    fn of_labels(row: RowRef<'_>) -> Vec<Self> {
        let text = value(row, LABELS_ADMITTED).as_str().unwrap_or("{}");
        let mut admitted: BTreeMap<String, Vec<i64>> = serde_json::from_str(text).unwrap();
        let admitted = admitted.remove("is_fraud").unwrap_or_default();
        let changes = purchases::label_changes(row);
        assert_eq!(admitted.len(), changes.len(), "a change of a label lacks its admission: {row:?}");

        // No change is known before its row, or before the change that it follows.
        let mut arrival = integer(row, ADMITTED).unwrap();
        let place = |(time, admitted): (i64, i64)| {
            arrival = arrival.max(admitted);
            Place { time, arrival, key: None }
        };
        changes.into_iter().zip(admitted).map(place).collect()
    }

    /// Whether the row at `reader` sees it.
    fn precedes(&self, reader: &Place, is_recompute: bool) -> bool {
        if is_recompute {
            let order = |place: &Place| (place.time, place.key.is_some(), place.arrival);
            (order(self), &self.key) < (order(reader), &reader.key)
        } else {
            self.time <= reader.time
                && (self.arrival, self.time, &self.key) < (reader.arrival, reader.time, &reader.key)
        }
    }
}

impl Oracles {
    /// A job is in its replay. The first call precedes its first read.
    pub(crate) fn note_replay(&mut self, job: &Job, now_us: u64) {
        let Some(replays) = self.context.as_mut().map(|ledger| &mut ledger.replays) else { return };
        if replays.began.is_none_or(|(last, _)| last < job.id) {
            replays.began = Some((job.id, now_us));
            replays.is_recompute |= job.recomputes();
        }
    }

    /// Whether a purchase is pending, or older than a series that it lacks.
    pub(crate) fn awaits_replay(&self) -> bool {
        let Some(enricher) = self.context.as_ref().map(|ledger| &ledger.enricher) else { return false };
        let status = enricher.schema.require("__context").unwrap();
        let rows = self.partitions.iter().flat_map(|history| &history.timeline().rows);
        rows.filter(|((map, _), _)| *map == enricher.map).any(|(_, record)| {
            let row = RowRef::trusted(&enricher.schema, record.value()).unwrap();
            row.variable_bytes(status) == Some(b"pending".as_slice())
                || enricher.progress_of(row).filled < enricher.progress.filled
        })
    }
}

impl Replays {
    /// Takes the events that a committed change gives a row.
    pub(super) fn note_row(
        &mut self,
        source: PartitionId,
        key: &Key,
        old: Option<RowRef<'_>>,
        new: RowRef<'_>,
        now_us: u64,
    ) {
        self.created_us.entry(key.clone()).or_insert(now_us);
        // An added series has the events of an older one.
        let columns = SERIES.iter().filter(|series| !series.is_added).map(columns_of);
        for (entity, at) in columns.chain([("card", "time")]) {
            let places_of = |row: RowRef<'_>| {
                if at == "time" { vec![Place::of_row(key, row, entity)] } else { Place::of_labels(row) }
            };
            let Some(id) = integer(new, entity) else { continue };
            let weight = purchases::weight(new, entity).unwrap_or(0);
            let events = self.streams.entry((entity, at, id)).or_default();
            let noted = old.map_or(0, |old| places_of(old).len());
            for (index, place) in places_of(new).into_iter().enumerate().skip(noted) {
                if index % 2 == 0 {
                    events.push(Event { place, weight, source, committed_us: now_us, reversal: None });
                } else {
                    let from = purchases::label_changes(new)[index - 1];
                    let label =
                        events.iter_mut().rfind(|label| (label.weight, label.place.time) == (weight, from));
                    label.unwrap().reversal = Some((place, now_us));
                }
            }
        }
    }

    /// What is known about the job that changes a row now.
    pub(super) fn of_row(&self, partitions: &[History], enricher: &Enricher, key: &Key) -> Replay {
        let is_intact = !partitions[usize::from(enricher.partition_of(key).0)].is_waived();
        let read_us = self.created_us[key].max(self.began.map_or(0, |(_, at_us)| at_us));
        Replay { read_us: is_intact.then_some(read_us), may_recompute: self.is_recompute }
    }

    /// Checks a change of a row that no client has asked for.
    pub(super) fn check(
        &mut self,
        partitions: &[History],
        enricher: &Enricher,
        key: &Key,
        [old, new]: [RowRef<'_>; 2],
        seen: &mut Seen,
    ) -> Verdict {
        let differs = |column: &str| value(old, column) != value(new, column);
        let is_changed = |series: &Series| series.columns.into_iter().any(differs);
        let is_filled = |series: &Series, row| {
            let since = super::rows::since(series, row);
            !purchases::is_pending(row)
                && since.is_some_and(|since| since <= enricher.progress_of(row).filled)
        };
        let is_recomputed = !purchases::is_pending(old)
            && (differs("__context")
                || differs("card_count")
                || SERIES.iter().any(|series| is_filled(series, old) && is_changed(series)));
        ensure(!is_recomputed || self.is_recompute, || format!("a fill replaces the windows of {old:?}"))?;
        let is_kept = (0..new.schema().data_columns()).all(|at| old.value(at) == new.value(at))
            && !["customer", "customer_amount", "decision"].into_iter().any(differs);
        ensure(is_kept, || format!("a job changes more than the windows of {old:?}"))?;

        let read = Read { replays: self, partitions, enricher, key, row: new };
        for series in &SERIES {
            if is_changed(series) || is_filled(series, new) && (is_recomputed || !is_filled(series, old)) {
                // A recompute also fills the series that a row lacks, and nothing shows which kind of job has
                // done that.
                seen.replayed_events += match read.check_series(series, is_recomputed) {
                    Err(_) if self.is_recompute && !is_recomputed => read.check_series(series, true),
                    checked => checked,
                }?;
            }
        }
        seen.recomputed += u64::from(is_recomputed);
        if is_recomputed || differs("card_count") { read.check_card() } else { Ok(()) }
    }
}

/// The read of one row in a replay.
struct Read<'a> {
    replays: &'a Replays,
    partitions: &'a [History],
    enricher: &'a Enricher,
    key: &'a Key,
    row: RowRef<'a>,
}

impl Read<'_> {
    /// The events that the row must count, and those that it may.
    fn bounds(
        &self,
        (entity, at): (&'static str, &'static str),
        id: i64,
        is_recompute: bool,
    ) -> [Vec<&Event>; 2] {
        let Replays { streams, created_us, began, .. } = self.replays;
        let place = Place::of_row(self.key, self.row, entity);
        let events = streams.get(&(entity, at, id)).into_iter().flatten();
        let earlier = events.filter(|event| event.place.precedes(&place, is_recompute));
        // A recovery may commit the entry of a row, or of an earlier job, long after it was appended.
        let is_intact = |partition: PartitionId| !self.partitions[usize::from(partition.0)].is_waived();
        let own = self.enricher.partition_of(self.key);
        let read_us = created_us[self.key].max(began.map_or(0, |(_, at_us)| at_us));
        let is_read = |event: &Event, committed_us: u64| {
            committed_us < read_us && is_intact(event.source) && is_intact(own)
        };
        // When a reversal that the row sees was committed.
        let reversal = |event: &Event| {
            let (until, committed_us) = event.reversal.as_ref()?;
            until.precedes(&place, is_recompute).then_some(*committed_us)
        };
        let is_owed = |event: &&Event| is_read(event, event.committed_us) && reversal(event).is_none();
        let is_possible = |event: &&Event| reversal(event).is_none_or(|at_us| !is_read(event, at_us));
        [earlier.clone().filter(is_owed).collect(), earlier.filter(is_possible).collect()]
    }

    /// Returns the number of events that the row had to count.
    fn check_series(&self, series: &Series, is_recompute: bool) -> Result<u64, String> {
        let values = series.columns.map(|column| integer(self.row, column));
        let Some(id) = integer(self.row, series.entity) else {
            return ensure(values == [None; 3], || "replayed values without an entity".into()).map(|()| 0);
        };
        let [owed, possible] = self.bounds(columns_of(series), id, is_recompute);
        let [least, most] =
            [&owed, &possible].map(|events| events.iter().fold(0, |sum, event| sum | event.weight));
        let fits = matches!(values, [Some(count), Some(sum), entity]
            if sum & least == least && sum | most == most && count == i64::from(sum.count_ones()) && entity == (count > 0).then_some(id));
        ensure(fits, || {
            format!(
                "`{}` is replayed as {values:?}, with weights from {least} to {most}: {possible:?}",
                series.sum()
            )
        })?;
        Ok(owed.len() as u64)
    }

    fn check_card(&self) -> Verdict {
        let [least, most] = self
            .bounds(("card", "time"), integer(self.row, "card").unwrap(), true)
            .map(|events| events.len() as i64);
        let fits = integer(self.row, "card_count").is_some_and(|count| (least..=most).contains(&count));
        ensure(fits, || format!("`card_count` is not recomputed as {least} to {most}"))
    }
}

/// The columns of the entity and of the time of a series.
fn columns_of(series: &Series) -> (&'static str, &'static str) {
    (series.entity, if series.is_of_labels { "is_fraud_at" } else { "time" })
}

/// A row of history reads nothing.
pub(super) fn check_pending(row: RowRef<'_>) -> Verdict {
    let is_blank = SERIES.iter().all(|series| value(row, series.sum()).is_null());
    ensure(is_blank && value(row, "risk").is_null(), || "a pending row has windows or a score".into())
}
