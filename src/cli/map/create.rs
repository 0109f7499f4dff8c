//! `embergrid map create`: creates or alters a map from a schema file. The flags of a plain map are turned
//! into such a file, so the cluster handles both alike.

use std::path::PathBuf;

use clap::{ArgGroup, Args};
use embergrid_api::{
    report::job::JobState,
    resource::{
        Outcome,
        map::{MapSpec, ValueKind},
    },
};
use embergrid_base::row::{Expiry, size};

use crate::{
    command_env::{CommandEnv, read_text},
    failure::Result,
};

/// Create or alter a map: a feature map (typed columns) from its schema file, or a plain map (raw bytes).
///
/// Creating it again with the same definition does nothing. Another definition changes the map as `embergrid
/// apply` does, which also has the options to drop and redefine columns. The answer says whether the map was
/// created, altered or unchanged, and what holds for the rows and windows that exist.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("kind").required(true).args(["schema", "plain"]))]
#[command(after_help = "Example:\n  embergrid map create screening --schema cluster/screening.schema.toml")]
pub(super) struct Create {
    /// The map's name; the file's must agree.
    map: String,
    /// The schema file (TOML) of a feature map: one table `[map.NAME]`, or its keys alone.
    #[arg(long, value_name = "FILE")]
    schema: Option<PathBuf>,
    /// A plain map: values are opaque bytes.
    #[arg(long)]
    plain: bool,
    /// The limit of a plain map's rows in the whole cluster, without backups, such as `2GiB`.
    #[arg(long, value_name = "SIZE", conflicts_with = "schema", value_parser = size::parse_max_memory)]
    max_memory: Option<u64>,
    /// A plain map's policy at the memory limit: `refuse` new rows, or `evict` rarely read rows to free
    /// memory for any map.
    #[arg(long, value_name = "HOW", conflicts_with = "schema", value_parser = ["refuse", "evict"])]
    when_full: Option<String>,
    /// Rows of a plain map expire so long after a put, such as `30d`, unless the put has a time to live of
    /// its own.
    #[arg(long, value_name = "TIME", conflicts_with = "schema", value_parser = Expiry::parse_ms)]
    ttl: Option<u64>,
    /// Rows of a plain map expire if they are neither read nor written for so long, such as `30m`.
    #[arg(long, value_name = "TIME", conflicts_with = "schema", value_parser = Expiry::parse_ms)]
    max_idle: Option<u64>,
    /// Accept a change after which a binding cannot be rolled back.
    #[arg(long)]
    force: bool,
}

impl Create {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let schema = self.schema.as_deref().map(read_text).transpose()?.or_else(|| self.plain_schema());
        let client = env.connect().await?;
        let applied = client.create_map_with(&self.map, schema.as_deref(), self.force).await?;
        let map = applied.resource.clone().typed::<MapSpec>()?;

        // Added features start a job for the stored rows, which the user should know of.
        let jobs = client.jobs().await.unwrap_or_default();
        if let Some(job) = jobs
            .iter()
            .find(|job| job.map == map.name && !job.features.is_empty() && job.state == JobState::Running)
        {
            env.output.note(format_args!(
                "job {0} computes {1} for the stored rows; `embergrid job show {0}` shows its progress",
                job.job,
                job.features.join(", ")
            ));
        }

        let kind = map.spec.kind.name();
        let size = match map.spec.kind {
            ValueKind::Feature => format!(" with {} columns", super::column_count(&map)),
            ValueKind::Plain => String::new(),
        };
        let mut text = match applied.outcome {
            Outcome::Created => format!("created the {kind} map {}{size}", map.name),
            Outcome::Changed => format!("altered the {kind} map {}", map.name),
            Outcome::Unchanged => format!("the {kind} map {} is unchanged", map.name),
        };
        text.extend(applied.changes.iter().map(|change| format!("\n  {change}")));
        Ok(env.output.answer(&applied, text)?)
    }

    /// Renders the flags of a plain map as a schema file; `None` if no flag is set.
    fn plain_schema(&self) -> Option<String> {
        let mut settings = Expiry { ttl_ms: self.ttl, max_idle_ms: self.max_idle }.to_toml();
        settings.extend(self.when_full.iter().map(|how| format!("when_full = \"{how}\"\n")));
        settings.extend(self.max_memory.map(|bytes| format!("max_memory = \"{}\"\n", size::format(bytes))));
        let map = toml::Value::from(self.map.as_str());
        (!settings.is_empty()).then(|| format!("format = 1\nmap = {map}\nkind = \"plain\"\n{settings}"))
    }
}
