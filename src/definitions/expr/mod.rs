//! SQL scalar expressions over packed rows: predicates, derived features, updates and the clauses of a `SELECT`.
//!
//! An expression is parsed by `sqlparser` (at most 16 KiB, nesting bounded before anything recurses), type-checked once
//! against a schema and evaluated on packed rows; numbers are never allocated. Each operation is compiled and evaluated once, and a
//! [`StepBudget`] bounds the work for a row.
//!
#![doc = include_str!("language.md")]

mod calendar;
mod cast;
mod compile;
mod eval;
mod expression;
mod function;
mod like;
mod missing;
mod node;
mod parse;
mod predicate;
mod scope;
mod select;
mod statement;
mod steps;
#[cfg(test)]
mod tests;
mod truncate;
mod update;
mod value;

pub use expression::Expr;
pub(crate) use parse::is_same_sql;
pub use parse::{ends_with_semicolon, mask_literals};
pub use predicate::Predicate;
pub use scope::{Scope, Source};
pub use select::{Aggregate, AggregateFunction, Direction, Grouping, Select};
pub use statement::Statement;
pub use steps::{MAX_ROW_STEPS, StepBudget, TURN_STEPS};
pub use update::Update;
pub use value::Value;

/// The memory of a compiled expression, as a multiple of its text. Lists of numbers take the most, 30 to 60.
pub const COMPILED_SIZE_FACTOR: usize = 48;
