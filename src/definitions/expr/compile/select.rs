//! Name resolution for a `SELECT`: `*`, aliases, positions and group keys.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use sqlparser::ast::{self, Ident, Value as Literal, ValueWithSpan};

use super::{Aggregates, Compiler, MAX_OPERATIONS, Typed, at};
use crate::expr::{
    Expr, Grouping, Predicate, Scope, Select, Statement,
    node::Node,
    statement::{Item, Term},
    value::Type,
};
use embergrid_base::{
    row::{Column, Kind},
    types::{Error, Result, SchemaId, shown_name},
};

/// The most references to the select list, by alias or position. Each compiles its expression again.
const MAX_REFERENCES: usize = 64;

pub(in crate::expr) fn select(
    statement: &Statement,
    scope: &Scope<'_>,
    began_under: Option<SchemaId>,
) -> Result<Select> {
    let names = map_names(scope, began_under);
    let list = select_list(&statement.items, &names)?;
    let aliases = Aliases::new(&list, &names);
    let key_terms = match statement.is_distinct {
        true => list.iter().map(|(_, term)| term).collect(),
        false => each(&statement.group_by, |term| aliases.by_position(term))?,
    };
    let aggregates = Aggregates { first_slot: key_terms.len(), ..Aggregates::default() };

    let compiler = Compiler::new(scope, MAX_OPERATIONS);
    let filter = statement.filter.as_ref().map(|term| Predicate::new(compiler.term(term)?)).transpose()?;
    compiler.aggregates.set(Some(&aggregates));
    let outputs = each(&list, |(name, term)| compiler.term(term).map(|expr| (column(name, &expr), expr)))?;
    compiler.aliases.set(Some(&aliases));
    let having = statement.having.as_ref().map(|term| compiler.term(term)).transpose()?;
    let order = each(&statement.order_by, |(term, direction)| {
        Ok((compiler.key(aliases.sort_term(term)?)?, *direction))
    })?;
    compiler.aggregates.set(None);

    let (select, aggregates) =
        (Select { filter, grouping: None, order, outputs, limit: statement.limit }, aggregates.found.take());
    let has_groups = !statement.group_by.is_empty() || !aggregates.is_empty() || having.is_some();
    match (statement.is_distinct, has_groups) {
        (false, false) => Ok(select),
        (true, true) => Err(Error::invalid("SELECT DISTINCT is not supported with groups or aggregates")
            .hint("leave out DISTINCT, and name the columns in GROUP BY")),
        _ => {
            let keys = each(&key_terms, |term| compiler.key(term))?;
            let regroup = |expr: &Expr| {
                over_groups(expr, &keys, scope)
                    .map_err(|column| ungrouped(expr, column, statement.is_distinct))
            };
            let having = having.map(|expr| Predicate::new(regroup(&expr)?)).transpose()?;
            Ok(Select {
                outputs: each(&select.outputs, |(column, expr)| Ok((column.clone(), regroup(expr)?)))?,
                order: each(&select.order, |(expr, direction)| Ok((regroup(expr)?, *direction)))?,
                grouping: Some(Grouping { keys, aggregates, having }),
                ..select
            })
        }
    }
}

fn each<'a, T, U>(all: &'a [T], convert: impl FnMut(&'a T) -> Result<U>) -> Result<Vec<U>> {
    all.iter().map(convert).collect()
}

/// The names that `*` stands for.
fn map_names<'s>(scope: &Scope<'s>, began_under: Option<SchemaId>) -> Vec<&'s str> {
    let key = scope.key_name.unwrap_or("__key");
    let Some(schema) = scope.schema else { return vec![key, "this"] };
    let columns =
        schema.columns().iter().filter(|column| !column.is_internal() && Some(column.since()) <= began_under);
    [key].into_iter().chain(columns.map(|column| column.name.as_str())).collect()
}

/// Expands `*`, and checks that names are unique.
fn select_list<'a>(items: &'a [Item], map_names: &[&'a str]) -> Result<Vec<(&'a str, Term)>> {
    let identifier =
        |name: &str| Term { tree: Arc::new(ast::Expr::Identifier(Ident::new(name))), text: name.into() };
    let expanded = items.iter().flat_map(|item| match item {
        Item::Wildcard => map_names.iter().map(|name| (*name, identifier(name))).collect(),
        Item::Named(name, term) => vec![(name.as_str(), term.clone())],
    });
    let mut seen = BTreeSet::new();
    let unique = expanded.map(|(name, term)| match seen.insert(name) {
        true => Ok((name, term)),
        false => Err(Error::invalid(format!("the result has two columns `{}`", shown_name(name)))
            .hint("rename one with AS")),
    });
    unique.collect()
}

fn column(name: &str, expr: &Expr) -> Column {
    let kind = if expr.value_type() == Type::Single { Kind::F32 } else { expr.kind().unwrap_or(Kind::I64) };
    Column::new(name, kind).nullable()
}

