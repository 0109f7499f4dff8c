//! A type-checked `SELECT`.

use super::{Expr, Predicate, Scope, Statement, compile};
use embergrid_base::{
    row::Column,
    types::{Result, SchemaId},
};

/// The clauses of a query, in the order of their evaluation. With a grouping, `order` and `outputs` are evaluated on groups.
#[derive(Debug)]
pub struct Select {
    /// `WHERE`.
    pub filter: Option<Predicate>,
    /// Present with `GROUP BY`, `HAVING`, `DISTINCT` or an aggregate.
    pub grouping: Option<Grouping>,
    /// `ORDER BY`.
    pub order: Vec<(Expr, Direction)>,
    /// The columns of the result, at least one, with their values.
    pub outputs: Vec<(Column, Expr)>,
    /// `LIMIT`.
    pub limit: Option<u64>,
}

impl Select {
    /// Resolves the names of a statement, and checks its types.
    ///
    /// `began_under` is the map's schema when the query began. Later columns neither join `*` nor shadow an alias, so that a
    /// statement keeps its meaning when the map gains columns.
    ///
    /// # Errors
    /// `invalid` for an unknown name, a wrong type, a misplaced aggregate, or a column that is neither grouped nor aggregated.
    pub fn compile(
        statement: &Statement,
        scope: &Scope<'_>,
        began_under: Option<SchemaId>,
    ) -> Result<Select> {
        compile::select(statement, scope, began_under)
    }
}

/// The groups of a query.
#[derive(Debug)]
pub struct Grouping {
    /// `GROUP BY`. Without keys there is exactly one group, even of no rows.
    pub keys: Vec<Expr>,
    /// The distinct aggregates of all clauses.
    pub aggregates: Vec<Aggregate>,
    /// `HAVING`, which is evaluated on groups.
    pub having: Option<Predicate>,
}

/// A call of an aggregate function.
#[derive(Debug)]
pub struct Aggregate {
    /// The function.
    pub function: AggregateFunction,
    /// Its argument, with the text of the expression that contains the call. That of `count(*)` is `TRUE`.
    pub argument: Expr,
}

/// An aggregate function. All of them skip null and NaN.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum AggregateFunction {
    /// The number of values.
    Count,
    /// The exact number of different values.
    CountDistinct,
    /// The sum.
    Sum,
    /// The arithmetic mean.
    Avg,
    /// The least value.
    Min,
    /// The greatest value.
    Max,
    /// The approximate quantile at this fraction, from 0 to 1.
    Quantile(f64),
}

/// The sort order of one term of `ORDER BY`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Direction {
    /// `DESC`.
    pub is_descending: bool,
    /// `NULLS FIRST`. By default they are last, in both directions.
    pub nulls_first: bool,
}
