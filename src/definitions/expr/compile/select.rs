//! Compiles the clauses of a `SELECT`, and resolves what they refer to: `*`, aliases, positions in the select
//! list, and group keys.
//!
//! Every clause is first compiled as an expression on rows. If the query has groups, the select list,
//! `HAVING` and `ORDER BY` are then rewritten as expressions on groups. These read *slots*: the values of a
//! group, which are its keys followed by its aggregates. A column that is left over after the rewrite is
//! neither grouped nor aggregated, which is an error.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use embergrid_base::row::{Column, Kind};
use embergrid_types::{Error, Result, SchemaId, shown_name};
use sqlparser::ast::{self, Ident, Value as Literal, ValueWithSpan};

use super::{
    Aggregates, Compiler, MAX_OPERATIONS, StatementState, Typed, at,
    subquery::{self, Filters, Subquery},
};
use crate::expr::{
    Direction, Expr, Grouping, JoinedFeature, ParsedSelect, Predicate, Prediction, Scope, Select,
    SelectContext, Staged,
    function::Function,
    node::Node,
    statement::{GroupBy, Item, OrderBy, Term},
    value::{Type, Value},
};

/// The most references to the select list, by alias or position. Each compiles its expression again.
const MAX_REFERENCES: usize = 64;

/// Compiles a statement, or stops at a call of `predict` whose constant value the caller has to compute
/// first.
pub(in crate::expr) fn select(
    parsed: &ParsedSelect,
    scope: &Scope<'_>,
    context: &SelectContext<'_>,
) -> Result<Staged<Select, Prediction>> {
    let qualifier = parsed.subquery.as_deref().unwrap_or(parsed).qualifier();
    let attachments = RefCell::default();
    let unattached = RefCell::default();
    let state = StatementState { context, qualifier, attachments, joined: RefCell::default(), unattached };
    let compiled = clauses(parsed, scope, &state);

    // Such a call has ended the compilation with an error that is not meant for the user.
    match state.unattached.take() {
        Some((site, prediction)) => Ok(Staged::Needs(site, prediction)),
        None => compiled.map(Staged::Ready),
    }
}