/// Rewrites an expression on rows as one on groups. The error is a column that it reads outside of the keys.
fn over_groups<'s>(expr: &Expr, keys: &[Expr], scope: &Scope<'s>) -> std::result::Result<Expr, &'s str> {
    let (mut node, mut ungrouped) = (expr.node().clone(), None);
    replace_keys(&mut node, keys);
    node.walk(&mut |node| match node {
        Node::Column(at) => ungrouped = scope.schema.map(|schema| schema.columns()[*at].name.as_str()),
        Node::Key { .. } => ungrouped = scope.key_name.or(Some("__key")),
        Node::This => ungrouped = Some("this"),
        _ => {}
    });
    ungrouped.map_or_else(|| Ok(Expr::new(expr.text().into(), (node, expr.value_type()), None)), Err)
}

fn ungrouped(expr: &Expr, column: &str, is_distinct: bool) -> Error {
    let text = shown_name(expr.text());
    if is_distinct {
        return Error::invalid(format!("SELECT DISTINCT cannot be sorted by `{text}`"))
            .hint("add it to the select list");
    }
    Error::invalid(format!("in `{text}` the column `{column}` is neither grouped nor aggregated"))
        .hint(format!("add it to GROUP BY, or write for example min({column})"))
}

fn replace_keys(node: &mut Node, keys: &[Expr]) {
    match keys.iter().position(|key| key.node() == node) {
        Some(slot) => *node = Node::Slot(slot),
        None => node.each_operand_mut(&mut |operand| replace_keys(operand, keys)),
    }
}

/// The select list, as `GROUP BY`, `HAVING` and `ORDER BY` refer to it.
pub(super) struct Aliases<'a> {
    list: &'a [(&'a str, Term)],
    /// Those that no name of the map shadows.
    visible: BTreeMap<&'a str, &'a Term>,
    references: Cell<usize>,
}

impl<'a> Aliases<'a> {
    fn new(list: &'a [(&'a str, Term)], map_names: &[&str]) -> Self {
        let mut visible: BTreeMap<_, _> = list.iter().map(|(name, term)| (*name, term)).collect();
        for name in map_names.iter().chain(&["__key"]) {
            visible.remove(*name);
        }
        Aliases { list, visible, references: Cell::new(0) }
    }

    /// Resolves a literal as a position in the list, counted from 1. Any other term stays.
    fn by_position(&self, term: &'a Term) -> Result<&'a Term> {
        let position = match unnested(&term.tree) {
            ast::Expr::Value(ValueWithSpan { value: Literal::Number(digits, _), .. }) => digits.parse().ok(),
            ast::Expr::Value(_) => None,
            ast::Expr::UnaryOp { expr, .. } if matches!(unnested(expr), ast::Expr::Value(_)) => None,
            _ => return Ok(term),
        };
        match position.and_then(|position: usize| self.list.get(position.checked_sub(1)?)) {
            Some((_, term)) => self.refer(term),
            None => Err(Error::invalid(format!(
                "{} is no column of the result{}",
                shown_name(&term.text),
                at(&term.tree)
            ))
            .hint(format!(
                "write a position from 1 to {}, or a name without single quotes",
                self.list.len()
            ))),
        }
    }

    /// Resolves a term of `ORDER BY`, where a bare name is first of all a column of the result.
    fn sort_term(&self, term: &'a Term) -> Result<&'a Term> {
        let ast::Expr::Identifier(wanted) = unnested(&term.tree) else { return self.by_position(term) };
        self.list
            .iter()
            .find(|(name, _)| *name == wanted.value)
            .map_or(Ok(term), |(_, term)| self.refer(term))
    }

    fn refer(&self, term: &'a Term) -> Result<&'a Term> {
        self.references.update(|references| references + 1);
        match self.references.get() <= MAX_REFERENCES {
            true => Ok(term),
            false => Err(Error::invalid(format!(
                "the query refers to columns of its result more than {MAX_REFERENCES} times"
            ))),
        }
    }
}

fn unnested(mut tree: &ast::Expr) -> &ast::Expr {
    while let ast::Expr::Nested(inner) = tree {
        tree = inner;
    }
    tree
}

impl Compiler<'_> {
    /// Compiles the expression that `name` is an alias of, if it is one.
    pub(super) fn alias(&self, name: &Ident, depth: usize) -> Option<Result<Typed>> {
        let aliases = self.aliases.get()?;
        let term = aliases.visible.get(name.value.as_str())?;
        self.aliases.set(None);
        let compiled = aliases.refer(term).and_then(|term| self.expr(&term.tree, depth));
        self.aliases.set(Some(aliases));
        Some(compiled)
    }

    fn term(&self, term: &Term) -> Result<Expr> {
        if let Some(aggregates) = self.aggregates.get() {
            aggregates.text.replace(term.text.clone());
        }
        Ok(Expr::new(
            term.text.clone(),
            self.expr(&term.tree, 0)?,
            self.scope.schema.map(|schema| schema.id()),
        ))
    }

    /// Compiles a term to group or sort by.
    fn key(&self, term: &Term) -> Result<Expr> {
        let expr = self.term(term)?;
        match expr.value_type() {
            Type::Vector(_) => Err(Error::invalid(format!(
                "rows cannot be grouped or sorted by the vector `{}`",
                shown_name(&term.text)
            ))),
            _ => Ok(expr),
        }
    }
}
