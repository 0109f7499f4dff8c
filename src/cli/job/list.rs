//! `embergrid job list`

use clap::Args;

use crate::{
    command_env::CommandEnv,
    failure::Result,
    figures::{count, duration},
    table::Table,
};
use embergrid_service::report::JobList;

/// List recent jobs, oldest first.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid job list")]
pub(super) struct List {}

impl List {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let mut table =
            Table::new(["JOB", "MAP", "TASK", "WHERE", "STATE", "DONE", "TOTAL", "REFUSED", "TOOK"]);
        let jobs = env.connect().await?.jobs().await?;
        for job in jobs.iter().cloned() {
            let shown = |rows: u64| if job.counts_withheld { String::new() } else { count(rows) };
            table.row([
                job.job.to_string(),
                job.map,
                match job.update {
                    Some(update) if update.update.is_empty() && update.processor.is_empty() => {
                        "(update)".to_owned()
                    }
                    Some(update) => update.update + &update.processor,
                    None if job.binding.is_empty() => "(backfill)".to_owned(),
                    None => job.binding,
                },
                job.r#where.unwrap_or_default(),
                job.state,
                shown(job.done),
                shown(job.total),
                shown(job.refused),
                duration(job.seconds),
            ]);
        }
        Ok(env.output.answer(&JobList::from(jobs), table)?)
    }
}