/// Compiles all clauses. Between them, it switches on and off the compiler's access to aggregates and
/// aliases.
fn clauses(parsed: &ParsedSelect, scope: &Scope<'_>, state: &StatementState<'_>) -> Result<Select> {
    // Only a statement with `FROM` has a qualifier, and names that `*` can stand for.
    let map_names =
        if state.qualifier.is_some() { map_names(scope, state.context.began_under) } else { Vec::new() };
    let subquery = Subquery::of(parsed, &map_names, state)?;
    let subquery_aliases = subquery.as_ref().map(Subquery::aliases);
    let names = match &subquery {
        Some(subquery) => subquery.names().collect(),
        None => map_names.clone(),
    };
    let features = Vec::from_iter(state.features(subquery.is_some()).map(|(_, feature)| feature));
    let list = select_list(&parsed.items, &names, parsed.qualifier(), &features)?;
    let names = Vec::from_iter(names.into_iter().chain(features.iter().map(|feature| feature.name)));
    let aliases = Aliases::new(&list, &names);

    // `WHERE` sees neither aggregates nor aliases.
    let new_compiler = || Compiler {
        statement: Some(state),
        subquery: Cell::new(subquery.as_ref()),
        ..Compiler::new(scope, MAX_OPERATIONS)
    };
    let compiler = new_compiler();
    let filters = match &subquery {
        Some(subquery) => compiler.subquery_filters(subquery, parsed.filter.as_ref(), state)?,
        None => {
            Filters { before_models: compiler.filter(parsed.filter.as_ref(), state)?, after_models: None }
        }
    };
    let filter_attachments = state.attachments.borrow().len();
    let filter_features = state.joined.borrow().len();

    // The select list may contain aggregates. Their slots follow those of the keys, so the keys are counted
    // first.
    let key_terms = key_terms(parsed, &aliases, &new_compiler())?;
    let aggregates = Aggregates { first_slot: key_terms.len(), ..Aggregates::default() };
    compiler.aggregates.set(Some(&aggregates));
    let outputs = each(&list, |(_, term)| compiler.term(term))?;

    // The select list of a subquery is only checked, so the first phase computes no prediction and no
    // feature that only the list reads.
    if parsed.is_subquery {
        state.attachments.borrow_mut().truncate(filter_attachments);
        state.joined.borrow_mut().truncate(filter_features);
    }

    // `HAVING` and `ORDER BY` may also use the aliases of the select list.
    compiler.aliases.set(Some(&aliases));
    let having = parsed.having.as_ref().map(|term| compiler.term(term)).transpose()?;
    let mut order = compiler.order(&parsed.order_by, &aliases)?;

    // `GROUP BY` may use aliases, but no aggregates.
    compiler.aggregates.set(None);
    let keys = each(&key_terms, |term| compiler.key(term))?;

    let aggregates = aggregates.found.take();
    let has_groups = !keys.is_empty() || !aggregates.is_empty() || having.is_some();
    let returns_rows = !has_groups && !parsed.is_distinct;
    if parsed.is_subquery && !returns_rows {
        return Err(subquery::grouped());
    }
    if parsed.is_distinct {
        check_distinct(&outputs, &order, scope)?;
    }

    // Rows keep the order of their subquery, as they do in DuckDB and PostgreSQL.
    if returns_rows
        && order.is_empty()
        && let (Some(subquery), Some(aliases)) = (&subquery, &subquery_aliases)
    {
        order = compiler.subquery_order(subquery, aliases)?;
    }

    let joined = state.joined.take();
    let (filter, joined_filter) = match filters.before_models {
        Some(filter) if !joined.is_empty() => compiler.split_at_join(&filter),
        filter => (filter, None),
    };

    let select = Select {
        has_distinct_groups: parsed.is_distinct && !keys.is_empty(),
        offset: compiler.row_count(parsed.offset.as_ref(), "OFFSET")?.unwrap_or(0),
        limit: compiler.row_count(parsed.limit.as_ref(), "LIMIT")?,
        attachments: state.attachments.take(),
        joined,
        parameter_bytes: compiler.parameter_bytes.get(),
        outputs: unique_names(&list).zip(outputs).map(|(name, expr)| (column(name, &expr), expr)).collect(),
        grouping: None,
        filter,
        joined_filter,
        scored_filter: filters.after_models,
        order,
    };
    if parsed.is_subquery {
        return subquery::first_phase(select, compiler.schema_id());
    }

    // `SELECT DISTINCT` without groups is the same as grouping by all outputs.
    let keys = match (has_groups, parsed.is_distinct) {
        (false, false) => return Ok(select),
        (false, true) => select.outputs.iter().map(|(_, expr)| expr.clone()).collect(),
        (true, _) => keys,
    };

    let regroup = |expr: &Expr| match over_groups(expr, &keys, scope) {
        Ok(expr) => Ok(expr),
        // The error names a column of the map, which a statement over a subquery may not be able to use.
        Err(_) if subquery.is_some() => Err(ungrouped(expr, None)),
        Err(column) => Err(ungrouped(expr, column)),
    };
    let having = having.map(|expr| Predicate::new(regroup(&expr)?)).transpose()?;
    Ok(Select {
        outputs: each(&select.outputs, |(column, expr)| Ok((column.clone(), regroup(expr)?)))?,
        order: each(&select.order, |(expr, direction)| Ok((regroup(expr)?, *direction)))?,
        grouping: Some(Grouping { keys, aggregates, having }),
        ..select
    })
}

/// The terms of `GROUP BY`, with positions resolved.
///
/// `GROUP BY ALL` takes the terms of the select list that read the row and contain no aggregate. To find
/// them, each term is compiled with `trial`, a separate compiler that rejects aggregates.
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

/// Checks that the rows of `SELECT DISTINCT` can be compared, and that the outputs determine the sort order.
/// In `SELECT DISTINCT a .. ORDER BY b`, equal rows could have different places.
fn check_distinct(outputs: &[Expr], order: &[(Expr, Direction)], scope: &Scope<'_>) -> Result<()> {
    for output in outputs {
        check_key(output)?;
    }

    for (expr, _) in order {
        if outputs.iter().any(|output| output.node() == expr.node()) {
            continue;
        }
        let has_aggregate = expr.node().any(|node| matches!(node, Node::Slot(_)));
        if has_aggregate || over_groups(expr, outputs, scope).is_err() {
            return Err(Error::invalid(format!(
                "SELECT DISTINCT cannot be sorted by `{}`",
                shown_name(expr.text())
            ))
            .hint("add it to the select list"));
        }
    }
    Ok(())
}

