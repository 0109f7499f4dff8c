//! Reads the data frame categories that a model's category codes stand for: `CatContainer` in XGBoost's
//! source.
//!
//! The trees test integer codes, so a value such as `"Oslo"` must be mapped to its index in the list of
//! categories used in training. The file stores that list for each column, as integers or as concatenated
//! strings with their offsets.

use embergrid_types::{Categories, CategoryValues, TruncatedText};

use super::{super::Error, document::Encoding};

/// The categories of each column, if it has any.
pub(super) fn read(encodings: Vec<Encoding>, columns: usize) -> Result<Vec<Option<Categories>>, Error> {
    if !encodings.is_empty() && encodings.len() != columns {
        let reason = format!("expected categories for {columns} columns, got {}", encodings.len());
        return Err(Error::invalid("`cats`", reason));
    }
    encodings.into_iter().map(of_column).collect()
}

fn of_column(encoding: Encoding) -> Result<Option<Categories>, Error> {
    let Encoding { offsets, values } = encoding;
    let (values, alternatives) = match offsets {
        Some(offsets) => {
            texts(&offsets, &values).ok_or_else(|| Error::invalid("`cats`", "`offsets` are out of range"))?
        }
        None => (CategoryValues::Integers(values), Vec::new()),
    };
    Ok((!values.is_empty()).then_some(Categories { values, unseen_is_missing: false, alternatives }))
}

/// Decodes string categories; `None` if an offset is out of range. The file stores bytes as signed integers.
///
/// The first result takes `offsets` as byte offsets. The second, the alternatives, takes them as character
/// offsets, and is empty if all strings are ASCII, where the two agree.
///
/// For a pandas frame, XGBoost 3.2 counts characters and then keeps only that many bytes, so the end of the
/// list is lost. Nothing in the file distinguishes the two interpretations.
fn texts(offsets: &[i64], bytes: &[i64]) -> Option<(CategoryValues, Vec<TruncatedText>)> {
    let bytes: Vec<u8> = bytes.iter().map(|byte| *byte as u8).collect();
    let mut characters = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid()).chars();

    let mut texts = Vec::new();
    let mut alternatives = Vec::new();
    for ends in offsets.windows(2) {
        let text = bytes.get(usize::try_from(ends[0]).ok()?..usize::try_from(ends[1]).ok()?)?;
        texts.push(String::from_utf8_lossy(text).into_owned());
        let prefix: String = characters.by_ref().take(text.len()).collect();
        alternatives.push(TruncatedText { lost: text.len() - prefix.chars().count(), prefix });
    }

    Some((CategoryValues::Texts(texts), if bytes.is_ascii() { Vec::new() } else { alternatives }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_and_numbers_are_told_apart() {
        let texts = Encoding { offsets: Some(vec![0, 4, 6]), values: vec![79, 115, 108, 111, -61, -91] };
        let numbers = Encoding { offsets: None, values: vec![7, 3] };
        let read = read(vec![texts, numbers, Encoding::default()], 3).unwrap();
        let values = |at: usize| read[at].as_ref().map(|categories| &categories.values);
        assert_eq!(values(0), Some(&CategoryValues::Texts(vec!["Oslo".into(), "å".into()])));
        assert_eq!(values(1), Some(&CategoryValues::Integers(vec![7, 3])));
        assert_eq!(values(2), None);
        let broken = Encoding { offsets: Some(vec![0, 9]), values: vec![1] };
        assert!(super::read(vec![broken], 1).is_err());
        assert!(super::read(vec![Encoding::default()], 2).is_err());
    }
}
