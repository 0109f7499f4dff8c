//! Compiles the names that `JOIN windows('MAP.ENTITY')` adds to a `SELECT`: the features of those windows.
//!
//! A joined feature is compiled like a column. Its index follows those of the map's columns, and is assigned
//! when the statement first names it. The query appends exactly these features to each row, so nothing is
//! computed for the others, and everything that reads columns, models included, can read features too.

use embergrid_types::{Error, Result, nearest, shown_name};
use sqlparser::ast::Ident;

use super::{Compiler, StatementState, Typed};
use crate::expr::{JoinedFeature, Predicate, node::Node, parse::position, value::Type};

impl<'a> StatementState<'a> {
    /// The features that one `SELECT` sees, with their indices: those of the joins that follow a subquery, or
    /// else those of the joins that follow the map.
    pub(super) fn features(
        &self,
        follows_subquery: bool,
    ) -> impl Iterator<Item = (usize, JoinedFeature<'a>)> {
        let features = self.context.joined.iter().copied().enumerate();
        features.filter(move |(_, feature)| feature.follows_subquery == follows_subquery)
    }
}

impl Compiler<'_> {
    /// Whether the expression at hand sees a joined feature that passes a test.
    pub(super) fn sees_feature(
        &self,
        statement: &StatementState<'_>,
        test: impl Fn(JoinedFeature<'_>) -> bool,
    ) -> bool {
        statement.features(self.subquery.get().is_some()).any(|(_, feature)| test(feature))
    }

    /// Resolves a name without a qualifier, which in a statement may be that of a joined feature.
    pub(super) fn unqualified(&self, name: &Ident, depth: usize) -> Result<Typed> {
        match self.statement {
            Some(statement) if !statement.context.joined.is_empty() => {
                self.joined_name(statement, None, name, depth)
            }
            _ => self.name(name, depth),
        }
    }

    /// Resolves a name among the columns of the map or the subquery, and the joined features. With a
    /// `qualifier`, it searches only the map or the joins that have that name.
    pub(super) fn joined_name(
        &self,
        statement: &StatementState<'_>,
        qualifier: Option<&str>,
        name: &Ident,
        depth: usize,
    ) -> Result<Typed> {
        let is_searched = |source: &str| qualifier.is_none_or(|qualifier| qualifier == source);
        let searches_map = self.qualifier(statement).is_some_and(is_searched);
        let features = || {
            statement
                .features(self.subquery.get().is_some())
                .filter(|(_, feature)| is_searched(feature.qualifier))
        };
        let at = position(name.span.start);

        let mut found = features().filter(|(_, feature)| feature.name == name.value);
        let Some((index, feature)) = found.next() else {
            let error = if searches_map {
                match self.name(name, depth) {
                    Ok(column) => return Ok(column),
                    Err(error) => error,
                }
            } else {
                Error::invalid(format!("there is no joined feature `{}`{at}", shown_name(&name.value)))
                    .hint("`SELECT *` shows all features; `unseen` cannot be joined")
            };
            return Err(match nearest(&name.value, features().map(|(_, feature)| feature.name)) {
                Some(near) => error.hint(format!("did you mean `{near}`?")),
                None => error,
            });
        };

        if found.next().is_some() || (searches_map && self.has_column(statement, &name.value)) {
            return Err(Error::invalid(format!("the name `{}` is ambiguous{at}", feature.name)).hint(
                format!(
                    "qualify it, as in `{}.{}`; `AS` gives the map or a join another name",
                    feature.qualifier, feature.name
                ),
            ));
        }

        let mut used = statement.joined.borrow_mut();
        let place = used.iter().position(|earlier| *earlier == index).unwrap_or(used.len());
        if place == used.len() {
            used.push(index);
        }
        Ok((Node::Column(self.stored_columns() + place), Type::of_column(feature.kind)))
    }

    /// Whether the map or the subquery has a key or a column of this name. Columns that the map has gained
    /// since the query began do not count, so that the query keeps its meaning.
    pub(super) fn has_column(&self, statement: &StatementState<'_>, name: &str) -> bool {
        if let Some(subquery) = self.subquery.get() {
            return subquery.names().any(|column| column == name);
        }

        let column = self.scope.schema.and_then(|schema| schema.named(name));
        self.scope.key_name == Some(name)
            || column.is_some_and(|column| Some(column.since()) <= statement.context.began_under)
    }

    /// Splits a `WHERE` into the terms that the stored row decides alone, which spare the rows that fail them
    /// the join, and the others.
    pub(super) fn split_at_join(&self, condition: &Predicate) -> (Option<Predicate>, Option<Predicate>) {
        let stored_columns = self.stored_columns();
        self.split_condition(condition, |node| match node {
            Node::Column(column) => *column >= stored_columns,
            Node::Attached(_) => true,
            _ => false,
        })
    }

    fn stored_columns(&self) -> usize {
        self.scope.schema.map_or(0, |schema| schema.columns().len())
    }
}