/// Checks that rows can be grouped or sorted by an expression.
fn check_key(expr: &Expr) -> Result<()> {
    match expr.value_type() {
        unordered @ (Type::Vector(_) | Type::List(_)) => Err(Error::invalid(format!(
            "rows cannot be grouped or sorted by the {unordered} `{}`",
            shown_name(expr.text())
        ))),
        _ => Ok(()),
    }
}

/// Converts each item, and stops at the first error.
fn each<'a, T, U>(items: &'a [T], convert: impl FnMut(&'a T) -> Result<U>) -> Result<Vec<U>> {
    items.iter().map(convert).collect()
}

/// The names that `*` stands for: the key, and the visible columns of the schema `began_under`. Columns that
/// the map has gained since the query began are left out, so that the query keeps its meaning.
fn map_names<'s>(scope: &Scope<'s>, began_under: Option<SchemaId>) -> Vec<&'s str> {
    let key = scope.key_name.unwrap_or("__key");
    let Some(schema) = scope.schema else { return vec![key, "this"] };
    let columns =
        schema.columns().iter().filter(|column| !column.is_internal() && Some(column.since()) <= began_under);
    [key].into_iter().chain(columns.map(|column| column.name.as_str())).collect()
}

/// The name and the term of each column of the result, with `*` expanded.
pub(super) fn select_list<'a>(
    items: &'a [Item],
    map_names: &[&'a str],
    qualifier: Option<&str>,
    joined: &[JoinedFeature<'a>],
) -> Result<Vec<(&'a str, Term)>> {
    // A name is qualified only if it would be ambiguous, so that its text equals what a user would write.
    let term_of = |source: &str, name: &str| {
        let features = joined.iter().filter(|feature| feature.name == name).count();
        if features > 1 || (features == 1 && map_names.contains(&name)) {
            let tree = ast::Expr::CompoundIdentifier(vec![Ident::new(source), Ident::new(name)]);
            return Term { tree: Arc::new(tree), text: format!("{source}.{name}").into() };
        }
        Term { tree: Arc::new(ast::Expr::Identifier(Ident::new(name))), text: name.into() }
    };

    let mut list = Vec::new();
    for item in items {
        match item {
            Item::Named(name, term) => list.push((name.as_str(), term.clone())),
            Item::Wildcard(wanted) => {
                let map = qualifier.ok_or_else(|| Error::invalid("`*` needs a FROM"))?;
                let columns = map_names.iter().map(|name| (map, *name));
                let features = joined.iter().map(|feature| (feature.qualifier, feature.name));

                let listed = list.len();
                for (source, name) in columns.chain(features) {
                    if wanted.as_deref().is_none_or(|wanted| wanted == source) {
                        list.push((name, term_of(source, name)));
                    }
                }
                if let Some(other) = wanted
                    && list.len() == listed
                {
                    return Err(
                        Error::invalid(format!("there is no `{}.*`", shown_name(other))).hint("write `*`")
                    );
                }
            }
        }
        if list.len() > MAX_OPERATIONS {
            return Err(Error::invalid(format!("the result has more than {MAX_OPERATIONS} columns")));
        }
    }
    Ok(list)
}

/// The names of the result's columns. Clients read them by name, so a repeated `x` becomes `x_1`, as in
/// DuckDB's frames.
pub(super) fn unique_names(list: &[(&str, Term)]) -> impl Iterator<Item = String> {
    let mut taken: BTreeSet<String> = list.iter().map(|(name, _)| (*name).to_owned()).collect();
    // The last suffix that was tried for each name so far.
    let mut suffixes = BTreeMap::<&str, usize>::new();
    list.iter().map(move |(name, _)| {
        let Some(suffix) = suffixes.get_mut(name) else {
            suffixes.insert(name, 0);
            return (*name).to_owned();
        };

        // Skip the names that are taken: the list may have an `x_1` of its own.
        loop {
            *suffix += 1;
            let numbered = format!("{name}_{suffix}");
            if taken.insert(numbered.clone()) {
                return numbered;
            }
        }
    })
}

/// The column of the result that holds the values of an expression.
fn column(name: String, expr: &Expr) -> Column {
    let kind = if expr.value_type() == Type::Single { Kind::F32 } else { expr.kind().unwrap_or(Kind::I64) };
    Column::new(name, kind).nullable()
}

/// Rewrites an expression on rows as one on groups, which reads the `keys` from their slots.
///
/// It fails if the expression reads the row outside of the keys. The error is the name of such a column, or
/// `None` for another value of the row, such as a prediction or a joined feature.
fn over_groups<'s>(
    expr: &Expr,
    keys: &[Expr],
    scope: &Scope<'s>,
) -> std::result::Result<Expr, Option<&'s str>> {
    let mut node = expr.node().clone();
    replace_keys(&mut node, keys);

    // `random()` reads the key of the row, but an error should not blame a column that the text does not
    // name.
    let is_random = |node: &Node| matches!(node, Node::Call { function: Function::Random { .. }, .. });
    if node.any(|node| is_random(node) && node.any(Node::reads_row)) {
        return Err(None);
    }

    let mut ungrouped = None;
    node.walk(&mut |node| match node {
        Node::Column(column) => {
            let column = scope.schema.and_then(|schema| schema.columns().get(*column));
            ungrouped = Some(column.map(|column| column.name.as_str()));
        }
        Node::Key { .. } => ungrouped = Some(scope.key_name.or(Some("__key"))),
        Node::This => ungrouped = Some(Some("this")),
        Node::Attached(_) => ungrouped = Some(None),
        _ => {}
    });
    match ungrouped {
        Some(column) => Err(column),
        None => Ok(Expr::new(expr.text().into(), (node, expr.value_type()), None)),
    }
}

