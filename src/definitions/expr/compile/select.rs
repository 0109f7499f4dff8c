//! Name resolution for a `SELECT`: `*`, aliases, positions and group keys.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use embergrid_base::row::{Column, Kind};
use embergrid_types::{Error, Result, SchemaId, shown_name};
use sqlparser::ast::{self, Ident, Value as Literal, ValueWithSpan};

use super::{Aggregates, Compiler, MAX_OPERATIONS, StatementState, Typed, at};
use crate::expr::{
    Direction, Expr, Grouping, ParsedSelect, Predicate, Prediction, Scope, Select, SelectContext, Staged,
    node::Node,
    statement::{GroupBy, Item, OrderBy, Term},
    value::{Type, Value},
};

/// The most references to the select list, by alias or position. Each compiles its expression again.
const MAX_REFERENCES: usize = 64;

pub(in crate::expr) fn select(
    parsed: &ParsedSelect,
    scope: &Scope<'_>,
    context: &SelectContext<'_>,
) -> Result<Staged<Select, Prediction>> {
    let qualifier = parsed.qualifier();
    let attachments = RefCell::default();
    let pending = RefCell::default();
    let state = StatementState { context, qualifier, attachments, pending };
    let compiled = clauses(parsed, scope, &state);
    match state.pending.take() {
        Some((site, prediction)) => Ok(Staged::Needs(site, prediction)),
        None => compiled.map(Staged::Ready),
    }
}

fn clauses(parsed: &ParsedSelect, scope: &Scope<'_>, state: &StatementState<'_>) -> Result<Select> {
    let names =
        if state.qualifier.is_some() { map_names(scope, state.context.began_under) } else { Vec::new() };
    let list = select_list(&parsed.items, &names, state.qualifier)?;
    let aliases = Aliases::new(&list, &names);
    let new_compiler = || Compiler { statement: Some(state), ..Compiler::new(scope, MAX_OPERATIONS) };
    let compiler = new_compiler();
    let filter = parsed.filter.as_ref().map(|term| compiler.filter(term, state)).transpose()?;

    let key_terms = key_terms(parsed, &aliases, &new_compiler())?;
    let aggregates = Aggregates { first_slot: key_terms.len(), ..Aggregates::default() };
    compiler.aggregates.set(Some(&aggregates));
    let outputs = each(&list, |(_, term)| compiler.term(term))?;
    compiler.aliases.set(Some(&aliases));
    let having = parsed.having.as_ref().map(|term| compiler.term(term)).transpose()?;
    let order = match &parsed.order_by {
        OrderBy::Terms(terms) => {
            each(terms, |(term, direction)| Ok((compiler.key(aliases.sort_term(term)?)?, *direction)))?
        }
        OrderBy::All(direction) => {
            each(&outputs, |expr| check_key(expr).map(|()| (expr.clone(), *direction)))?
        }
    };
    compiler.aggregates.set(None);

    let keys = each(&key_terms, |term| compiler.key(term))?;
    let aggregates = aggregates.found.take();
    let has_groups = !keys.is_empty() || !aggregates.is_empty() || having.is_some();
    if parsed.is_distinct {
        check_distinct(&outputs, &order, scope)?;
    }
    let select = Select {
        has_distinct_groups: parsed.is_distinct && !keys.is_empty(),
        offset: compiler.row_count(parsed.offset.as_ref(), "OFFSET")?.unwrap_or(0),
        limit: compiler.row_count(parsed.limit.as_ref(), "LIMIT")?,
        attachments: state.attachments.take(),
        parameter_bytes: compiler.parameter_bytes.get(),
        outputs: unique_names(&list).zip(outputs).map(|(name, expr)| (column(name, &expr), expr)).collect(),
        grouping: None,
        filter,
        order,
    };
    let keys = match (has_groups, parsed.is_distinct) {
        (false, false) => return Ok(select),
        (false, true) => select.outputs.iter().map(|(_, expr)| expr.clone()).collect(),
        (true, _) => keys,
    };
    let regroup = |expr: &Expr| over_groups(expr, &keys, scope).map_err(|column| ungrouped(expr, column));
    let having = having.map(|expr| Predicate::new(regroup(&expr)?)).transpose()?;
    Ok(Select {
        outputs: each(&select.outputs, |(column, expr)| Ok((column.clone(), regroup(expr)?)))?,
        order: each(&select.order, |(expr, direction)| Ok((regroup(expr)?, *direction)))?,
        grouping: Some(Grouping { keys, aggregates, having }),
        ..select
    })
}

