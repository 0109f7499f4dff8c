//! Update jobs, and the positions that make them update each row exactly once (protocol rule 83).
//!
//! A job visits the keys of a partition in the order of their packed bytes, which all replicas share. Its *position* is the last
//! key that it has visited. That is a row of the hidden table `MapId::JOB_POSITIONS`, and changes in the entry that changes the
//! visited row. So it is replicated, logged and copied with the rows.

use std::sync::Arc;

use bytes::{Buf, BufMut};
use embergrid_base::types::{Error, JobId, Key, KeyRef, Result, RowVersion, Timestamp};

use crate::{
    catalog::{Catalog, Job, JobPart, JobState, JobTally, JobTask, Map, RowUpdate},
    filter::RowFilter,
    partition::{Op, Origin},
    store::{Parts, Record},
};

/// The next keys of a job in one partition.
///
/// The reply has the [`JobPosition`] as its record, once that and all earlier entries are committed. After an error, the position
/// tells how far the batch has come. A batch without keys only asks for the position, which a paused job answers too.
#[derive(Clone, Debug)]
pub struct UpdateBatch {
    /// The recipient of the reply.
    pub origin: Origin,
    /// The job.
    pub job: JobId,
    /// The keys, ascending by their packed bytes. Those up to the position are skipped.
    pub keys: Vec<Key>,
}

/// An unfinished update job, as partitions know it.
#[derive(Clone, Debug)]
pub enum UpdateJob {
    /// It runs. The error says why it no longer fits its map.
    Running(Result<UpdatePlan>),
    /// It is paused, and keeps its position.
    Paused,
}

/// The condition and the operation of a job, compiled for one schema of its map.
#[derive(Clone, Debug)]
pub struct UpdatePlan {
    /// Selects the rows.
    pub filter: RowFilter,
    /// Whether a row whose inputs change is decided again. Otherwise it keeps its decision, with the scores and the context behind it.
    pub decides_again: bool,
    pub(crate) op: Op,
}

impl UpdateJob {
    /// None for a job that is over, or is no update.
    pub(crate) fn compile(catalog: &Catalog, job: &Job) -> Option<UpdateJob> {
        let JobTask::Update { update, decides_again, condition } = &job.task else { return None };
        let map = catalog.map_by_id(job.map)?;
        match job.state {
            JobState::Running => Some(UpdateJob::Running(UpdatePlan::compile(
                map,
                update,
                *decides_again,
                condition.as_deref(),
                job.started_at,
            ))),
            JobState::Paused => Some(UpdateJob::Paused),
            JobState::Done | JobState::Cancelled | JobState::Failed => None,
        }
    }
}

impl UpdatePlan {
    /// `now` is the value of `now()` in the condition and in a SQL update.
    ///
    /// # Errors
    /// `invalid` if one of them does not fit the map.
    pub fn compile(
        map: &Map,
        update: &RowUpdate,
        decides_again: bool,
        condition: Option<&str>,
        now: Timestamp,
    ) -> Result<UpdatePlan> {
        let op = match update {
            RowUpdate::Set(text) => Op::Update(Arc::new(map.parse_update(text, now)?)),
            RowUpdate::Invoke(invocation) => Op::Invoke(invocation.clone()),
        };
        Ok(UpdatePlan { filter: RowFilter::compile_at(map, condition, now)?, decides_again, op })
    }

    /// A measure of the work to update a row: its bytes, times the operations that a SQL update may do on each.
    pub fn weight(&self, row: &Record) -> usize {
        const TEXT_BYTES_PER_OPERATION: usize = 32;
        let text = if let Op::Update(update) = &self.op { update.text() } else { "" };
        row.size() * (1 + text.len() / TEXT_BYTES_PER_OPERATION)
    }
}

/// The progress of a job in one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobPosition {
    /// The last key that was visited, packed; empty before the first.
    last_key: Vec<u8>,
    /// The number of rows on which the update has run.
    pub done: u64,
    /// The number of those in which it has changed a column after a window read it.
    pub uncounted: u64,
    /// The number of rows on which it has failed.
    pub refused: u64,
    /// The error of the first of those.
    pub refusal: Option<String>,
}

impl JobPosition {
    /// Decodes a row of the table of positions. Without one, the job is at its beginning.
    pub fn of(row: Option<&Record>) -> Result<JobPosition> {
        let decode = |mut rest: &[u8]| {
            let (done, refused) = (rest.try_get_u64_le().ok()?, rest.try_get_u64_le().ok()?);
            let (uncounted, key_bytes) = (rest.try_get_u64_le().ok()?, rest.try_get_u16_le().ok()?);
            let (key, refusal) = rest.split_at_checked(key_bytes.into())?;
            let refusal = (refused > 0).then(|| String::from_utf8_lossy(refusal).into_owned());
            Some(JobPosition { last_key: key.to_vec(), done, uncounted, refused, refusal })
        };
        let Some(row) = row else { return Ok(JobPosition::default()) };
        decode(row.value()).ok_or_else(|| Error::internal("the position of the job is damaged"))
    }

    /// The results of the rows so far.
    pub fn tally(&self) -> JobTally {
        JobTally { done: self.done, refused: self.refused, uncounted: self.uncounted, ..JobTally::default() }
    }

    /// Whether the job has yet to reach this packed key.
    pub fn is_before(&self, key: &[u8]) -> bool {
        self.last_key.as_slice() < key
    }

    /// Moves to a key on which the update has run, or has failed with this error.
    pub(crate) fn advance(&mut self, key: &Key, refusal: Option<&Error>) {
        key.packed().clone_into(&mut self.last_key);
        let Some(error) = refusal else { return self.done += 1 };
        self.refused += 1;
        self.refusal.get_or_insert_with(|| JobPart::truncated(&format!("row {key}: {error}")));
    }

    /// The key of a job's row.
    pub(crate) fn key(job: JobId) -> Key {
        Key::from(i64::from(job.0))
    }

    /// The job of a row.
    pub(crate) fn job(row: &Record) -> Option<JobId> {
        match KeyRef::from_packed(row.key()).ok()? {
            KeyRef::I64(id) => id.try_into().ok().map(JobId),
            _ => None,
        }
    }

    pub(crate) fn row(&self, job: JobId, row_version: RowVersion) -> Record {
        let mut value = Vec::with_capacity(64);
        value.put_u64_le(self.done);
        value.put_u64_le(self.refused);
        value.put_u64_le(self.uncounted);
        value.put_u16_le(self.last_key.len() as u16);
        value.put_slice(&self.last_key);
        value.put_slice(self.refusal.as_deref().unwrap_or_default().as_bytes());
        Record::new(&Parts { row_version, ..Parts::of(Self::key(job).packed(), &value) })
    }
}
