//! Update jobs, compiled for the schemas of their maps (protocol rule 83).

use std::sync::Arc;

use embergrid_api::report::job::JobState;
use embergrid_catalog::{Catalog, Job, JobTask, Map, RowUpdate, UpdateMode};
use embergrid_types::{Error, Result, Timestamp};

use crate::{filter::RowFilter, partition::request::Op, store::Record};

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