/// The terms of `GROUP BY`. `trial` refuses aggregates, which tells them from the other terms.
fn key_terms<'a>(
    parsed: &'a ParsedSelect,
    aliases: &Aliases<'a>,
    trial: &Compiler<'_>,
) -> Result<Vec<&'a Term>> {
    match &parsed.group_by {
        GroupBy::Terms(terms) => each(terms, |term| aliases.by_position(term)),
        GroupBy::All => {
            let is_key = |term: &&Term| trial.term(term).is_ok_and(|expr| expr.node().any(Node::reads_row));
            Ok(aliases.list.iter().map(|(_, term)| term).filter(is_key).collect())
        }
    }
}

/// Checks that the rows of `SELECT DISTINCT` can be compared, and that equal ones have one place in the
/// order.
fn check_distinct(outputs: &[Expr], order: &[(Expr, Direction)], scope: &Scope<'_>) -> Result<()> {
    outputs.iter().try_for_each(check_key)?;
    let is_undetermined = |expr: &&Expr| {
        let is_output = outputs.iter().any(|output| output.node() == expr.node());
        let has_aggregate = expr.node().any(|node| matches!(node, Node::Slot(_)));
        !is_output && (has_aggregate || over_groups(expr, outputs, scope).is_err())
    };
    order.iter().map(|(expr, _)| expr).find(is_undetermined).map_or(Ok(()), |expr| {
        Err(Error::invalid(format!("SELECT DISTINCT cannot be sorted by `{}`", shown_name(expr.text())))
            .hint("add it to the select list"))
    })
}

fn check_key(expr: &Expr) -> Result<()> {
    match expr.value_type() {
        Type::Vector(_) => Err(Error::invalid(format!(
            "rows cannot be grouped or sorted by the vector `{}`",
            shown_name(expr.text())
        ))),
        _ => Ok(()),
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

/// Expands `*`.
fn select_list<'a>(
    items: &'a [Item],
    map_names: &[&'a str],
    qualifier: Option<&str>,
) -> Result<Vec<(&'a str, Term)>> {
    let identifier =
        |name: &str| Term { tree: Arc::new(ast::Expr::Identifier(Ident::new(name))), text: name.into() };
    let mut list = Vec::new();
    for item in items {
        match item {
            Item::Named(name, term) => list.push((name.as_str(), term.clone())),
            Item::Wildcard(_) if qualifier.is_none() => return Err(Error::invalid("`*` needs a FROM")),
            Item::Wildcard(Some(other)) if Some(other.as_str()) != qualifier => {
                return Err(
                    Error::invalid(format!("there is no `{}.*`", shown_name(other))).hint("write `*`")
                );
            }
            Item::Wildcard(_) => list.extend(map_names.iter().map(|name| (*name, identifier(name)))),
        }
        if list.len() > MAX_OPERATIONS {
            return Err(Error::invalid(format!("the result has more than {MAX_OPERATIONS} columns")));
        }
    }
    Ok(list)
}

/// The names of the result's columns. Clients read them by name, so a repeated `x` becomes `x_1`, as in
/// DuckDB's frames.
fn unique_names(list: &[(&str, Term)]) -> impl Iterator<Item = String> {
    let mut taken = BTreeSet::from_iter(list.iter().map(|(name, _)| (*name).to_owned()));
    let mut suffixes = BTreeMap::<&str, usize>::new();
    list.iter().map(move |(name, _)| {
        let Some(suffix) = suffixes.get_mut(name) else {
            suffixes.insert(name, 0);
            return (*name).to_owned();
        };
        loop {
            *suffix += 1;
            let numbered = format!("{name}_{suffix}");
            if taken.insert(numbered.clone()) {
                return numbered;
            }
        }
    })
}

fn column(name: String, expr: &Expr) -> Column {
    let kind = if expr.value_type() == Type::Single { Kind::F32 } else { expr.kind().unwrap_or(Kind::I64) };
    Column::new(name, kind).nullable()
}

/// Rewrites an expression on rows as one on groups. The error is a column that it reads outside of the keys;
/// none for an attachment.
fn over_groups<'s>(
    expr: &Expr,
    keys: &[Expr],
    scope: &Scope<'s>,
) -> std::result::Result<Expr, Option<&'s str>> {
    let mut node = expr.node().clone();
    let mut ungrouped = None;
    replace_keys(&mut node, keys);
    node.walk(&mut |node| match node {
        Node::Column(at) => ungrouped = Some(scope.schema.map(|schema| schema.columns()[*at].name.as_str())),
        Node::Key { .. } => ungrouped = Some(scope.key_name.or(Some("__key"))),
        Node::This => ungrouped = Some(Some("this")),
        Node::Attached(_) => ungrouped = Some(None),
        _ => {}
    });
    ungrouped.map_or_else(|| Ok(Expr::new(expr.text().into(), (node, expr.value_type()), None)), Err)
}

