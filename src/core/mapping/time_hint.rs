//! The expression that would make a time of a refused value.

use std::sync::LazyLock;

use embergrid_base::row::{Column, Kind, Scalar};
use embergrid_definitions::expr::{Argument, RecordExpr, StepBudget, epoch_function};
use embergrid_types::{Error, TimeUnit, WrongUnit};

use super::Field;

/// Smaller numbers are days (up to the year 2243), and not seconds of the first two days of 1970.
const MAX_DAYS: f64 = 100_000.0;

/// Expressions for common spellings of a time in `FIELD`.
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

/// Adds that expression to the error for a value, which comes from the expression `origin`.
#[cold]
pub(super) fn with_time_hint(mut error: Error, column: &Column, origin: &str, field: &Field<'_>) -> Error {
    let Some(value) = field.as_scalar().filter(|_| column.kind == Kind::Timestamp) else { return error };
    let expression = match value {
        Scalar::Str(text) => {
            error.message = error.message.replace("is of another type", "is not RFC 3339 with a zone").into();
            text.trim().parse().ok().map(for_number).or_else(|| for_text(text))
        }
        _ if value.kind().is_some_and(|kind| kind.is_numeric()) => value.as_f64().map(for_number),
        _ => return error,
    };
    let (how, expression) = match &expression {
        Some(expression) => ("as in", expression.as_str()),
        None => {
            ("with its own format and zone in", "strptime(FIELD, '%m/%d/%Y %I:%M %p') AT TIME ZONE 'UTC'")
        }
    };
    let expression = expression.replace("FIELD", origin);
    error.hint(format!("convert it in the source, {how} `columns.{} = {expression:?}`", column.name))
}

fn for_number(number: f64) -> String {
    let digits = |format: &str| format!("strptime(FIELD, '{format}') AT TIME ZONE 'UTC'");
    match (number, TimeUnit::require_millis(number as i64)) {
        _ if number.abs() < MAX_DAYS => "DATE '1970-01-01' + FIELD".to_owned(),
        (1900e4..2100e4, _) => digits("%Y%m%d"),
        (1900e8..2100e8, _) => digits("%Y%m%d%H%M"),
        (1900e10..2100e10, _) => digits("%Y%m%d%H%M%S"),
        (_, Err(WrongUnit(unit))) => format!("{}(FIELD)", epoch_function(unit)),
        (_, Ok(_)) => "epoch_ms(FIELD)".to_owned(),
    }
}

fn for_text(text: &str) -> Option<String> {
    let arguments = [Argument::new(Some(Scalar::Str(text)))];
    let steps = StepBudget::for_row();
    SPELLINGS.iter().find(|expr| expr.eval(&arguments, &steps).is_ok()).map(|expr| expr.text().to_owned())
}
