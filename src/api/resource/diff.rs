//! The structural diff of two specs (definitions of a resource), which an apply shows to the user.
//!
//! Each spec is flattened into lines such as `rolling.keep = 64`, and the two sets of lines are compared.

use std::collections::BTreeSet;

use embergrid_types::Result;

use super::{Json, tree::Tree};

/// The values that only `before` has, as `- path = value`, then those that only `after` has, as
/// `+ path = value`.
///
/// Arrays are compared as sets: an element is written as `path[] = value`.
pub fn diff(before: Option<&Json>, after: &Json) -> Result<Vec<String>> {
    let before = before.map(leaves).transpose()?.unwrap_or_default();
    let after = leaves(after)?;

    let only = |sign: char, lines: &[String], others: &[String]| -> Vec<String> {
        let others: BTreeSet<&String> = others.iter().collect();
        lines.iter().filter(|line| !others.contains(line)).map(|line| format!("{sign} {line}")).collect()
    };
    Ok([only('-', &before, &after), only('+', &after, &before)].concat())
}

/// Flattens a spec into one line for each scalar, and for each element of an array.
fn leaves(spec: &Json) -> Result<Vec<String>> {
    let mut lines = Vec::new();
    flatten("", &spec.parse()?, &mut lines);
    Ok(lines)
}

fn flatten(prefix: &str, table: &Tree, lines: &mut Vec<String>) {
    for (key, value) in table.members() {
        match value {
            Tree::Scalar(literal) => lines.push(format!("{prefix}{key} = {literal}")),
            Tree::Array(elements) => {
                lines.extend(elements.iter().map(|element| format!("{prefix}{key}[] = {element}")));
            }
            Tree::Table(_) => flatten(&format!("{prefix}{key}."), value, lines),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_values_that_differ_are_listed() {
        let before =
            Json::of(&json!({ "columns": [{ "name": "a" }], "rolling": { "keep": 64 }, "ttl": "1h" }));
        let after =
            Json::of(&json!({ "columns": [{ "name": "b" }, { "name": "a" }], "rolling": { "keep": 9 } }));
        assert_eq!(
            diff(Some(&before), &after).unwrap(),
            ["- rolling.keep = 64", "- ttl = \"1h\"", "+ columns[] = { name = \"b\" }", "+ rolling.keep = 9"]
        );
        assert_eq!(diff(Some(&after), &after).unwrap(), [""; 0]);
        assert_eq!(diff(None, &after).unwrap().len(), 3);
    }
}
