//! SQL scalar expressions over packed rows: predicates, derived features, updates and the clauses of a
//! `SELECT`.
//!
//! An expression passes through these stages:
//!
//! 1. `parse` turns its text, of at most 16 KiB, into the syntax tree of `sqlparser`. The nesting is bounded
//!    before anything recurses.
//! 2. `compile` resolves the names in that tree against a [`Scope`], such as the schema of a map, and checks
//!    the types. This happens once, and gives an [`Expr`].
//! 3. `eval` interprets the `Expr` directly on packed rows. Numbers are never allocated.
//! 4. The inputs of models, computed columns and rules are evaluated for every write, so `program` compiles
//!    them further, to typed register code. It does the same for the expressions that a scan evaluates.
//!
//! Expressions come from users, so their cost is bounded. Each operation is compiled and evaluated once, a
//! [`StepBudget`] limits the work for a row, and the functions in this file estimate the memory that a text
//! takes once it is compiled.
//!
//! # The language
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
mod list;
mod math;
mod missing;
mod network;
mod node;
mod parameter;
mod parse;
mod periodic;
mod predicate;
mod program;
mod random;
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
pub use program::{
    BatchRow, Evaluation, LaneMask, LaneValues, MAX_LANES, Machine, Output, Program, ScanProgram,
};
pub use record::{Argument, FieldPath, Part, RecordExpr, Step};
pub use scope::{RowInput, Scope};
pub use select::{Direction, Grouping, JoinedFeature, Select, SelectContext, Staged};
pub use statement::{ParsedJoin, ParsedSelect, Statement};
pub use steps::{MAX_ROW_STEPS, SLICE_STEPS, StepBudget};
pub use update::Update;
pub use value::Value;

/// The memory of a compiled expression, as a multiple of the length of its text. Lists of numbers take the
/// most: 30 to 60 times their text.
const COMPILED_SIZE_FACTOR: usize = 48;
/// The memory of a [`Program`] for each name or constant in its text, in bytes. An argument of `least` takes
/// the most: five instructions.
const PROGRAM_BYTES_PER_WORD: usize = 256;

/// An estimate of the memory of one compiled expression or statement, in bytes.
pub fn compiled_bytes(sql: &str) -> usize {
    COMPILED_SIZE_FACTOR * sql.len() + regex_bytes(sql)
}

/// An estimate of the memory of a compiled definition, such as a map or a binding (which ties a model to a
/// map), in bytes.
///
/// `encoded` is the serialized definition. `texts` lists the strings in it, and is called only if one of them
/// may have a regular expression.
pub fn compiled_definition_bytes(encoded: &[u8], texts: impl FnOnce() -> Vec<String>) -> usize {
    let regexes: usize =
        if regex::may_occur_in(encoded) { texts().iter().map(|text| regex_bytes(text)).sum() } else { 0 };
    COMPILED_SIZE_FACTOR * encoded.len() + program_bytes(encoded) + regexes
}

/// An estimate of the memory of the programs for the expressions in `text`, from its number of words.
fn program_bytes(text: &[u8]) -> usize {
    let is_separator =
        |byte: &u8| byte.is_ascii() && !byte.is_ascii_alphanumeric() && !b"_'\"".contains(byte);
    let words = text.split(is_separator).filter(|word| !word.is_empty()).count();
    PROGRAM_BYTES_PER_WORD * words
}

/// An upper bound on the memory of the regular expressions of one expression or statement.
fn regex_bytes(sql: &str) -> usize {
    if regex::may_occur_in(sql.as_bytes()) && parse::has_regex(sql) { regex::MAX_BYTES } else { 0 }
}
