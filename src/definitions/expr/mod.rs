//! SQL scalar expressions over packed rows: predicates, derived features, updates and the clauses of a
//! `SELECT`.
//!
//! An expression is parsed by `sqlparser` (at most 16 KiB, nesting bounded before anything recurses),
//! type-checked once against a schema and evaluated on packed rows; numbers are never allocated. Each
//! operation is compiled and evaluated once, and a [`StepBudget`] bounds the work for a row. Queries
//! interpret the tree. The inputs of models, computed columns and rules are compiled further, to the typed
//! programs of the module `program`.
//!
#![doc = include_str!("language.md")]

mod aggregate;
mod analysis;
mod arithmetic;
mod attachment;
mod bind;
mod calendar;
mod cast;
mod compile;
mod decimal;
mod eval;
mod expression;
mod function;
mod function_table;
mod json;
mod like;
mod math;
mod missing;
mod network;
mod node;
mod parameter;
mod parse;
mod periodic;
mod predicate;
mod program;
mod record;
mod regex;
mod scope;
mod select;
mod set;
mod statement;
mod steps;
#[cfg(test)]
mod tests;
mod text;
mod time_format;
mod time_printer;
mod time_text;
mod truncate;
mod update;
mod value;
mod vector;

pub use aggregate::{Aggregate, AggregateFunction, Percentile};
pub use analysis::Trend;
pub use attachment::{Attachment, CallSite, Models, Prediction};
pub use bind::bind;
pub use expression::Expr;
pub use function_table::epoch_function;
pub use parse::{ends_with_semicolon, is_same_sql, mask_literals};
pub use periodic::Periodicity;
pub use predicate::Predicate;
pub use program::{BatchRow, LaneMask, MAX_LANES, Machine, Output, Program};
pub use record::{Argument, FieldPath, Part, RecordExpr, Step};
pub use scope::{Scope, Source};
pub use select::{Direction, Grouping, Select, SelectContext, Staged};
pub use statement::{ParsedSelect, Statement};
pub use steps::{MAX_ROW_STEPS, StepBudget, TURN_STEPS};
pub use update::Update;
pub use value::Value;

/// The memory of a compiled expression, as a multiple of its text. Lists of numbers take the most, 30 to 60.
const COMPILED_SIZE_FACTOR: usize = 48;
/// The memory of a program for each name or constant in its text, in bytes. An argument of `least` takes the
/// most: five instructions.
const PROGRAM_BYTES_PER_WORD: usize = 256;

/// An estimate of the memory of one compiled expression or statement, in bytes.
pub fn compiled_bytes(sql: &str) -> usize {
    COMPILED_SIZE_FACTOR * sql.len() + regex_bytes(sql)
}

/// An estimate of the memory of a compiled definition, in bytes. `texts` lists its strings, and is called
/// only if one of them may have a regular expression.
pub fn compiled_definition_bytes(encoded: &[u8], texts: impl FnOnce() -> Vec<String>) -> usize {
    let texts = if regex::may_occur_in(encoded) { texts() } else { Vec::new() };
    COMPILED_SIZE_FACTOR * encoded.len()
        + program_bytes(encoded)
        + texts.iter().map(|text| regex_bytes(text)).sum::<usize>()
}

/// An estimate of the memory of the programs for the expressions among these bytes.
fn program_bytes(text: &[u8]) -> usize {
    let is_separator =
        |byte: &u8| byte.is_ascii() && !byte.is_ascii_alphanumeric() && !b"_'\"".contains(byte);
    PROGRAM_BYTES_PER_WORD * text.split(is_separator).filter(|word| !word.is_empty()).count()
}

/// An upper bound on the memory of the regular expressions of one expression or statement.
fn regex_bytes(sql: &str) -> usize {
    if regex::may_occur_in(sql.as_bytes()) && parse::has_regex(sql) { regex::MAX_BYTES } else { 0 }
}
