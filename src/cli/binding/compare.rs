//! `embergrid binding compare`, `embergrid binding backtest` and `embergrid job report`.
//!
//! A binding scores and decides the rows written to a map. All three commands print a [`Comparison`] of its
//! candidate (a new model or new rules on trial) with a baseline. `compare` reports on live writes,
//! `backtest` starts a job over stored rows, and `job report` fetches the result of such a job.

use std::path::PathBuf;

use clap::Args;
use embergrid_api::{
    admin,
    report::comparison::{Baseline, Comparison},
};

use super::comparison_text;
use crate::{
    command_env::{CommandEnv, read_text},
    failure::Result,
    interrupt::Interrupt,
    job::{check_outcome, follow, watch},
    params::Params,
};

/// Compare the candidate with the stable (current) revision on live writes.
///
/// If the candidate's `[rollout]` names a `label`, both are also judged on the rows whose labels have
/// arrived.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid binding compare fraud --since 1h")]
pub(super) struct Compare {
    /// The binding's name.
    name: String,
    /// Only the writes of this last period, such as 10m or 1h; by default all since the candidate was added.
    #[arg(long, value_name = "DURATION")]
    since: Option<String>,
}

/// Run a candidate on stored rows, compare it with the stored results, and evaluate both against a label.
/// It changes no row.
///
/// Without --model and --file it tests the binding's candidate, or else its stable revision. It is a job,
/// which continues if this command ends: `embergrid job report` then has the result.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid binding backtest fraud --model payments@2 \
                  --label \"is_fraud is true\"")]
pub(super) struct Backtest {
    /// The binding's name.
    name: String,
    /// Test the stable revision with this model, as NAME@VERSION or NAME@ALIAS.
    #[arg(long, conflicts_with = "file")]
    model: Option<String>,
    /// Test a binding file with the same name, map, mode and columns. Other resources in it are ignored.
    #[arg(long)]
    file: Option<PathBuf>,
    /// Compare with what was `served`, or with the `stable` revision, run on the rows again.
    #[arg(long, default_value = "served")]
    baseline: Baseline,
    /// Only the rows that satisfy this SQL condition.
    #[arg(long = "where", value_name = "SQL")]
    condition: Option<String>,
    /// A SQL expression that is null for a row without a label. A condition is true for the positive class.
    /// Any other value is the number that a regressor should predict, or the class of a classifier.
    #[arg(long, value_name = "SQL")]
    label: Option<String>,
    #[command(flatten)]
    params: Params,
    /// The score column that the label judges, if the binding has several that it could judge.
    #[arg(long, value_name = "COLUMN", requires = "label")]
    score: Option<String>,
    /// If the label is a condition, a score of at least this value predicts that it is true; 0.5 by default.
    #[arg(long, requires = "label", allow_negative_numbers = true)]
    threshold: Option<f64>,
    /// A numeric column, such as an amount, to sum for each pair of outcomes.
    #[arg(long, value_name = "COLUMN")]
    sum: Option<String>,
    /// Start the job and return without waiting for it.
    #[arg(long)]
    detach: bool,
}

impl Compare {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let client = env.connect().await?;
        let comparison = client.call(admin::Compare { binding: self.name, since: self.since }).await?;
        print(env, &comparison)
    }
}

impl Backtest {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let Backtest { name, model, file, baseline, condition, label, params, score, threshold, sum, detach } =
            self;
        let parameters = params.parameters()?;
        let file = file.as_deref().map(read_text).transpose()?;
        let request = admin::Backtest {
            binding: name,
            model,
            file,
            baseline,
            condition,
            label,
            parameters,
            score,
            threshold,
            sum,
        };

        let interrupt = Interrupt::listen()?;
        let client = env.connect().await?;
        let job = client.call(request).await?;
        if detach {
            // Without an interrupt to listen for, `watch` only prints the job.
            return watch(env, client, job, None).await;
        }

        let job = follow(env, client, job, interrupt).await?;
        if job.state.is_over() { Report { job: job.job }.run(env).await } else { check_outcome(&job) }
    }
}

/// Print the report of a backtest, when its job has ended.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid job report 1")]
pub(crate) struct Report {
    /// The job's id.
    job: u32,
}

impl Report {
    pub(crate) async fn run(self, env: &CommandEnv) -> Result {
        print(env, &env.connect().await?.call(admin::BacktestReport { job: self.job }).await?)
    }
}

fn print(env: &CommandEnv, report: &Comparison) -> Result {
    env.output.answer(report, comparison_text::text(report))?;
    for warning in &report.warnings {
        env.output.note(format_args!("warning: {warning}"));
    }
    Ok(())
}
