//! Rows as text. Their JSON form is in [`embergrid_service::row_json`].

use serde::Serialize;

use super::{failure::Result, output::Output};
use embergrid_base::types::Key;
use embergrid_client::{Lineage, Row, Unscored};
use embergrid_service::row_json::{Contents, Stored, keyed};

/// Prints a row with its version and lineage: one column per line, or one object with `--json`.
pub(super) fn print(output: Output, key: &Key, row: &Row) -> Result {
    let stored = Stored::of_row(row)?;
    let mut lines = vec![format!("key      {}", json(&key.payload())), format!("version  {}", row.version.0)];
    match &stored.row {
        Contents::Columns(values) => {
            let width = values.named_values().map(|(name, _)| name.chars().count()).max().unwrap_or_default();
            let columns = values.named_values();
            lines.extend(columns.map(|(name, value)| format!("  {name:width$}  {}", json(&value))));
        }
        value => lines.push(format!("value    {}", json(value))),
    }
    lines.extend(row.lineage.iter().filter_map(|from| {
        let (model, binding) = (from.model()?, &from.binding.name);
        Some(format!("scored by {model} ({binding}), of row version {}", from.row_version.0))
    }));
    lines.extend(row.unscored.iter().map(no_score));
    Ok(output.answer(&keyed(key, stored), lines.join("\n"))?)
}

/// Formats a row on one line: its value, the models that scored it, and the reasons for null scores.
pub(super) fn line(row: &Row) -> Result<String> {
    let value = json(&Stored::of_row(row)?.row);
    let models = row.lineage.iter().filter_map(Lineage::model).map(|model| format!("scored by {model}"));
    let notes: Vec<String> = models.chain(row.unscored.iter().map(no_score)).collect();
    Ok(if notes.is_empty() { value } else { format!("{value}  {}", notes.join("; ")) })
}

/// Explains why the scores of a binding are null.
pub(super) fn no_score(unscored: &Unscored) -> String {
    format!("no score ({}): {}", unscored.binding, unscored.reason)
}

/// Serializes a key, a row or a value, none of which can fail.
pub(super) fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default()
}
