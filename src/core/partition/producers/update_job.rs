//! Update jobs, and the positions that make them update each row exactly once (protocol rule 83).
//!
//! A job visits the keys of a partition in scan order, which all replicas share. Its *position* is the last
//! key that it has visited. That is a row of the hidden table `MapId::JOB_POSITIONS`, and changes in the
//! entry that changes the visited row.

use std::sync::Arc;

use embergrid_api::report::job::JobState;
use embergrid_catalog::{Catalog, Job, JobTally, JobTask, Map, RowUpdate, UpdateMode};
use embergrid_types::{Error, JobId, Key, MapId, Result, Timestamp, codec};
use serde::{Deserialize, Serialize};

use super::positions::{Monotonic, key_of};
use crate::{
    filter::RowFilter,
    partition::Op,
    store::{Reader, Record},
};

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
    /// What it may change beside the values that any write can.
    pub mode: UpdateMode,
    pub(crate) op: Op,
}

impl UpdateJob {
    /// None for a job that is over, or is no update.
    pub(crate) fn compile(catalog: &Catalog, job: &Job) -> Option<UpdateJob> {
        let JobTask::Update { update, mode } = &job.task else { return None };
        let map = catalog.map_by_id(job.map)?;
        let condition = job.condition.as_deref();
        let plan = || UpdatePlan::compile(map, update, *mode, condition, job.started_at);
        match job.state {
            JobState::Running => Some(UpdateJob::Running(plan())),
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
        mode: UpdateMode,
        condition: Option<&str>,
        now: Timestamp,
    ) -> Result<UpdatePlan> {
        match (mode, map.is_event_map()) {
            (UpdateMode::DecideAgain, true) => {
                return Err(Error::invalid(format!("the events of `{}` are decided once", map.name))
                    .hint("write an amendment as an event of its own, or try new rules with a backtest"));
            }
            (UpdateMode::Correct, false) => {
                return Err(Error::invalid(format!(
                    "`{}` is a state map, so it has no events to correct",
                    map.name
                ))
                .hint("any write changes its rows: use `embergrid job update` or `embergrid map update`"));
            }
            _ => {}
        }

        let op = match update {
            RowUpdate::Set(text) => match map.parse_update(text, now)? {
                update if update.is_conditional() => {
                    return Err(Error::invalid("the update of a job takes no WHERE")
                        .hint("give the condition as that of the job: `--where`"));
                }
                update => Op::Update(Arc::new(update)),
            },
            RowUpdate::Invoke(invocation) => Op::Invoke(invocation.clone()),
        };
        Ok(UpdatePlan { filter: RowFilter::compile_at(map, condition, now)?, mode, op })
    }

    /// A measure of the work to update a row: its bytes, times the operations that a SQL update may do on
    /// each.
    pub fn weight(&self, row: &Record) -> usize {
        const TEXT_BYTES_PER_OPERATION: usize = 32;
        let text = if let Op::Update(update) = &self.op { update.text() } else { "" };
        row.size() * (1 + text.len() / TEXT_BYTES_PER_OPERATION)
    }
}

/// The progress of a job in one partition.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct JobPosition {
    /// The last key on which the update has run or failed.
    pub last_key: Option<Key>,
    /// The results of the rows so far.
    pub tally: JobTally,
    /// The error of the first refused row.
    pub refusal: Option<String>,
}

impl JobPosition {
    /// The committed position of an unfinished job. Fails as [`Reader::read`] does.
    pub fn read(reader: &Reader, job: JobId, now_us: impl FnOnce() -> u64) -> Result<Self> {
        Ok(Self::of(reader.read(MapId::JOB_POSITIONS, key_of(job.0.into()).packed(), now_us)?.as_ref()))
    }
}

impl Monotonic for JobPosition {
    fn is_above(&self, other: &Self) -> bool {
        self.tally.done + self.tally.refused > other.tally.done + other.tally.refused
    }

    fn pack(&self) -> impl AsRef<[u8]> {
        codec::encode(self).expect("plain data can be encoded")
    }

    fn unpack(packed: &[u8]) -> Option<Self> {
        codec::decode(packed).ok()
    }
}
