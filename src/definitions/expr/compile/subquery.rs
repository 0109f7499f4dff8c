//! Compiles a statement over a subquery, `SELECT .. FROM (SELECT .. LIMIT n)`, to two plain statements over
//! the same map. They run one after the other, as the two *phases* of the query.
//!
//! The first phase is the subquery without its select list: it finds the keys of at most `n` rows. The second
//! is the outer statement, which reads the rows with these keys where they are stored. So no value travels
//! between the phases. Where the outer statement names a column of the subquery, the expression of that
//! column is compiled in its place, as a database expands a view.
//!
//! A row may be written between the phases. The second one therefore tests the subquery's condition again, so
//! that all values of a result row come from one version of the row, and that version satisfies the
//! condition.

use std::cell::Cell;

use embergrid_base::row::{Column, Kind};
use embergrid_types::{Error, Result, SchemaId, nearest, shown_name};
use sqlparser::ast::Ident;

use super::{
    Compiler, Typed,
    attachment::StatementState,
    select::{Aliases, select_list, unique_names},
};
use crate::expr::{
    Attachment, Direction, Expr, ParsedSelect, Predicate, Select, node::Node, parse::position,
    statement::Term, value::Type,
};

/// The most rows of a subquery. Even their longest keys fit into one request to another node.
const MAX_ROWS: u64 = 10_000;
/// The most text that the uses of a subquery's columns may stand for. Each use compiles its expression again,
/// and so copies its constants.
const MAX_EXPANDED_BYTES: usize = 256 << 10;

/// A subquery, as the outer statement sees it.
pub(super) struct Subquery<'a> {
    parsed: &'a ParsedSelect,
    /// The name that qualifies its columns in the outer statement.
    qualifier: Option<&'a str>,
    /// The names that it sees itself: the map's key and columns, and the features that it joins.
    input_names: Vec<&'a str>,
    /// Its select list, with `*` expanded.
    list: Vec<(&'a str, Term)>,
    /// The names of the elements of `list`, made unique.
    names: Vec<String>,
    /// The bytes of the expressions that were compiled in place of names so far.
    expanded_bytes: Cell<usize>,
}

impl<'a> Subquery<'a> {
    /// The subquery that `outer` reads; `None` if it reads a map.
    pub(super) fn of(
        outer: &'a ParsedSelect,
        map_names: &[&'a str],
        state: &StatementState<'a>,
    ) -> Result<Option<Self>> {
        let Some(parsed) = outer.subquery.as_deref() else { return Ok(None) };

        let features = Vec::from_iter(state.features(false).map(|(_, feature)| feature));
        let input_names =
            map_names.iter().copied().chain(features.iter().map(|feature| feature.name)).collect();
        let list = select_list(&parsed.items, map_names, parsed.qualifier(), &features)?;
        let names = unique_names(&list).collect();
        let qualifier = outer.qualifier();
        Ok(Some(Subquery { parsed, qualifier, input_names, list, names, expanded_bytes: Cell::new(0) }))
    }

    /// The names of its columns.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.names.iter().map(String::as_str)
    }

    /// Its select list, as its own `ORDER BY` refers to it.
    pub(super) fn aliases(&self) -> Aliases<'_> {
        Aliases::new(&self.list, &self.input_names)
    }

    /// The expression of a column.
    fn expand(&self, name: &Ident) -> Result<&Term> {
        let Some(index) = self.names().position(|listed| listed == name.value) else {
            let shown = shown_name(&name.value);
            let error =
                Error::invalid(format!("the subquery has no column `{shown}`{}", position(name.span.start)));
            return Err(match nearest(&name.value, self.names()) {
                Some(near) => {
                    error.hint(format!("did you mean `{near}`? Otherwise add it to its select list"))
                }
                None => error.hint("add it to its select list"),
            });
        };

        let (_, term) = &self.list[index];
        self.expanded_bytes.update(|bytes| bytes + term.text.len());
        if self.expanded_bytes.get() > MAX_EXPANDED_BYTES {
            return Err(Error::invalid(format!(
                "the uses of the subquery's columns stand for more than {MAX_EXPANDED_BYTES} bytes of SQL"
            ))
            .hint("use a column with a long expression fewer times"));
        }
        Ok(term)
    }
}

