//! The functions of the calendar.

use embergrid_types::{Error, Result};
use sqlparser::ast::Expr;

use super::{Compiler, Typed, at, constant_text, converted, exactly, time};
use crate::expr::{
    calendar::Field, cast::Target, function::Function, function_table::DateCall, time_printer::TimePrinter,
    truncate::Unit, value::Type,
};

impl Compiler<'_> {
    /// `wrong` makes the error for other arguments.
    pub(super) fn date_call(
        &self,
        call: DateCall,
        arguments: Vec<(Typed, &Expr)>,
        position: &str,
        wrong: impl Fn(&str) -> Error,
    ) -> Result<Typed> {
        let to_date = |(node, from)| (converted(node, from, Target::Time(Type::Date)), Type::Date);
        match call {
            DateCall::Today if arguments.is_empty() => self.now("current_date", position).map(to_date),
            DateCall::Today => Err(wrong("no arguments")),
            DateCall::Date => match exactly(arguments) {
                Some([of @ (_, from)]) if Target::Time(Type::Date).takes(from) => Ok(to_date(of)),
                _ => Err(wrong("a timestamp or a text")),
            },
            DateCall::Field(field) => {
                exactly(arguments).and_then(|[of]| time::part(field, of)).ok_or_else(|| wrong("a timestamp"))
            }
            DateCall::Part => exactly(arguments)
                .and_then(|[name, of]| time::part(Field::named(constant_text(&name)?)?, of))
                .ok_or_else(|| wrong("a part in quotes, such as 'hour', and a timestamp")),
            DateCall::Difference => {
                difference(arguments).ok_or_else(|| wrong("a unit in quotes and two timestamps"))
            }
            DateCall::Truncate => {
                truncation(arguments)?.ok_or_else(|| wrong("a unit in quotes and a timestamp"))
            }
            DateCall::Strftime => {
                strftime(arguments)?.ok_or_else(|| wrong("a timestamp, and a format in quotes"))
            }
        }
    }
}

fn difference(arguments: Vec<(Typed, &Expr)>) -> Option<Typed> {
    let [unit, (start, a), (end, b)] = exactly(arguments)?;
    let function = Function::Difference(Unit::named(constant_text(&unit)?)?);
    (a.fits(Type::Timestamp) && b.fits(Type::Timestamp)).then(|| function.of([start, end], Type::Whole))
}

/// `DATE_TRUNC`, with or without a zone; `None` for other arguments.
fn truncation(mut arguments: Vec<(Typed, &Expr)>) -> Result<Option<Typed>> {
    let zone = if arguments.len() == 3 { arguments.pop() } else { None };
    let Some([unit, (of, from)]) = exactly(arguments) else { return Ok(None) };
    let Some(unit) = constant_text(&unit).and_then(Unit::named) else { return Ok(None) };
    Ok(match zone {
        _ if !from.fits(Type::Timestamp) => None,
        None => Some(Function::Truncate(unit).of([of], from.with_time_of_day())),
        Some(((name, Type::Str | Type::Null), _)) => {
            let known = time::known_zone(&name)?;
            Some(Function::TruncateInZone { unit, known }.of([of, name], Type::Timestamp))
        }
        Some(_) => None,
    })
}

/// `STRFTIME`, whose two arguments DuckDB takes in either order; `None` for other arguments.
fn strftime(mut arguments: Vec<(Typed, &Expr)>) -> Result<Option<Typed>> {
    arguments.sort_by_key(|((_, of), _)| *of == Type::Str);
    let Ok([((of, from), _), (format, tree)]) = <[_; 2]>::try_from(arguments) else { return Ok(None) };
    let Some(format) = constant_text(&format).filter(|_| from.fits(Type::Timestamp)) else { return Ok(None) };
    let printer = TimePrinter::new(format).map_err(|why| {
        Error::invalid(format!("the format{} is refused: {why}", at(tree))).hint(TimePrinter::CODES)
    })?;
    Ok(Some(Function::Strftime(printer.into()).of([of], Type::Str)))
}
