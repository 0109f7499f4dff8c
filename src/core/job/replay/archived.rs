//! The part of a replay that concerns the rows in an archive (protocol rule 67).
//!
//! The replay of a map with an archive *holds* some rows, which it has read from memory, and takes the events
//! of all others from one scan of the archive. So it does not matter which rows leave memory meanwhile.
//!
//! For a verification and for an export, the archived rows read the windows too. They are too many to be
//! held, so each read *carries* its row through the sort.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{
    collections::{BTreeMap, HashMap},
    mem,
};

use embergrid_base::{
    row::{CORRECTED, RowRef},
    topology::partition_of_packed,
};
use embergrid_catalog::JobPart;
use embergrid_definitions::expr::StepBudget;
use embergrid_types::{Error, PartitionId, Result};

use super::{
    spill::damaged,
    streams::Streams,
    windows::{EventKinds, ReplayedRow, WindowReplay},
};
use crate::{
    job::{
        Sources,
        pace::TimeSlice,
        sources::{ArchiveScan, scan_start},
    },
    partition::created,
    store::Record,
};

/// The archived rows that have read the windows.
#[derive(Debug, Default)]
pub(in crate::job) struct ArchivedReaders {
    /// The number of those that have a read.
    count: u32,
    /// The counts of the rows in each partition of the replay.
    pub(in crate::job) parts: BTreeMap<PartitionId, JobPart>,
    /// The number of those rows that a user has corrected.
    pub(in crate::job) corrected: u64,
}

/// The reads of one archived row.
pub(super) struct ArchivedReads {
    /// The index that they have in their streams.
    pub(super) index: u32,
    pub(super) count: usize,
}

/// Says which reads of an archived row carry it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Carry {
    Always,
    /// The row's only read, and those whose values depend on the row.
    IfNeeded,
}

/// An archived row with the values of one read.
pub(in crate::job) struct CarriedRow {
    /// Its record is empty if the read has not carried it.
    pub(in crate::job) row: ReplayedRow,
    /// Whether it was the row's only read, or all of them carry the row.
    pub(super) is_whole: bool,
}

impl WindowReplay {
    /// Lets the archived rows read the windows too. Their reads and events then come in no order, so the
    /// streams keep all events that any row may need.
    pub(in crate::job) fn with_archived_reads(mut self) -> Self {
        let view = &self.view;
        self.kinds = EventKinds {
            rolling: view.rolling.is_some() && (self.recomputes() || !view.added_features.is_empty()),
            sections: view.plans().any(|(id, _)| id != view.map.id),
        };
        self.archived_readers = Some(ArchivedReaders::default());
        self
    }

    /// Adds the events of all archived rows that the replay does not hold, and their reads if they have any.
    pub(super) async fn scan_archive(&mut self, sources: &Sources, streams: &mut Streams) -> Result<()> {
        let mut since = None;
        if self.archived_readers.is_none() {
            let plans = self.view.plans();
            let starts =
                plans.filter_map(|(id, plan)| Some(scan_start(plan, streams.first_read(|of| of == id)?)));
            since = starts.min();
            if since.is_none() {
                return Ok(());
            }
        }

        // The rows are taken out for the scan, so that the table can borrow their keys.
        let rows = mem::take(&mut self.rows);
        let mut slice = TimeSlice::default();
        let mut held = HashMap::with_capacity(rows.len());
        for ReplayedRow { record, .. } in &rows {
            held.insert(record.key(), record);
            slice.spend(0).await;
        }

        let mut scan = sources.scan_archive_for_job(self.view.map.id, since).await?;
        while let Some(batch) = scan.next().await? {
            self.begin_batch(sources, batch.len()).await?;
            for archived in batch {
                let record = &archived.record;
                let steps = StepBudget::for_row();
                if !held.get(record.key()).is_some_and(|held| self.is_same_event(held, record)) {
                    let partition = partition_of_packed(record.key(), sources.partition_count);
                    self.add_archived(streams, record, partition, &steps)?;
                    streams.make_room().await?;
                }
                slice.spend(steps.spent()).await;
            }
        }

        self.end_archive(scan);
        self.rows = rows;
        Ok(())
    }

