//! `embergrid job update`

use clap::{ArgGroup, Args};

use super::progress::watch;
use crate::{command_env::CommandEnv, failure::Result, interrupt::Interrupt, params::Params, row_text};
use embergrid_base::{
    row::{Kind, uncounted_warning},
    types::Timestamp,
};
use embergrid_client::{Description, Invocation, Sql, UpdateJobOptions};
use embergrid_core::expr::{self, Scope};

/// Run a SQL update or a WebAssembly processor on the stored rows of a map: exactly once on each row that
/// exists and matches throughout.
///
/// The job continues if this command ends or a node fails. A row on which the update fails stays as it is, and the command then
/// ends with an error.
#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("operation").required(true),
    group = ArgGroup::new("rows").required(true),
    after_help = "Example:\n  embergrid job update accounts 'SET cents = cents - :fee' --where 'cents >= :fee' --param fee=5"
)]
pub(super) struct Update {
    /// The map's name.
    map: String,
    /// `SET column = expression, ..`
    #[arg(group = "operation")]
    update: Option<String>,
    /// A processor to run instead; without `@VERSION` or `@ALIAS`, its highest version.
    #[arg(long, value_name = "NAME", group = "operation")]
    processor: Option<String>,
    /// The processor's argument; null by default.
    #[arg(long, value_name = "JSON", conflicts_with = "update", allow_negative_numbers = true)]
    argument: Option<String>,
    /// The rows that satisfy a SQL condition.
    #[arg(long = "where", value_name = "EXPR", group = "rows")]
    condition: Option<String>,
    /// All rows.
    #[arg(long, group = "rows")]
    all: bool,
    #[command(flatten)]
    params: Params,
    /// Decide a row again if the update changes one of its inputs. Otherwise it keeps its decision, with the scores and the context
    /// behind it.
    #[arg(long)]
    decide_again: bool,
    /// Start the job and return without waiting for it.
    #[arg(long)]
    detach: bool,
}

impl Update {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let condition = self.condition.as_deref().map(|text| self.params.sql(text)).transpose()?;
        let update = self.update.as_deref().map(|text| self.params.sql(text)).transpose()?;
        let client = env.connect().await?;
        let map = client.map(&self.map).await?;
        if let Some(update) = &update {
            warn_of_window_inputs(env, &map.description(), update);
        }
        let interrupt = Interrupt::listen()?;
        let options = UpdateJobOptions { decide_again: self.decide_again };
        let job = match &self.processor {
            Some(name) => {
                let invocation = Invocation::from_json(name, self.argument.unwrap_or_default())?;
                map.invoke_where_with(condition, &invocation, options).await?
            }
            None => map.execute_where_with(condition, update.unwrap_or_default(), options).await?,
        };
        watch(env, client, job, (!self.detach).then_some(interrupt)).await
    }
}

/// Warns in advance if a SQL update sets columns that windows read, since a job's writes have no replies. The node reports the
/// errors of an invalid update.
fn warn_of_window_inputs(env: &CommandEnv, map: &Description, update: &Sql) {
    let Some(schema) = &map.schema else { return };
    let scope = Scope::feature(schema, map.key_kind).with_key_name(map.key_name.as_deref());
    let Ok(text) = expr::bind(&update.text, &update.parameters) else { return };
    let Ok(update) = expr::Update::parse(&text, &scope.with_now(Some(Timestamp(0)))) else { return };
    // A label that turns true or is taken back may bring the values of other labels, such as a loss.
    let labels = Vec::from_iter(map.labels.iter().filter_map(|name| schema.column(name)));
    let relabels = labels.iter().any(|at| schema.columns()[*at].kind == Kind::Bool && update.assigns(*at));
    let assigned =
        map.window_inputs.iter().filter(|at| update.assigns(**at) && !(relabels && labels.contains(at)));
    row_text::warn(env.output, assigned.map(|at| uncounted_warning(&schema.columns()[*at].name)));
}
