//! Explanations as text: one table for each row, with the largest contributions first.
//!
//! An explanation splits a model's output for a row into a base value and one contribution for each feature.

use embergrid_api::report::explanation::{Explanation, RowExplanation, ScoredBy};
use embergrid_types::shown_name;
use serde_json::Value;

use crate::{failure::Result, output::Output, table::Table};

pub(super) fn print(output: Output, explanation: &Explanation) -> Result {
    let rows: Vec<String> = explanation.rows.iter().map(|row| text(explanation, row)).collect();
    Ok(output.answer(explanation, rows.join("\n\n"))?)
}

fn text(explanation: &Explanation, row: &RowExplanation) -> String {
    let Explanation { model, model_version, output, scored_by, method, unit, features, .. } = explanation;
    let (name, scored_by_text) = match scored_by {
        Some(ScoredBy { binding, revision, column, inputs_changed }) => {
            let note = if *inputs_changed {
                "; the inputs have changed since the row was decided, or its score was replaced"
            } else {
                ""
            };
            (column, format!(", revision {revision} of {binding}{note}"))
        }
        None => (output, String::new()),
    };

    let mut lines: Vec<_> = features.iter().zip(&row.values).zip(&row.contributions).collect();
    lines.sort_by(|(_, a), (_, b)| b.abs().total_cmp(&a.abs()));
    let mut table = Table::new(["FEATURE", "VALUE", "CONTRIBUTION"]);
    for ((feature, value), contribution) in lines {
        table.row([feature.clone(), shown(value), format!("{contribution:+.6}")]);
    }

    let score = row.score as f32;
    let base = row.base;
    let total = row.base + row.contributions.iter().sum::<f64>();
    format!(
        "{name} = {score} by {model}@{model_version}{scored_by_text}\n\
         {unit} {total:.6} = base {base:.6} + contributions ({method})\n\n{table}"
    )
}

fn shown(value: &Value) -> String {
    match value {
        Value::String(text) => shown_name(text),
        Value::Array(elements) => format!("[{} numbers]", elements.len()),
        other => other.to_string(),
    }
}