    /// Whether two rows with the same key are one event. They are not if the key was used again after its
    /// first row had left memory.
    fn is_same_event(&self, held: &Record, archived: &Record) -> bool {
        let Some(plan) = &self.view.rolling else { return true };

        // A correction may have changed the time after one of the two was read.
        plan.time_in(held.value()) == plan.time_in(archived.value())
            || created(plan, held) == created(plan, archived)
    }

    /// Adds an archived row that belongs to this partition.
    fn add_archived(
        &mut self,
        streams: &mut Streams,
        record: &Record,
        partition: PartitionId,
        steps: &StepBudget,
    ) -> Result<()> {
        // The rows of other partitions read nothing here, and their own entities have no reader. As in a
        // pull, a row on which an expression fails gives no event.
        let Some(&barrier) = self.barriers.get(&partition) else {
            if self.kinds.sections {
                drop(self.add_section_events(streams, record, steps));
            }
            return Ok(());
        };

        let mut added = self.add_events(streams, record, steps);
        if self.archived_readers.is_none() {
            return Ok(());
        }
        if added.is_ok() && !self.is_created_after(record, barrier) {
            added = self.add_archived_reads(streams, record, steps, Carry::Always).map(drop);
        }

        let is_corrected =
            !RowRef::trusted(&self.schema, record.value())?.is_null(self.schema.require(CORRECTED)?);
        let readers = self.archived_readers.get_or_insert_default();
        readers.parts.entry(partition).or_insert_with(|| JobPart::new(partition)).count(record.key(), added);
        readers.corrected += u64::from(is_corrected);
        Ok(())
    }

    /// Prepares for so many rows of the archive.
    pub(super) async fn begin_batch(&mut self, sources: &Sources, rows: usize) -> Result<()> {
        // A scan may take minutes, and the rows that are written meanwhile are not in the future.
        self.now = self.now.max(sources.time().await?);

        let readers = self.archived_readers.as_ref().map_or(0, |readers| readers.count);
        if u32::try_from(readers as usize + rows).is_err() {
            return Err(Error::invalid("more than 4 billion archived rows need their features computed")
                .hint("read the files of the archive directly"));
        }
        Ok(())
    }

    /// Takes the horizons of a scan that has ended.
    pub(super) fn end_archive(&mut self, scan: ArchiveScan<'_>) {
        self.horizons.merge(&scan.horizons());
    }

    /// Adds a read to the stream of each window state from which an archived row takes values.
    pub(super) fn add_archived_reads(
        &mut self,
        streams: &mut Streams,
        record: &Record,
        steps: &StepBudget,
        carry: Carry,
    ) -> Result<ArchivedReads> {
        let reads = self.reads_of(record, steps)?;
        let count = reads.len();

        // The indices count down, so that they differ from those of the held rows.
        let readers = self.archived_readers.get_or_insert_default();
        let index = u32::MAX - readers.count;
        readers.count += u32::from(count > 0);

        let is_whole = carry == Carry::Always || count == 1;
        for read in reads {
            let id = read.stream.0;
            let needs_row =
                read.is_outside || self.view.plans().any(|(of, plan)| of == id && plan.needs_row());
            let row = if is_whole || needs_row { record.bytes() } else { &[] };
            read.add_to(streams, record, index, &[&[u8::from(is_whole)], row].concat());
        }
        Ok(ArchivedReads { index, count })
    }

    /// A row with the values that it has before any read.
    pub(super) fn unread(&self, record: Record) -> ReplayedRow {
        ReplayedRow { record, values: Some(Ok(self.blank.clone())) }
    }

    /// Unpacks what a read carries: a byte for [`CarriedRow::is_whole`], and then the record, if any. It is
    /// `None` for the read of a held row.
    pub(super) fn carried_row(&self, carried: &[u8]) -> Result<Option<CarriedRow>> {
        let Some((&first, packed)) = carried.split_first() else { return Ok(None) };
        let record = match packed {
            [] => Record::of(&[], &[]),
            _ => Record::from_packed(packed).map_err(|_| damaged())?,
        };
        Ok(Some(CarriedRow { row: self.unread(record), is_whole: first == 1 }))
    }
}
