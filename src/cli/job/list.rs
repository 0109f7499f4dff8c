//! `embergrid job list`

use clap::Args;

use serde_json::{Value, json};

use super::object;
use crate::{
    context::Context,
    failure::Result,
    figures::{count, duration},
    table::Table,
};

/// List the jobs, oldest first; those that are long over are forgotten.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid job list")]
pub(super) struct List {}

impl List {
    pub(super) async fn run(self, context: &Context) -> Result {
        let mut table =
            Table::new(["JOB", "MAP", "BINDING", "WHERE", "STATE", "DONE", "TOTAL", "REFUSED", "TOOK"]);
        let mut jobs: Vec<Value> = Vec::new();
        for job in context.connect().await?.jobs().await? {
            jobs.push(object(&job));
            let shown = |rows: u64| if job.counts_withheld { String::new() } else { count(rows) };
            table.row([
                job.job.to_string(),
                job.map,
                if job.features.is_empty() { job.binding } else { "(backfill)".to_owned() },
                job.r#where.unwrap_or_default(),
                job.state,
                shown(job.done),
                shown(job.total),
                shown(job.refused),
                duration(job.seconds),
            ]);
        }
        Ok(context.output.answer(&json!({ "jobs": jobs }), table)?)
    }
}
