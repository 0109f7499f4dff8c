//! Hive partitions: a directory `NAME=VALUE` gives a field to all records of the files below it.

use std::borrow::Cow;

use embergrid_base::row::Scalar;
use embergrid_types::{Timestamp, from_hex};

use super::Field;

/// The values that Hive, Spark and DuckDB write for null.
const NULLS: [&str; 2] = ["__HIVE_DEFAULT_PARTITION__", "NULL"];

/// The value of the innermost partition of this name in a file's path.
pub(super) fn partition<'a>(path: &'a str, name: &str) -> Option<Field<'a>> {
    let mut partitions = directories(path).filter_map(|directory| directory.split_once('='));
    let (_, value) = partitions.find(|(key, _)| percent_decoded(key) == name)?;
    Some(if NULLS.contains(&value) {
        Field::Scalar(Scalar::Null)
    } else {
        Field::Text(percent_decoded(value))
    })
}

/// Midnight in UTC, if a field is the partition of this name and a date. The writer's type DATE is not in the
/// path.
pub(super) fn date(path: &str, name: &str, field: &Field<'_>) -> Option<Timestamp> {
    let Some(Field::Text(day)) = partition(path, name).filter(|partition| partition == field) else {
        return None;
    };
    Timestamp::from_rfc3339(&format!("{day}T00:00:00Z"))
}

/// Whether a glob pattern can match a file in a partition of this name.
pub(super) fn may_have(pattern: &str, name: &str) -> bool {
    pattern.contains("**")
        || directories(pattern).any(|directory| match directory.split_once('=') {
            Some((key, _)) if !key.contains('*') => percent_decoded(key) == name,
            _ => directory.contains('*'),
        })
}

fn directories(path: &str) -> impl Iterator<Item = &str> {
    path.rsplit('/').skip(1)
}

/// Replaces each `%XX` with its byte. A text whose result is not UTF-8 was not encoded, and stays.
fn percent_decoded(text: &str) -> Cow<'_, str> {
    let Some((head, escapes)) = text.split_once('%') else { return text.into() };
    let mut bytes = head.as_bytes().to_vec();
    for escape in escapes.split('%') {
        match escape.get(..2).and_then(from_hex) {
            Some(byte) => bytes.extend(byte.into_iter().chain(escape.bytes().skip(2))),
            None => bytes.extend("%".bytes().chain(escape.bytes())),
        }
    }
    String::from_utf8(bytes).map_or(text.into(), Cow::Owned)
}
