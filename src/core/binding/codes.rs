//! The codes of categories, by value.

use std::collections::HashMap;

use embergrid_base::row::{Kind, Scalar};
use embergrid_types::{Categories, CategoryValues, TruncatedText};

/// Finds the code that a model knows a value by.
#[derive(Clone, Debug)]
pub struct Codes {
    codes: ByValue,
    /// Whether the file may have lost whole texts.
    is_incomplete: bool,
    /// Texts of which the model's file has only the beginning.
    truncated: Vec<(TruncatedText, u32)>,
    /// Whether a value without a code counts as missing; else it is refused.
    pub unseen_is_missing: bool,
}

#[derive(Clone, Debug)]
enum ByValue {
    Text(HashMap<String, u32>),
    Integer(HashMap<i64, u32>),
    /// By their bits.
    Float(HashMap<u64, u32>),
}

impl Codes {
    /// Indexes the categories.
    pub fn new(categories: &Categories) -> Self {
        let codes = match &categories.values {
            CategoryValues::Texts(texts) => ByValue::Text(by_text(texts, &categories.alternatives)),
            CategoryValues::Floats(bits) => ByValue::Float(bits.iter().copied().zip(0..).collect()),
            CategoryValues::Integers(numbers) => ByValue::Integer(numbers.iter().copied().zip(0..).collect()),
        };
        let alternatives = categories.alternatives.iter().cloned().zip(0..);
        let truncated = alternatives.filter(|(text, _)| text.lost > 0 && !text.prefix.is_empty()).collect();
        let is_incomplete =
            categories.alternatives.iter().any(|text| text.lost > 0 && text.prefix.is_empty());
        Codes { codes, truncated, is_incomplete, unseen_is_missing: categories.unseen_is_missing }
    }

    /// The code of a value that is not null, if it has one.
    pub fn of(&self, value: Scalar<'_>) -> Option<u32> {
        match (&self.codes, value) {
            (ByValue::Text(codes), Scalar::Str(text)) => {
                codes.get(text).copied().or_else(|| self.of_truncated(text))
            }
            (ByValue::Float(codes), value) => codes.get(&value.as_f64()?.to_bits()).copied(),
            (ByValue::Text(_), _) => None,
            (ByValue::Integer(codes), value) => {
                // 2.5 is not 2.
                let number = value.as_i64().filter(|number| value.as_f64() == Some(*number as f64))?;
                codes.get(&number).copied()
            }
        }
    }

    fn of_truncated(&self, text: &str) -> Option<u32> {
        let lost = |known: &TruncatedText| text.strip_prefix(&known.prefix).map(|rest| rest.chars().count());
        self.truncated.iter().find(|(known, _)| lost(known) == Some(known.lost)).map(|(_, code)| *code)
    }

    /// Whether a column or expression of this type holds such values.
    pub(super) fn fit(&self, kind: Kind) -> bool {
        match self.codes {
            ByValue::Text(_) => kind == Kind::Str,
            // 0.1 in 32 bits is another number, and would pass for an unseen category.
            ByValue::Float(_) => matches!(kind, Kind::I32 | Kind::I64 | Kind::F64),
            ByValue::Integer(_) => matches!(kind, Kind::Bool | Kind::I32 | Kind::I64 | Kind::F32 | Kind::F64),
        }
    }

    /// The reason why the model has no code for a value, for error messages.
    pub fn why_unknown(&self) -> &'static str {
        match self.is_incomplete {
            true => {
                "was trained without it, or XGBoost lost it: it cuts lists of categories that are not all ASCII"
            }
            false => "was trained without it",
        }
    }

    /// The type of the values, for error messages.
    pub(super) fn kind(&self) -> &'static str {
        match self.codes {
            ByValue::Text(_) => "text",
            ByValue::Integer(_) => "a number",
            ByValue::Float(_) => "f64",
        }
    }
}

/// The codes by both readings of a file. A text on which they disagree has none.
fn by_text(texts: &[String], alternatives: &[TruncatedText]) -> HashMap<String, u32> {
    let mut codes: HashMap<String, u32> = texts.iter().cloned().zip(0..).collect();
    for (text, code) in alternatives.iter().zip(0..).filter(|(text, _)| text.lost == 0) {
        if *codes.entry(text.prefix.clone()).or_insert(code) != code {
            codes.remove(&text.prefix);
        }
    }
    codes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_readings_of_an_ambiguous_file_count() {
        let values = CategoryValues::Texts(vec!["Köl".into(), "nRom".into()]);
        let alternatives =
            [("Köln", 0), ("Rom", 1)].map(|(prefix, lost)| TruncatedText { prefix: prefix.into(), lost });
        let codes =
            Codes::new(&Categories { values, unseen_is_missing: false, alternatives: alternatives.into() });
        assert_eq!(
            ["Köln", "Rome", "Romeo"].map(|text| codes.of(Scalar::Str(text))),
            [Some(0), Some(1), None]
        );
    }

    #[test]
    fn a_value_has_the_code_of_its_index() {
        let codes =
            |values| Codes::new(&Categories { values, unseen_is_missing: true, alternatives: Vec::new() });
        let cities = codes(CategoryValues::Texts(vec!["Oslo".into(), "Lima".into()]));
        assert_eq!([cities.of(Scalar::Str("Lima")), cities.of(Scalar::Str("lima"))], [Some(1), None]);
        let stores = codes(CategoryValues::Integers(vec![455, 104, 1]));
        for (value, code) in [
            (Scalar::I64(104), Some(1)),
            (Scalar::F64(455.0), Some(0)),
            (Scalar::F64(455.5), None),
            (Scalar::F64(f64::NAN), None),
            (Scalar::Bool(true), Some(2)),
        ] {
            assert_eq!(stores.of(value), code, "{value}");
        }
        assert!(stores.fit(Kind::F64) && !stores.fit(Kind::Str) && cities.fit(Kind::Str));
    }
}
