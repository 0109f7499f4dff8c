//! A type-checked `SELECT`: the result of compiling a [`ParsedSelect`], from which a query is planned and
//! run.

use embergrid_base::row::{Column, Kind, Parameter};
use embergrid_types::{Result, SchemaId};

use super::{
    Aggregate, Attachment, CallSite, Expr, Models, ParsedSelect, Predicate, Prediction, Scope, compile,
};

/// The clauses of a query, in the order of their evaluation. With a grouping, `order` and `outputs` are
/// evaluated on groups, and otherwise on rows.
#[derive(Debug)]
pub struct Select {
    /// The values that the query must compute for each row before its expressions can read them, such as
    /// predictions.
    pub attachments: Vec<Attachment>,
    /// The joined features that it reads, as indices into [`SelectContext::joined`]. Its expressions read
    /// them as further columns of the row, in this order.
    pub joined: Vec<usize>,
    /// `WHERE`. With joined features, it has only the terms that the stored row decides alone.
    pub filter: Option<Predicate>,
    /// With joined features, the other terms of `WHERE`.
    pub joined_filter: Option<Predicate>,
    /// In a statement over a subquery, the terms of `WHERE` that read a prediction. They are tested after the
    /// models have run, and the other filters lack them.
    pub scored_filter: Option<Predicate>,
    /// Present with `GROUP BY`, `HAVING`, `DISTINCT` or an aggregate.
    pub grouping: Option<Grouping>,
    /// `ORDER BY`.
    pub order: Vec<(Expr, Direction)>,
    /// The columns of the result, at least one, with their values.
    pub outputs: Vec<(Column, Expr)>,
    /// Whether it has both `DISTINCT` and `GROUP BY`. Without `GROUP BY`, `DISTINCT` is compiled to a
    /// grouping.
    pub has_distinct_groups: bool,
    /// `OFFSET`.
    pub offset: u64,
    /// `LIMIT`.
    pub limit: Option<u64>,
    /// The memory of the constants that its parameters have become, in bytes.
    pub parameter_bytes: usize,
}

/// The inputs for compiling a statement, beside its [`Scope`].
pub struct SelectContext<'a> {
    /// The map's schema when the query began. Later columns neither join `*` nor shadow an alias, so that a
    /// statement keeps its meaning when the map gains columns.
    pub began_under: Option<SchemaId>,
    /// The models that the statement may name, and the bindings, which tie models to its map.
    pub models: &'a dyn Models,
    /// The results of the calls of `predict` that read no column and have already run. See [`Staged`].
    pub predicted: &'a [(CallSite, Parameter)],
    /// The seed of `random()`.
    pub seed: u64,
    /// The features of all its joins.
    pub joined: &'a [JoinedFeature<'a>],
}

/// A feature that a statement may read through `JOIN windows(..)`.
#[derive(Clone, Copy, Debug)]
pub struct JoinedFeature<'a> {
    /// The [qualifier](super::ParsedJoin::qualifier) of its join.
    pub qualifier: &'a str,
    /// Its name.
    pub name: &'a str,
    /// The type of its values.
    pub kind: Kind,
    /// Whether its join follows a subquery. Then only the outer statement sees it, and otherwise only the
    /// `SELECT` that names the map.
    pub follows_subquery: bool,
}

/// The outcome of a compilation that may have to wait for a model.
///
/// A call of `predict` that reads no column has one value for the whole query, so it is compiled to a
/// constant. The compiler cannot run a model, so it stops at such a call, and hands it to its caller.
#[derive(Debug)]
pub enum Staged<T, P> {
    /// The statement is compiled.
    Ready(T),
    /// The compiler needs the value of this call. Run it on a row without columns, add its value to
    /// [`SelectContext::predicted`], and compile again.
    Needs(CallSite, P),
}

impl Select {
    /// Resolves the names of a statement, and checks its types.
    ///
    /// A [subquery](ParsedSelect::subquery) is compiled by a call of its own, and selects only the packed
    /// keys of its rows. The statement around it must be run on the rows with these keys, and on no others.
    ///
    /// # Errors
    /// `invalid` for an unknown name, a wrong type, a misplaced aggregate, or a column that is neither
    /// grouped nor aggregated; and those of [`Models`].
    pub fn compile(
        parsed: &ParsedSelect,
        scope: &Scope<'_>,
        context: &SelectContext<'_>,
    ) -> Result<Staged<Select, Prediction>> {
        compile::select(parsed, scope, context)
    }

    /// The number of rows that the query must find, including those that `OFFSET` skips. `None` without a
    /// limit.
    pub fn rows_needed(&self) -> Option<u64> {
        self.limit.map(|limit| if limit == 0 { 0 } else { limit.saturating_add(self.offset) })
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

/// The sort order of one term of `ORDER BY`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Direction {
    /// `DESC`.
    pub is_descending: bool,
    /// `NULLS FIRST`. By default they are last, in both directions.
    pub nulls_first: bool,
}