/// The error for a subquery whose rows are not rows of the map, and so have no keys.
pub(super) fn grouped() -> Error {
    Error::invalid("a subquery cannot have aggregates, GROUP BY, HAVING or DISTINCT")
        .hint("it only chooses rows of the map: aggregate them in the outer SELECT, or use DuckDB")
}

/// Turns a compiled subquery into the first phase, whose only column is the packed key of each row.
pub(super) fn first_phase(mut select: Select, schema: Option<SchemaId>) -> Result<Select> {
    if select.limit.is_none_or(|limit| limit > MAX_ROWS) {
        return Err(Error::invalid(format!("a subquery needs a LIMIT of at most {MAX_ROWS} rows"))
            .hint("to read more rows, write one SELECT without a subquery"));
    }

    let key = (Node::Attached(select.attachments.len()), Type::Bytes);
    select.attachments.push(Attachment::PackedKey);
    select.outputs = vec![(Column::new("__key", Kind::Bytes), Expr::new("__key".into(), key, schema))];
    Ok(select)
}

/// The conditions of a statement, by the time at which they are tested.
pub(super) struct Filters {
    pub(super) before_models: Option<Predicate>,
    pub(super) after_models: Option<Predicate>,
}

impl<'a> Compiler<'a> {
    /// The name that qualifies the columns which the expression at hand sees.
    pub(super) fn qualifier<'s>(&'s self, statement: &StatementState<'s>) -> Option<&'s str> {
        match self.subquery.get() {
            Some(subquery) => subquery.qualifier,
            None => statement.qualifier,
        }
    }

    /// Compiles a name in the outer statement.
    pub(super) fn subquery_column(
        &self,
        subquery: &Subquery<'_>,
        name: &Ident,
        depth: usize,
    ) -> Result<Typed> {
        let term = subquery.expand(name)?;
        self.inside_subquery(|| self.expr(&term.tree, depth))
    }

    /// Compiles the subquery's `WHERE`, and then the outer statement's.
    ///
    /// Unlike any other `WHERE`, the outer one may read predictions, because the subquery has limited the
    /// rows to score. Its other terms still come first, so that `x IS NOT NULL AND predict(..) > 0.5` keeps a
    /// null from the model.
    pub(super) fn subquery_filters(
        &self,
        subquery: &Subquery<'_>,
        outer: Option<&Term>,
        state: &StatementState<'_>,
    ) -> Result<Filters> {
        let inner = self.inside_subquery(|| self.filter(subquery.parsed.filter.as_ref(), state))?;
        let Some(outer) = outer else { return Ok(Filters { before_models: inner, after_models: None }) };

        let outer = Predicate::new(self.term(outer)?)?;
        let (outer, after_models) = if state.predictions() > 0 {
            self.split_condition(&outer, |node| matches!(node, Node::Attached(_)))
        } else {
            (Some(outer), None)
        };

        let before_models = match (inner, outer) {
            (Some(Predicate(inner)), Some(Predicate(outer))) => {
                let text = format!("({}) AND ({})", inner.text(), outer.text());
                let node = Node::And(vec![inner.node().clone(), outer.node().clone()]);
                Some(Predicate(Expr::new(text.into(), (node, Type::Bool), self.schema_id())))
            }
            (inner, outer) => inner.or(outer),
        };
        Ok(Filters { before_models, after_models })
    }

    /// Compiles the subquery's `ORDER BY`, for an outer statement that has none. `aliases` are the
    /// subquery's.
    pub(super) fn subquery_order(
        &self,
        subquery: &Subquery<'_>,
        aliases: &'a Aliases<'a>,
    ) -> Result<Vec<(Expr, Direction)>> {
        self.inside_subquery(|| {
            self.aliases.set(Some(aliases));
            self.order(&subquery.parsed.order_by, aliases)
        })
    }

    /// Compiles a part of the subquery. Its names are those of the map, and it sees nothing of the outer
    /// statement.
    fn inside_subquery<T>(&self, compile: impl FnOnce() -> T) -> T {
        let subquery = self.subquery.take();
        let aliases = self.aliases.take();
        let aggregates = self.aggregates.take();

        let compiled = compile();

        self.subquery.set(subquery);
        self.aliases.set(aliases);
        self.aggregates.set(aggregates);
        compiled
    }
}
