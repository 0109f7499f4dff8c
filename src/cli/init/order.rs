//! Guesses the features of a model that does not name them, for `embergrid init`.
//!
//! The columns are taken in the order of the sample file. That file is often the training data, so it may
//! also hold the label, which the model predicts and must not read. Such columns are recognised by their
//! names, and skipped.

use embergrid_base::row::Kind;
use embergrid_catalog::ElementKind;
use embergrid_node::scoring::find_feature;
use embergrid_types::{Error, Result};

use super::{
    features::Found,
    table::{ColumnStats, Table},
};

/// Names of columns that are never taken as features: common names of a label, and that of pandas' index.
const NEVER: [&str; 13] = [
    "target",
    "label",
    "labels",
    "outcome",
    "diagnosis",
    "is_fraud",
    "fraud",
    "churn",
    "churned",
    "survived",
    "prediction",
    "y_true",
    "Unnamed: 0",
];
/// Names that may be either a label or a feature.
const UNLIKELY: [&str; 6] = ["y", "class", "response", "default", "price", "index"];

fn is_among(column: &ColumnStats, names: &[&str]) -> bool {
    find_feature(&column.name, names.iter().copied()).is_some()
}

/// Picks the first `wanted` text or numeric columns among the `free` ones, which no input has taken yet; all
/// of them if `wanted` is `None`.
pub(super) fn choose<'t>(
    free: &[&'t ColumnStats],
    are_texts: bool,
    wanted: Option<usize>,
    table: &Table,
) -> Result<(Vec<&'t ColumnStats>, Found)> {
    let is_able = |column: &&ColumnStats| match are_texts {
        true => column.kind() == Kind::Str,
        // A numeric column with a few bad cells keeps its position, or all later features would shift.
        false => column.fills(ElementKind::F64) || column.is_mostly_numbers(),
    };
    let (labels, mut able): (Vec<&ColumnStats>, Vec<&ColumnStats>) =
        free.iter().copied().filter(is_able).partition(|column| is_among(column, &NEVER));
    let all = able.len() + labels.len();

    // Drop each kind of doubtful column, but only if enough others remain.
    let is_unlikely = |column: &ColumnStats| is_among(column, &UNLIKELY);
    let is_identifier_or_empty =
        |column: &ColumnStats| !are_texts && column.kind() == Kind::Str && !column.is_mostly_numbers();
    for is_spare in [&is_identifier_or_empty as &dyn Fn(&ColumnStats) -> bool, &is_unlikely] {
        if able.iter().filter(|column| !is_spare(column)).count() >= wanted.unwrap_or(0) {
            able.retain(|column| !is_spare(column));
        }
    }

    let wanted = wanted.unwrap_or(able.len());
    if able.len() < wanted {
        let what = if are_texts { "text" } else { "numeric" };
        let key = table.key_column.iter().map(|key| format!("the key `{}`", key.name));
        let others: Vec<String> = key.chain(labels.iter().map(|label| format!("`{}`", label.name))).collect();
        let beside =
            if others.is_empty() { String::new() } else { format!(" besides {}", others.join(" and ")) };
        return Err(Error::invalid(format!(
            "expected {wanted} {what} columns for the model, got {}{beside}",
            able.len()
        ))
        .hint("the file needs a column for each feature; `--features A,B,..` names them in order"));
    }

    able.truncate(wanted);
    Ok((able, if all == wanted { Found::ByOrder } else { Found::First }))
}
