//! `embergrid job list`: prints a table of the cluster's recent background jobs and their progress.

use clap::Args;
use embergrid_api::{admin::ListJobs, report::job::JobKind};

use crate::{
    command_env::CommandEnv,
    failure::Result,
    figures::{count, duration},
    table::Table,
};

/// List recent jobs, oldest first.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid job list")]
pub(super) struct List {}

impl List {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let mut table =
            Table::new(["JOB", "MAP", "TASK", "WHERE", "STATE", "DONE", "TOTAL", "REJECTED", "TOOK", "BY"]);
        let listed = env.connect().await?.call(ListJobs {}).await?;
        for job in listed.jobs.iter().cloned() {
            let shown = |rows: Option<u64>| rows.map(count).unwrap_or_default();
            table.row([
                job.job.to_string(),
                job.map,
                match job.kind {
                    JobKind::Score => job.binding,
                    JobKind::Backtest => format!("(backtest) {}", job.binding),
                    JobKind::Backfill if job.recompute => "(recompute)".to_owned(),
                    JobKind::Backfill => "(backfill)".to_owned(),
                    JobKind::Update => job.update.or(job.processor).unwrap_or_else(|| "(update)".to_owned()),
                    JobKind::Compaction => "(compact)".to_owned(),
                    JobKind::Rebuild => "(rebuild)".to_owned(),
                    JobKind::Erasure => "(erasure)".to_owned(),
                    JobKind::Verification => "(verify)".to_owned(),
                    JobKind::Recall => "(recall)".to_owned(),
                },
                job.condition.unwrap_or_default(),
                job.state.to_string(),
                shown(job.done),
                shown(job.total),
                shown(job.rejected),
                duration(job.seconds),
                job.started_by.unwrap_or_default(),
            ]);
        }
        Ok(env.output.answer(&listed, table)?)
    }
}
