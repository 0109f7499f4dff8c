//! The labels of a classifier's classes: when two name the same class, which class is the positive one, and
//! how labels are spelled in the names of columns.

use std::collections::BTreeMap;

use super::Digest;

/// The most characters of a label that become part of a name.
const MAX_CHARS: usize = 48;

/// Whether two labels name the same class. Libraries write the class 1 as `1`, `1.0` or `True`, after the
/// type of the target.
pub fn is_same_class(a: &str, b: &str) -> bool {
    canonical_label(a) == canonical_label(b)
}

/// The number of a class whose label is a non-negative integer, in any of its spellings.
pub fn class_number(label: &str) -> Option<usize> {
    canonical_label(label).parse().ok()
}

/// One spelling for all labels that name the [same class](is_same_class).
pub fn canonical_label(label: &str) -> &str {
    match label {
        "False" | "false" => "0",
        "True" | "true" => "1",
        _ => label.strip_suffix(".0").filter(|whole| whole.parse::<i64>().is_ok()).unwrap_or(label),
    }
}

/// The words that the name of a score may have beside its class.
const AFFIXES: [&str; 10] =
    ["is", "has", "p", "prob", "proba", "probability", "score", "margin", "risk", "model"];

/// The index of the only class that a column or a model is named like, in any case and punctuation.
/// `is_fraud` and `fraud_score` name the class `fraud`, and `not_fraud` does not.
pub fn named_class(labels: &[impl AsRef<str>], name: &str) -> Option<usize> {
    // Names and labels are compared as `_is_fraud_` and `_fraud_`, so that only whole words match.
    let delimited = |text: &str| format!("_{}_", word(text).to_lowercase());
    let name = delimited(name);

    // The index of the label that matches, if exactly one does.
    let only = |matches: &dyn Fn(&str) -> bool| {
        let mut named = (0..labels.len()).filter(|at| matches(&delimited(labels[*at].as_ref())));
        let first = named.next()?;
        named.next().is_none().then_some(first)
    };
    let is_neutral = |rest: &str| rest.split('_').all(|word| word.is_empty() || AFFIXES.contains(&word));
    let is_stem = |label: &str| {
        name.split_once(label).is_some_and(|(before, after)| is_neutral(before) && is_neutral(after))
    };

    // An exact match goes before one with affixes.
    only(&|label| label == name).or_else(|| only(&is_stem))
}

/// The index of the positive one of two classes, whatever their order: the one that the score is
/// [named like](named_class), or else the greater number, `true`, `yes`, or `x` beside `not x`. None for
/// other texts, and for another number of classes.
pub fn positive_class(labels: &[impl AsRef<str>], score: Option<&str>) -> Option<usize> {
    let [first, second] = labels else { return None };
    let pair = [first, second].map(|label| label.as_ref().to_lowercase());

    let number = |label: &str| canonical_label(label).parse::<f64>().ok();
    let is_positive = |label: &str, other: &str| match number(label).zip(number(other)) {
        Some((label, other)) => label > other,
        None => (label, other) == ("yes", "no") || word(other) == word(&format!("not {label}")),
    };

    let named = score.and_then(|score| named_class(labels, score));
    named.or_else(|| (0..2).find(|at| is_positive(&pair[*at], &pair[1 - at])))
}

/// Spells each label as a distinct word of letters, digits and `_`, for the names of columns: `AA`, `AA+` and
/// `AA-` become `AA`, `AA_plus` and `AA_minus`.
///
/// No word depends on the order of the labels. Those that would be the same get a hash of their label.
pub fn label_words(labels: &[impl AsRef<str>]) -> Vec<String> {
    let words: Vec<String> = labels.iter().map(|label| word(label.as_ref())).collect();
    let mut counts = BTreeMap::<&str, usize>::new();
    for word in &words {
        *counts.entry(word).or_default() += 1;
    }

    let distinct = |(word, label): (&String, &str)| {
        if word == label || (counts[word.as_str()] == 1 && !word.is_empty()) {
            return word.clone();
        }
        format!("{word}_{:.6}", Digest::of(label.as_bytes()).to_string())
    };
    words.iter().zip(labels.iter().map(AsRef::as_ref)).map(distinct).collect()
}

/// Spells signs out, and writes `_` for other punctuation. A `-` within a word is a hyphen.
fn word(label: &str) -> String {
    let chars: Vec<char> = label.chars().take(MAX_CHARS).collect();
    let is_hyphen = |at: usize| {
        at > 0 && [at - 1, at + 1].iter().all(|at| chars.get(*at).is_some_and(|c| c.is_alphanumeric()))
    };

    let mut spelled = String::new();
    for (at, c) in chars.iter().enumerate() {
        match c {
            '+' => spelled.push_str(" plus "),
            '-' | '\u{2212}' if !is_hyphen(at) => spelled.push_str(" minus "),
            '<' => spelled.push_str(" lt "),
            '>' => spelled.push_str(" gt "),
            '=' => spelled.push_str(" eq "),
            '*' => spelled.push_str(" star "),
            c if c.is_alphanumeric() || *c == '_' => spelled.push(*c),
            _ => spelled.push(' '),
        }
    }
    spelled.split_whitespace().collect::<Vec<_>>().join("_")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_tell_labels_apart() {
        assert_eq!(
            label_words(&["AA", "AA+", "AA-", "-1", "1", "<=50K", ">50K", "so-so"]),
            ["AA", "AA_plus", "AA_minus", "minus_1", "1", "lt_eq_50K", "gt_50K", "so_so"]
        );
        let words = label_words(&["a b", "a_b", "a/b"]);
        assert!(words[1] == "a_b" && words[0] != words[1] && words[0] != words[2], "{words:?}");
        assert_eq!(label_words(&["a/b", "a b"]), [words[2].clone(), words[0].clone()]);
    }

    #[test]
    fn the_positive_class_does_not_depend_on_the_order() {
        for [positive, negative] in [
            ["Fraud", "legit"],
            ["1", "-1"],
            ["10", "9.0"],
            ["True", "False"],
            ["Yes", "No"],
            ["late", "not_late"],
        ] {
            assert_eq!(positive_class(&[positive, negative], Some("fraud")), Some(0), "{positive}");
            assert_eq!(positive_class(&[negative, positive], Some("fraud")), Some(1), "{positive}");
        }
        assert_eq!(positive_class(&["fraud", "legit"], Some("risk")), None);
        assert_eq!(positive_class(&["0", "1", "2"], None), None);
    }

    #[test]
    fn a_name_may_have_neutral_words_beside_its_class() {
        let named = |name| named_class(&["fraud", "legit"], name);
        assert_eq!(["is_fraud", "Fraud-score", "p_legit"].map(named), [0, 0, 1].map(Some));
        assert_eq!(["not_fraud", "fraud_free", "antifraud", "score"].map(named), [None; 4]);
        assert_eq!(named_class(&["fraud", "not fraud"], "is_not_fraud"), Some(1));
    }

    #[test]
    fn the_type_of_the_target_does_not_change_a_class() {
        assert!(is_same_class("True", "1") && is_same_class("0.0", "False") && is_same_class("-1.0", "-1"));
        assert!(!is_same_class("01", "1") && !is_same_class("v1.0", "v1"));
    }
}
