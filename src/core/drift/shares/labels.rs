//! The names under which drift monitoring counts a label, a column such as `is_fraud` whose value becomes
//! known after its row was scored.
//!
//! Every label has a *rate*: the share of rows in which its value is `true`, a number above 0, or any text.
//! For texts that is not enough, because nothing tells which text is the positive one. So each distinct text,
//! a *class*, also has a share of its own, with a name such as `verdict = fraud`.

use std::collections::BTreeSet;

use embergrid_api::report::drift::VariableKind;
use embergrid_base::row::Scalar;
use embergrid_catalog::ShareCounts;

/// The most classes of a label that are counted. A label that reaches this is taken for free text, and only
/// its rate is compared.
const MAX_CLASSES: usize = 32;
/// The number of leading characters by which classes are told apart.
const MAX_CLASS_CHARS: usize = 64;
/// The text between a label and its class in the name of a share.
const SEPARATOR: &str = " = ";

/// The names of the shares that a value counts in. Null, false and numbers up to 0 count in none.
pub fn label_shares(label: &str, value: Scalar<'_>) -> Vec<String> {
    match value {
        Scalar::Null => Vec::new(),
        Scalar::Str(class) => vec![label.to_owned(), format!("{label}{SEPARATOR}{class:.MAX_CLASS_CHARS$}")],
        _ if value.as_f64().is_none_or(|number| number > 0.0) => vec![label.to_owned()],
        _ => Vec::new(),
    }
}

/// The label that a share belongs to: the `verdict` of the shares `verdict` and `verdict = fraud`.
pub fn label_of(share: &str) -> &str {
    share.split_once(SEPARATOR).map_or(share, |(label, _)| label)
}

/// Whether a new share stays within the limit of its label, given the names of the `known` ones.
pub(super) fn has_room<'a>(share: &str, known: impl Iterator<Item = &'a str>) -> bool {
    // The known shares of a label are its rate and its classes, so this allows exactly `MAX_CLASSES` classes.
    let label = label_of(share);
    known.filter(|other| label_of(other) == label).count() <= MAX_CLASSES
}

/// The names of a label's classes in any of these counts. The result is empty if they have reached the limit,
/// since some may then have been left out.
pub(super) fn classes<'a>(label: &str, counts: impl Iterator<Item = &'a ShareCounts>) -> BTreeSet<&'a str> {
    let shares = counts.flat_map(|counts| counts.of_kind(VariableKind::Label)).map(|(name, _)| name);
    let classes: BTreeSet<_> = shares.filter(|share| *share != label && label_of(share) == label).collect();
    if classes.len() < MAX_CLASSES { classes } else { BTreeSet::new() }
}