fn ungrouped(expr: &Expr, column: Option<&str>) -> Error {
    let text = shown_name(expr.text());
    let Some(column) = column else {
        return Error::invalid(format!("`{text}` is neither grouped nor aggregated"))
            .hint("`predict` and `__model` have a value for each row: add it to GROUP BY, or aggregate it");
    };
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
    /// The names of the map, which shadow aliases.
    map_names: &'a [&'a str],
    references: Cell<usize>,
}

impl<'a> Aliases<'a> {
    fn new(list: &'a [(&'a str, Term)], map_names: &'a [&'a str]) -> Self {
        Aliases { list, map_names, references: Cell::new(0) }
    }

    /// The term of the result's column with this name, if there is one.
    fn by_name(&self, wanted: &str) -> Option<Result<&'a Term>> {
        let mut terms = self.list.iter().filter(|(name, _)| *name == wanted).map(|(_, term)| term);
        let first = terms.next()?;
        Some(match terms.all(|other| other.text == first.text) {
            true => self.refer(first),
            false => Err(Error::invalid(format!("the result has two columns `{}`", shown_name(wanted)))
                .hint("rename one with AS")),
        })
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
                "write a position from 1 to {}, or a name without single quotes; a parameter is a value, not a name",
                self.list.len()
            ))),
        }
    }

    /// Resolves a term of `ORDER BY`, where a bare name is first of all a column of the result.
    fn sort_term(&self, term: &'a Term) -> Result<&'a Term> {
        let ast::Expr::Identifier(wanted) = unnested(&term.tree) else { return self.by_position(term) };
        self.by_name(&wanted.value).unwrap_or(Ok(term))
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
        if name.value == "__key" || aliases.map_names.contains(&name.value.as_str()) {
            return None;
        }
        let term = aliases.by_name(&name.value)?;
        self.aliases.set(None);
        let compiled = term.and_then(|term| self.expr(&term.tree, depth));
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
        self.term(term).and_then(|expr| check_key(&expr).map(|()| expr))
    }

    /// Compiles `WHERE`, before any other clause.
    fn filter(&self, term: &Term, state: &StatementState<'_>) -> Result<Predicate> {
        let condition = Predicate::new(self.term(term)?)?;
        if state.predictions() > 0 {
            return Err(Error::invalid(
                "WHERE cannot call predict on columns: it chooses the rows that are scored",
            )
            .hint(
                "keep the best rows with ORDER BY and LIMIT, or let a binding store the score in a column",
            ));
        }
        Ok(condition)
    }

    /// The value of `LIMIT` or `OFFSET`.
    fn row_count(&self, term: Option<&Term>, clause: &str) -> Result<Option<u64>> {
        let count = |term: &Term| match self.expr(&term.tree, 0)? {
            (Node::Constant(Value::Int(rows @ 0..)), Type::Int | Type::Whole) => Ok(rows.unsigned_abs()),
            _ => Err(Error::invalid(format!("{clause} takes a number of rows{}", at(&term.tree)))
                .hint("write an integer from 0, or a parameter that is one")),
        };
        term.map(count).transpose()
    }
}
