//! `embergrid job`: long computations over a map, run where its rows are.

use clap::{Args, Subcommand};

use super::{
    context::Context,
    failure::Result,
    figures::{count, duration},
};
use embergrid_client::wire::v1::JobDescription;
use embergrid_service::report;

mod backfill;
mod cancel;
mod list;
mod pause;
mod progress;
mod resume;
mod score;
mod show;

/// Score or backfill the rows that are stored, and follow the jobs that do.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid job score screening --binding screening-malignant")]
pub(super) struct Job {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Score(score::Score),
    Backfill(backfill::Backfill),
    List(list::List),
    Show(show::Show),
    Pause(pause::Pause),
    Resume(resume::Resume),
    Cancel(cancel::Cancel),
}

impl Job {
    pub(super) async fn run(self, context: &Context) -> Result {
        match self.command {
            Command::Score(command) => command.run(context).await,
            Command::Backfill(command) => command.run(context).await,
            Command::List(command) => command.run(context).await,
            Command::Show(command) => command.run(context).await,
            Command::Pause(command) => command.run(context).await,
            Command::Resume(command) => command.run(context).await,
            Command::Cancel(command) => command.run(context).await,
        }
    }
}

/// A job in a sentence.
fn text(job: &JobDescription) -> String {
    let condition = job.r#where.as_ref().map(|condition| format!(" where {condition}")).unwrap_or_default();
    let reason = job.reason.as_ref().map(|reason| format!(" ({reason})")).unwrap_or_default();
    let (task, done) = match job.features.is_empty() {
        true => (format!("scores {} under {}{condition}", job.map, job.binding), "scored"),
        false => (format!("backfills {} of {}", job.features.join(", "), job.map), "done"),
    };
    let counts = match job.counts_withheld {
        true => String::new(),
        false => format!(
            ", {} of {} rows {done}, {} refused",
            count(job.done),
            count(job.total),
            count(job.refused)
        ),
    };
    format!("job {} {task}: {}{reason}{counts}, in {}", job.job, job.state, duration(job.seconds))
}

/// Prints a job; what a person should know beside it goes to stderr.
fn answer(context: &Context, job: &JobDescription) -> Result {
    context.output.answer(&report::Job::from(job.clone()), text(job))?;
    if let Some(refusal) = &job.refusal {
        context.output.note(format_args!("rows were refused, the first with: {refusal}"));
    }
    Ok(())
}
