//! `embergrid binding shadow`, `canary`, `promote` and `rollback`: the steps of a rollout.
//!
//! A binding ties a model or rules to a map. A new revision of it, the candidate, is tried beside the stable
//! one that serves the writes. As a shadow it serves no row, and as a canary it serves some entities. It is
//! then promoted to be the stable revision, or rolled back. Each command is one admin call.

use std::path::PathBuf;

use clap::{ArgGroup, Args};
use embergrid_api::{
    admin::{self, AdminCall},
    resource::{Applied, binding::BindingStatus, rollout::Percent},
};

use crate::{
    command_env::{CommandEnv, read_text},
    failure::Result,
};

/// Test a candidate (a new model version or new rules) on live writes, without affecting their results.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid binding shadow fraud --model payments@2")]
#[command(group(ArgGroup::new("candidate").required(true)))]
pub(super) struct Shadow {
    /// The binding's name.
    name: String,
    /// The stable revision with this model, as NAME@VERSION or NAME@ALIAS. An alias is resolved once.
    #[arg(long, group = "candidate")]
    model: Option<String>,
    /// A binding file with the same name, map, mode and columns. Other resources in it are ignored.
    #[arg(long, group = "candidate")]
    file: Option<PathBuf>,
    /// Act only if this is the stable revision, so that the candidate cannot undo a change that came between.
    #[arg(long, value_name = "N")]
    revision: Option<u32>,
}

/// Use the candidate for a percentage of entities, such as cards. This stops a `promote --guarded` rollout.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid binding canary fraud --percent 10")]
pub(super) struct Canary {
    #[command(flatten)]
    target: Target,
    /// From 0 (shadow) to 100. A higher one only adds entities.
    #[arg(long)]
    percent: Percent,
    /// The column that names the entity. By default it stays: at first the affinity, or else the key.
    #[arg(long, value_name = "COLUMN")]
    by: Option<String>,
}

/// Make the candidate the stable revision, which handles all writes.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid binding promote fraud --guarded")]
pub(super) struct Promote {
    #[command(flatten)]
    target: Target,
    /// Go through the steps of the candidate's `[rollout]` in the background, and roll back if a guard fails.
    #[arg(long)]
    guarded: bool,
}

/// Drop the candidate; without one, return to the revision before.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid binding rollback fraud --revision 7")]
pub(super) struct Rollback {
    #[command(flatten)]
    target: Target,
    /// Fail unless there is a candidate. One that its guards have promoted meanwhile keeps its number.
    #[arg(long)]
    only_candidate: bool,
}

#[derive(Debug, Args)]
struct Target {
    /// The binding's name.
    name: String,
    /// Act only on this revision: the candidate, or the stable one if there is none. It makes a retry safe.
    #[arg(long, value_name = "N")]
    revision: Option<u32>,
    /// Accept that another model version fills a vector column. Vectors of two versions cannot be compared.
    #[arg(long)]
    force: bool,
}

impl Shadow {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let file = self.file.as_deref().map(read_text).transpose()?;
        send(env, admin::Shadow { binding: self.name, model: self.model, file, revision: self.revision })
            .await
    }
}

impl Canary {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let Target { name: binding, revision, force } = self.target;
        send(env, admin::Canary { binding, revision, force, percent: self.percent, by: self.by }).await
    }
}

impl Promote {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let Target { name: binding, revision, force } = self.target;
        send(env, admin::Promote { binding, revision, force, guarded: self.guarded }).await
    }
}

impl Rollback {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let Target { name: binding, revision, force } = self.target;
        send(env, admin::Rollback { binding, revision, force, only_candidate: self.only_candidate }).await
    }
}

/// Makes the call, and prints the binding's stable revision and candidate after it.
async fn send(env: &CommandEnv, request: impl AdminCall<Reply = Applied>) -> Result {
    let applied = env.connect().await?.call(request).await?;
    let status: BindingStatus = applied.resource.status.parse()?;

    let candidate = status.candidate.map_or("none".to_owned(), |candidate| candidate.to_string());
    let head = format!(
        "binding {}: {}; stable: revision {}; candidate: {candidate}",
        applied.resource.name,
        applied.outcome.name(),
        status.revision
    );
    let changes: String = applied.changes.iter().map(|change| format!("\n  {change}")).collect();
    Ok(env.output.answer(&applied, head + &changes)?)
}