/// Turns an error of [`over_groups`] into one for the user.
fn ungrouped(expr: &Expr, column: Option<&str>) -> Error {
    let text = shown_name(expr.text());
    let Some(column) = column else {
        return Error::invalid(format!("`{text}` is neither grouped nor aggregated")).hint(
            "it has a value for each row: aggregate it, or give it a name with AS and add that to GROUP BY",
        );
    };
    Error::invalid(format!("in `{text}` the column `{column}` is neither grouped nor aggregated"))
        .hint(format!("add it to GROUP BY, or write for example min({column})"))
}

/// Replaces each subtree that equals a group key by the key's slot.
fn replace_keys(node: &mut Node, keys: &[Expr]) {
    match keys.iter().position(|key| key.node() == node) {
        Some(slot) => *node = Node::Slot(slot),
        None => node.each_operand_mut(&mut |operand| replace_keys(operand, keys)),
    }
}

/// The select list, as `GROUP BY`, `HAVING` and `ORDER BY` refer to it.
pub(super) struct Aliases<'a> {
    list: &'a [(&'a str, Term)],
    /// The names of the map's key and columns, and of the joined features. They shadow aliases.
    map_names: &'a [&'a str],
    /// The number of references so far, which [`MAX_REFERENCES`] limits.
    references: Cell<usize>,
}

