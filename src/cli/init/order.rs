//! Columns for inputs whose features the model does not name: by their order in the file, and never the label.

use super::{
    features::Found,
    table::{Seen, Table},
};
use embergrid_base::{
    row::Kind,
    types::{Error, Result},
};
use embergrid_core::catalog::ElementKind;
use embergrid_node::scoring::find_feature;

/// Names that people give to what a model predicts, and that pandas gives to its index.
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
/// Names that a label may have, and a feature too.
const UNLIKELY: [&str; 6] = ["y", "class", "response", "default", "price", "index"];

fn is_among(column: &Seen, names: &[&str]) -> bool {
    find_feature(&column.name, names.iter().copied()).is_some()
}

/// The first `wanted` columns of texts, or of numbers; all if the model does not say how many.
pub(super) fn choose<'t>(
    free: &[&'t Seen],
    are_texts: bool,
    wanted: Option<usize>,
    table: &Table,
) -> Result<(Vec<&'t Seen>, Found)> {
    let is_able = |column: &&Seen| match are_texts {
        true => column.kind() == Kind::Str,
        // A spoilt column keeps its place, or all after it would shift.
        false => column.fills(ElementKind::F64) || column.is_mostly_numbers(),
    };
    let (labels, mut able): (Vec<&Seen>, Vec<&Seen>) =
        free.iter().copied().filter(is_able).partition(|column| is_among(column, &NEVER));
    let all = able.len() + labels.len();
    let is_unlikely = |column: &Seen| is_among(column, &UNLIKELY);
    let is_identifier_or_empty =
        |column: &Seen| !are_texts && column.kind() == Kind::Str && !column.is_mostly_numbers();
    for is_spare in [&is_identifier_or_empty as &dyn Fn(&Seen) -> bool, &is_unlikely] {
        if able.iter().filter(|column| !is_spare(column)).count() >= wanted.unwrap_or(0) {
            able.retain(|column| !is_spare(column));
        }
    }
    let wanted = wanted.unwrap_or(able.len());
    if able.len() < wanted {
        let what = if are_texts { "texts" } else { "numbers" };
        let key = table.key_column.iter().map(|key| format!("the key `{}`", key.name));
        let others: Vec<String> = key.chain(labels.iter().map(|label| format!("`{}`", label.name))).collect();
        let beside =
            if others.is_empty() { String::new() } else { format!(" beside {}", others.join(" and ")) };
        return Err(Error::invalid(format!(
            "the model takes {wanted} {what} a row, the file has {} columns of {what}{beside}",
            able.len()
        ))
        .hint("the file needs a column for each feature; `--features A,B,..` names them in order"));
    }
    able.truncate(wanted);
    Ok((able, if all == wanted { Found::ByOrder } else { Found::First }))
}
