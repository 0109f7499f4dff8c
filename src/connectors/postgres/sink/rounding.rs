//! Finds the columns of a sink's table that are less precise than those of the map. It does no I/O.
//!
//! PostgreSQL silently rounds a value that is written to a column such as `numeric(10,2)`, so the sink warns
//! the user.

use embergrid_base::row::Kind;

use super::layout::{Layout, type_name};

/// A warning about the imprecise columns, if there are any. `layout` has the map's columns that the sink
/// writes, and `declared` the name and the SQL type of each column of the table.
pub(super) fn warning(table: &str, layout: &Layout, declared: &[(String, String)]) -> Option<String> {
    let mut losses = Vec::new();
    let mut exact = Vec::new();
    for (name, declared) in declared {
        if let Some(column) = layout.column(name)
            && let Some(effect) = loss(column.kind, declared)
        {
            losses.push(format!("{effect} `{name}` as {declared}"));
            exact.push(type_name(column.kind));
        }
    }

    if losses.is_empty() {
        return None;
    }
    Some(format!("the table {table} {}: to keep every value, use {}", losses.join(", "), exact.join(", ")))
}

/// The verb of the warning for values of `kind` in a column of type `declared`, as `format_type` writes it.
/// `None` if no precision is lost. A type that only has a narrower range or length loses none, since the
/// server rejects a value that exceeds it.
fn loss(kind: Kind, declared: &str) -> Option<&'static str> {
    let kind = if let Kind::List(list) = kind { list.element() } else { kind };
    let name = declared.split(['(', ' ', '[']).next()?;
    // The digits after the point are the last modifier: `numeric(10,2)`, `timestamp(0)`.
    let scale =
        declared.split_once(')').and_then(|(head, _)| head.rsplit(['(', ',']).next()?.parse::<i32>().ok());
    let has_fractions = matches!(kind, Kind::F32 | Kind::F64 | Kind::Vector(_));

    let rounds = match name {
        "smallint" | "integer" | "bigint" => {
            return has_fractions.then_some("does not round, but rejects fractions in");
        }
        "name" | "\"char\"" => return Some("cuts"),
        "numeric" => scale.is_some_and(|scale| has_fractions || kind == Kind::Str || scale < 0),
        "money" => has_fractions || kind == Kind::Str,
        "real" => !matches!(kind, Kind::F32 | Kind::Vector(_)),
        "double" => kind == Kind::I64,
        "halfvec" => true,
        // The grid's timestamps have milliseconds.
        "timestamp" => scale.is_some_and(|scale| scale < 3),
        "date" => kind == Kind::Timestamp,
        _ => false,
    };
    rounds.then_some("rounds")
}

#[cfg(test)]
mod tests {
    use embergrid_base::row::ListKind;

    use super::*;

    #[test]
    fn a_type_rounds_by_its_scale() {
        for (kind, exact, rounding) in [
            (Kind::F64, "numeric", "numeric(10,2)"),
            (Kind::F64, "double precision", "real"),
            (Kind::I64, "numeric(20,0)", "numeric(5,-2)"),
            (Kind::I64, "integer", "double precision"),
            (Kind::Vector(2), "real[]", "numeric(4,1)[]"),
            (Kind::List(ListKind::I64), "integer[]", "double precision[]"),
            (Kind::Timestamp, "timestamp(3) with time zone", "timestamp(0) without time zone"),
        ] {
            assert_eq!([loss(kind, exact), loss(kind, rounding)], [None, Some("rounds")], "{rounding}");
        }
    }
}