impl<'a> Aliases<'a> {
    pub(super) fn new(list: &'a [(&'a str, Term)], map_names: &'a [&'a str]) -> Self {
        Aliases { list, map_names, references: Cell::new(0) }
    }

    /// The term of the result's column with this name, if there is one.
    fn by_name(&self, wanted: &str) -> Option<Result<&'a Term>> {
        let mut terms = self.list.iter().filter(|(name, _)| *name == wanted).map(|(_, term)| term);
        let first = terms.next()?;
        if terms.any(|other| other.text != first.text) {
            let error = Error::invalid(format!("the result has two columns `{}`", shown_name(wanted)));
            return Some(Err(error.hint("rename one with AS")));
        }
        Some(self.refer(first))
    }

    /// Resolves a literal as a position in the list, counted from 1, as in `GROUP BY 2`. A literal that is no
    /// such position, such as `'name'` or `-1`, is an error. Any other term is returned as it is.
    fn by_position(&self, term: &'a Term) -> Result<&'a Term> {
        let position = match unnested(&term.tree) {
            ast::Expr::Value(ValueWithSpan { value: Literal::Number(digits, _), .. }) => {
                digits.parse::<usize>().ok()
            }
            ast::Expr::Value(_) => None,
            ast::Expr::UnaryOp { expr, .. } if matches!(unnested(expr), ast::Expr::Value(_)) => None,
            _ => return Ok(term),
        };
        if let Some(position) = position
            && let Some(index) = position.checked_sub(1)
            && let Some((_, listed)) = self.list.get(index)
        {
            return self.refer(listed);
        }

        let message = format!("{} is not a column of the result{}", shown_name(&term.text), at(&term.tree));
        Err(Error::invalid(message).hint(format!(
            "write a position from 1 to {}, or a name without single quotes; a parameter is a value, not a \
             name",
            self.list.len()
        )))
    }

    /// Resolves a term of `ORDER BY`, where a bare name means a column of the result rather than one of the
    /// map.
    fn sort_term(&self, term: &'a Term) -> Result<&'a Term> {
        let ast::Expr::Identifier(wanted) = unnested(&term.tree) else { return self.by_position(term) };
        self.by_name(&wanted.value).unwrap_or(Ok(term))
    }

    /// Counts a reference to a term of the list, and returns the term.
    fn refer(&self, term: &'a Term) -> Result<&'a Term> {
        self.references.update(|references| references + 1);
        if self.references.get() > MAX_REFERENCES {
            return Err(Error::invalid(format!(
                "the query refers to columns of its result more than {MAX_REFERENCES} times"
            )));
        }
        Ok(term)
    }
}

/// Strips the parentheses around a tree.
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

        // The select list cannot use aliases, so they are hidden while its term is compiled.
        self.aliases.set(None);
        let compiled = term.and_then(|term| self.expr(&term.tree, depth));
        self.aliases.set(Some(aliases));
        Some(compiled)
    }

    /// Compiles one term of a clause.
    pub(super) fn term(&self, term: &Term) -> Result<Expr> {
        if let Some(aggregates) = self.aggregates.get() {
            aggregates.text.replace(term.text.clone());
        }

        let typed = self.expr(&term.tree, 0)?;
        Ok(Expr::new(term.text.clone(), typed, self.schema_id()))
    }

    /// Compiles a term to group or sort by.
    fn key(&self, term: &Term) -> Result<Expr> {
        let expr = self.term(term)?;
        check_key(&expr)?;
        Ok(expr)
    }

    /// Compiles `ORDER BY`.
    pub(super) fn order(&self, order_by: &OrderBy, aliases: &Aliases<'_>) -> Result<Vec<(Expr, Direction)>> {
        match order_by {
            OrderBy::Terms(terms) => {
                each(terms, |(term, direction)| Ok((self.key(aliases.sort_term(term)?)?, *direction)))
            }
            OrderBy::All(direction) => each(aliases.list, |(_, term)| Ok((self.key(term)?, *direction))),
        }
    }

    /// Compiles `WHERE`. It must be the first clause to be compiled, so that any prediction found is its own.
    pub(super) fn filter(
        &self,
        term: Option<&Term>,
        state: &StatementState<'_>,
    ) -> Result<Option<Predicate>> {
        let Some(term) = term else { return Ok(None) };
        let condition = Predicate::new(self.term(term)?)?;
        if state.predictions() > 0 {
            return Err(Error::invalid(
                "WHERE cannot call predict on columns: it chooses the rows that are scored",
            )
            .hint(
                "choose the rows in a subquery with a LIMIT, or let a binding store the score in a column",
            ));
        }
        Ok(Some(condition))
    }

    /// Divides the terms of a condition that `AND` connects. Returns first those without a node that
    /// `is_late`, which can be tested before the values of such nodes are known, and then the others.
    pub(super) fn split_condition(
        &self,
        condition: &Predicate,
        is_late: impl Fn(&Node) -> bool,
    ) -> (Option<Predicate>, Option<Predicate>) {
        let mut early = Vec::new();
        let mut late = Vec::new();
        let mut unvisited = vec![condition.0.node()];
        while let Some(term) = unvisited.pop() {
            match term {
                Node::And(terms) => unvisited.extend(terms.iter().rev()),
                _ if term.any(&is_late) => late.push(term.clone()),
                _ => early.push(term.clone()),
            }
        }

        // Both parts keep the whole text, which their errors quote.
        let conjunction = |terms: Vec<Node>| {
            if terms.is_empty() {
                return None;
            }
            let typed = (Node::And(terms), Type::Bool);
            Some(Predicate(Expr::new(condition.text().into(), typed, self.schema_id())))
        };
        (conjunction(early), conjunction(late))
    }

    /// The value of `LIMIT` or `OFFSET`.
    fn row_count(&self, term: Option<&Term>, clause: &str) -> Result<Option<u64>> {
        let Some(term) = term else { return Ok(None) };
        match self.expr(&term.tree, 0)? {
            (Node::Constant(Value::Int(rows @ 0..)), Type::Int | Type::Whole) => {
                Ok(Some(rows.unsigned_abs()))
            }
            _ => Err(Error::invalid(format!("{clause} takes a number of rows{}", at(&term.tree)))
                .hint("write an integer from 0, or a parameter that is one")),
        }
    }
}
