//! `embergrid binding drift`

use clap::Args;

use crate::{command_env::CommandEnv, failure::Result, figures::count, table::Table};
use embergrid_base::report::drift::{DriftOptions, DriftReport};

/// Compare the features and scores of the last 24 hours with the model's reference data.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid binding drift fraud")]
pub(super) struct Drift {
    /// The binding's name.
    name: String,
    /// Take the stored rows that satisfy this SQL condition instead.
    #[arg(long = "where", value_name = "CONDITION")]
    condition: Option<String>,
    /// Make those rows the binding's reference, for its present model version. There must be at least 1,000.
    #[arg(long, requires = "condition")]
    set_reference: bool,
    /// Use the binding's candidate instead of its stable revision.
    #[arg(long)]
    candidate: bool,
}

impl Drift {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let client = env.connect().await?;
        let options = DriftOptions { condition: self.condition, candidate: self.candidate };
        if self.set_reference {
            let set = client.set_drift_reference(&self.name, &options).await?;
            let text = format!(
                "the drift of {} ({}) is now measured against {} rows",
                set.binding,
                set.model,
                count(set.rows)
            );
            return Ok(env.output.answer(&set, text)?);
        }
        let report = client.drift(&self.name, &options).await?;
        let text = format!(
            "{} ({}): {} {} against {} reference rows\n\n{}",
            report.binding,
            report.model,
            count(report.rows),
            if options.condition.is_some() { "stored rows" } else { "writes" },
            count(report.reference_rows),
            table(&report)
        );
        env.output.answer(&report, text)?;
        report.warnings.iter().for_each(|warning| env.output.note(format_args!("warning: {warning}")));
        Ok(())
    }
}

fn table(report: &DriftReport) -> Table {
    let number = |value: Option<f64>| value.map_or("-".to_owned(), |value| format!("{value:.3}"));
    let percent =
        |share: Option<f64>| share.map_or("-".to_owned(), |share| format!("{:.1} %", 100.0 * share));
    let mut table =
        Table::new(["NAME", "KIND", "PSI", "KS", "NULL", "NULL NOW", "NULL IN REFERENCE", "UNSEEN"]);
    for variable in &report.variables {
        table.row([
            variable.name.clone(),
            variable.kind.name().to_owned(),
            number(variable.psi),
            number(variable.ks),
            percent(variable.null_ratio),
            percent(variable.recent_null_ratio),
            percent(Some(variable.reference_null_ratio)),
            percent(variable.unseen_ratio),
        ]);
    }
    table
}
