//! The entry processor and the update jobs of a simulated cluster. Like the model, the processor is a plain
//! function here.

use std::sync::Arc;

use embergrid_catalog::{Blob, Command, Invocation, Job, JobTask, NewJob, RowUpdate, UpdateMode};
use embergrid_core::partition::{ProcessorOutput, ProcessorTask, RowEdit, View};
use embergrid_types::{Digest, Error};

use crate::{chain, grid};

/// The maps that it runs on.
pub(crate) const MAPS: [&str; 4] = [grid::STRICT, grid::LENIENT, grid::LATER, chain::MAP];
/// Jobs select the rows with a smaller amount.
pub(crate) const SELECTED_BELOW: i64 = 800;
/// Its arguments, beside a number to add.
pub(crate) const REMOVE: &str = "remove";
pub(crate) const READ: &str = "read";
pub(crate) const TRAP: &str = "trap";

pub(crate) fn deploy() -> Command {
    Command::AddProcessor {
        name: "add".into(),
        module: Blob { digest: Digest::of(b"add"), bytes: 3 },
        alias: None,
    }
}

pub(crate) fn call(argument: &str) -> Arc<Invocation> {
    Arc::new(Invocation { processor: "add".into(), argument: argument.into(), user: None })
}

/// It returns the amount that it has found.
pub(crate) fn run(view: &View, task: &ProcessorTask) -> Result<ProcessorOutput, Error> {
    let map = task.map.map.id;
    let amount = task.row.as_ref().map(|row| grid::read(view, map, row.value()).0);
    let edit = match task.invocation.argument.as_str() {
        TRAP => return Err(Error::invalid("a trap")),
        READ => RowEdit::Keep,
        REMOVE => RowEdit::Remove,
        step => {
            RowEdit::Write(grid::value(view, map, amount.unwrap_or(0) + step.parse::<i64>().unwrap()).into())
        }
    };
    Ok(ProcessorOutput { edit, value: amount.map(|amount| amount.to_string().into()) })
}

/// Starts a job that adds `step`. Each job has a step of its own, by which the oracle knows its writes.
pub(crate) fn start_job(map: &str, step: i64, is_sql: bool) -> Command {
    let update = match is_sql {
        true => RowUpdate::Set(format!("SET amount = amount + {step}")),
        false => RowUpdate::Invoke(call(&step.to_string())),
    };
    let condition = Some(format!("amount < {SELECTED_BELOW}"));
    let mode = if decides_again(step) { UpdateMode::DecideAgain } else { UpdateMode::Plain };
    Command::StartJob(NewJob {
        condition,
        ..NewJob::new(map, JobTask::Update { update, mode }, Default::default())
    })
}

/// Starts a job that scores all rows of a map without decisions by the model `risk`.
pub(crate) fn start_scoring(map: &str) -> Command {
    let task = JobTask::Score { binding: grid::binding(map, "store_unscored").name, includes_decided: false };
    Command::StartJob(NewJob::new(map, task, Default::default()))
}

/// Whether the job with this step is told to decide its rows again.
pub(crate) fn decides_again(step: i64) -> bool {
    step % 2 == 0
}

pub(crate) fn step_of(job: &Job) -> i64 {
    let text = match &job.task {
        JobTask::Update { update: RowUpdate::Set(text), .. } => text,
        _ => &job.invocation().unwrap().argument,
    };
    text.rsplit(' ').next().unwrap().parse().unwrap()
}
