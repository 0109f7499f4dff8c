//! Suggests how to convert a value that a timestamp column has rejected.
//!
//! A source accepts times in RFC 3339 with a zone, or as epoch milliseconds. Any other format needs an
//! expression in the source's `columns`. This module guesses that expression from the rejected value, and
//! adds it to the error as a hint.

use std::sync::LazyLock;

use embergrid_base::row::{Column, Kind, Scalar};
use embergrid_definitions::expr::{Argument, RecordExpr, StepBudget, epoch_function};
use embergrid_types::{Error, TimeUnit, WrongUnit};

use super::Field;

/// A number below this is taken for days since 1970 (up to the year 2243), and not for seconds within the
/// first two days of 1970.
const MAX_DAYS: f64 = 100_000.0;

/// Expressions that parse common spellings of a time. `FIELD` is a placeholder for the rejected value.
static SPELLINGS: LazyLock<Vec<RecordExpr>> = LazyLock::new(|| {
    let texts = [
        "CAST(FIELD AS TIMESTAMP) AT TIME ZONE 'UTC'",
        "CAST(FIELD AS TIMESTAMPTZ)",
        "strptime(FIELD, '%a, %d %b %Y %H:%M:%S GMT')",
        "strptime(FIELD, '%a, %d %b %Y %H:%M:%S %z')",
        "strptime(FIELD, '%d/%b/%Y:%H:%M:%S %z')",
    ];
    texts.into_iter().flat_map(RecordExpr::parse).collect()
});

/// Adds a suggested expression to the `error` with which `column` has rejected `field`, if that is a
/// timestamp column. `extractor` is the text of the path or the expression that gave the value, and takes the
/// place of `FIELD`.
#[cold]
pub(super) fn with_time_hint(error: Error, column: &Column, extractor: &str, field: &Field<'_>) -> Error {
    if column.kind != Kind::Timestamp {
        return error;
    }
    let Some(value) = field.as_scalar() else { return error };

    let guess = match value {
        Scalar::Str(text) => match text.trim().parse::<f64>() {
            Ok(number) => Some(for_number(number)),
            Err(_) => for_text(text),
        },
        _ if value.kind().is_some_and(|kind| kind.is_numeric()) => value.as_f64().map(for_number),
        _ => return error,
    };

    // Without a guess, show an example that the user can adapt.
    let (how, expression) = match &guess {
        Some(expression) => ("as in", expression.as_str()),
        None => {
            ("with its own format and zone in", "strptime(FIELD, '%m/%d/%Y %I:%M %p') AT TIME ZONE 'UTC'")
        }
    };
    let expression = expression.replace("FIELD", extractor);
    error.hint(format!("convert it in the source, {how} `columns.{} = {expression:?}`", column.name))
}

/// Guesses the expression for a number from its magnitude.
fn for_number(number: f64) -> String {
    if number.abs() < MAX_DAYS {
        return "DATE '1970-01-01' + FIELD".to_owned();
    }

    // A number that begins with a year from 1900 to 2099 may spell a date, such as 20240501. Any other counts
    // seconds, or a fraction of them, since 1970.
    let from_digits = |format: &str| format!("strptime(FIELD, '{format}') AT TIME ZONE 'UTC'");
    match number {
        // These ranges have 8, 12 and 14 digits.
        1900e4..2100e4 => from_digits("%Y%m%d"),
        1900e8..2100e8 => from_digits("%Y%m%d%H%M"),
        1900e10..2100e10 => from_digits("%Y%m%d%H%M%S"),
        _ => match TimeUnit::require_millis(number as i64) {
            Ok(_) => "epoch_ms(FIELD)".to_owned(),
            Err(WrongUnit(unit)) => format!("{}(FIELD)", epoch_function(unit)),
        },
    }
}

/// The first of [`SPELLINGS`] that can parse the text.
fn for_text(text: &str) -> Option<String> {
    let arguments = [Argument::new(Some(Scalar::Str(text)))];
    let steps = StepBudget::for_row();
    let spelling = SPELLINGS.iter().find(|expr| expr.eval(&arguments, &steps).is_ok())?;
    Some(spelling.text().to_owned())
}
