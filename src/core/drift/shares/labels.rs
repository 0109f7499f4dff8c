//! The shares of a label: its rate and, for a text, that of each class. Nothing tells which text is the
//! positive one.

use std::collections::BTreeSet;

use embergrid_api::report::drift::VariableKind;
use embergrid_base::row::Scalar;
use embergrid_catalog::ShareCounts;

/// The most classes of a label that are counted. One that reaches it is free text, and only its rate is
/// compared.
const MAX_CLASSES: usize = 32;
/// Classes are told apart by so many characters.
const MAX_CLASS_CHARS: usize = 64;
/// It stands between a label and its class in the name of a share.
const SEPARATOR: &str = " = ";

/// The names of the shares that a value counts in. Null, false and numbers up to 0 count in none.
pub fn label_shares(label: &str, value: Scalar<'_>) -> Vec<String> {
    match value {
        Scalar::Null => Vec::new(),
        Scalar::Str(class) => vec![label.to_owned(), format!("{label}{SEPARATOR}{class:.MAX_CLASS_CHARS$}")],
        _ => Vec::from_iter(value.as_f64().is_none_or(|it| it > 0.0).then(|| label.to_owned())),
    }
}

/// The `verdict` of the shares `verdict` and `verdict = fraud`.
pub fn label_of(share: &str) -> &str {
    share.split_once(SEPARATOR).map_or(share, |(label, _)| label)
}

/// Whether a new share stays within the limit of its label, given the `known` ones.
pub(super) fn has_room<'a>(share: &str, known: impl Iterator<Item = &'a str>) -> bool {
    known.filter(|it| label_of(it) == label_of(share)).count() <= MAX_CLASSES
}

/// The names of a label's classes in any of these counts; none if some may have been left out.
pub(super) fn classes<'a>(label: &str, counts: impl Iterator<Item = &'a ShareCounts>) -> BTreeSet<&'a str> {
    let shares = counts.flat_map(|counts| counts.of_kind(VariableKind::Label)).map(|(name, _)| name);
    let classes: BTreeSet<_> = shares.filter(|it| *it != label && label_of(it) == label).collect();
    if classes.len() < MAX_CLASSES { classes } else { BTreeSet::new() }
}
