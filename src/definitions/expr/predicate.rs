//! [`Predicate`]: an expression that is a condition on rows, such as a `WHERE` clause or a rule.
//!
//! Beside evaluating a condition, this file finds the constants that it requires of a key or a column. With
//! them, a query can read a few keys instead of scanning, and a write wakes only the subscriptions
//! (continuous queries) that it may concern.

use embergrid_types::{Error, Result, shown_name};

use super::{
    Expr, Periodicity, RowInput, Scope,
    eval::test,
    function::Function,
    missing,
    node::{Comparison, Node},
    value::{Type, Value},
};

/// An expression that is true, false or null.
#[derive(Clone, Debug)]
pub struct Predicate(pub(super) Expr);

impl Predicate {
    /// Parses and type-checks `text`, which must be a condition.
    pub fn parse(text: &str, scope: &Scope<'_>) -> Result<Predicate> {
        Predicate::new(Expr::parse(text, scope)?)
    }

    pub(super) fn new(expr: Expr) -> Result<Predicate> {
        match expr.value_type() {
            Type::Bool | Type::Null => Ok(Predicate(expr)),
            other => {
                Err(Error::invalid(format!("`{}` is {other}, not a condition", shown_name(expr.text())))
                    .hint("compare it with something, for example `score > 0.9`"))
            }
        }
    }

    /// The text it was parsed from.
    pub fn text(&self) -> &str {
        self.0.text()
    }

    /// The distinct columns that it reads, ascending.
    pub fn columns(&self) -> impl Iterator<Item = usize> + '_ {
        self.0.columns()
    }

    /// Whether it depends only on repeating parts of timestamps, such as the hour.
    pub fn is_periodic(&self, columns: &Periodicity) -> bool {
        columns.is_periodic(&self.0)
    }

    /// Evaluates the condition in three-valued logic: `None` is null.
    ///
    /// # Errors
    /// Those of [`Expr::eval`].
    pub fn test(&self, row_input: &RowInput<'_>) -> Result<Option<bool>> {
        self.0
            .admit(row_input)
            .and_then(|node| test(node, row_input))
            .map_err(|fault| fault.explain(self.text()))
    }

    /// Whether it is true, and neither false nor null.
    ///
    /// # Errors
    /// Those of [`Expr::eval`].
    #[inline]
    pub fn matches(&self, row_input: &RowInput<'_>) -> Result<bool> {
        self.0
            .admit(row_input)
            .and_then(|node| missing::is_true(node, row_input))
            .map_err(|fault| fault.explain(self.text()))
    }

    /// Whether it is true as a rule. `None` if it fails, or depends on a
    /// [missing](embergrid_base::row::RowRef::is_missing) value. Tests compare compiled rules with this.
    #[cfg(test)]
    pub(super) fn test_rule(&self, row_input: &RowInput<'_>) -> Option<bool> {
        self.0.admit(row_input).and_then(|node| missing::is_true(node, &row_input.strict())).ok()
    }

    /// Whether it calls `MISSING`, which asks for a value that should be there but could not be had.
    pub fn tests_missing(&self) -> bool {
        self.0.node().any(|node| matches!(node, Node::IsMissing(_)))
    }

    /// The values that the key can have in a matching row: 1 and 2 for `__key IN (1, 2) AND amount > 0`.
    /// `None` if the condition does not restrict the key to constants, or if the key has no declared type.
    pub fn key_values(&self) -> Option<Vec<&Value<'static>>> {
        required_values(self.0.node(), &|node| matches!(node, Node::Key { declared: Some(_) }))
    }

    /// Like [`key_values`](Self::key_values), for a column.
    pub fn column_values(&self, column: usize) -> Option<Vec<&Value<'static>>> {
        required_values(self.0.node(), &|node| *node == Node::Column(column))
    }
}

/// Finds constants such that the subject, a key or a column, equals one of them wherever `condition` is true.
/// An empty list means that the condition is never true, and `None` that no such list was found.
fn required_values<'n>(
    condition: &'n Node,
    is_subject: &dyn Fn(&Node) -> bool,
) -> Option<Vec<&'n Value<'static>>> {
    let mut values: Vec<&'n Value<'static>> = match condition {
        Node::Constant(Value::Null | Value::Bool(false)) => Vec::new(),
        Node::Compare { op: Comparison::Equal, left, right } if is_subject(left) => vec![as_constant(right)?],
        Node::Compare { op: Comparison::Equal, left, right } if is_subject(right) => vec![as_constant(left)?],
        Node::In { of: operand, list, negated: false } if is_subject(operand) => {
            list.iter().map(|comparand| as_constant(&comparand.node)).collect::<Option<Vec<_>>>()?
        }
        Node::Call { function: Function::In { set, negated: false }, of: arguments, .. }
            if is_subject(&arguments[0]) =>
        {
            set.values().iter().collect()
        }
        // All terms must be true, so the list of any one will do. The shortest is the most selective.
        Node::And(terms) => {
            terms.iter().filter_map(|term| required_values(term, is_subject)).min_by_key(Vec::len)?
        }
        // Any term may be the true one, so each needs a list.
        Node::Or(terms) => {
            let lists = terms.iter().map(|term| required_values(term, is_subject));
            lists.collect::<Option<Vec<_>>>()?.concat()
        }
        _ => return None,
    };

    // Nothing equals null.
    values.retain(|value| **value != Value::Null);
    Some(values)
}

fn as_constant(node: &Node) -> Option<&Value<'static>> {
    if let Node::Constant(value) = node { Some(value) } else { None }
}
