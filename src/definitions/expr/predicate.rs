//! Conditions on rows.

use embergrid_types::{Error, Result, shown_name};

use super::{
    Expr, Periodicity, Scope, Source,
    eval::test,
    function::Function,
    missing,
    node::{Comparison, Node},
    value::{Type, Value},
};

/// An expression that is true or false, or unknown.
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

    /// The columns it reads, in order.
    pub fn columns(&self) -> impl Iterator<Item = usize> + '_ {
        self.0.columns()
    }

    /// Whether it is a periodic function of timestamps.
    pub fn is_periodic(&self, columns: &Periodicity) -> bool {
        columns.is_periodic(&self.0)
    }

    /// Its value in three-valued logic: none if it is null.
    ///
    /// # Errors
    /// Those of [`Expr::eval`].
    pub fn test(&self, source: &Source<'_>) -> Result<Option<bool>> {
        self.0.admit(source).and_then(|node| test(node, source)).map_err(|fault| fault.explain(self.text()))
    }

    /// Whether it is true, and neither false nor null.
    ///
    /// # Errors
    /// Those of [`Expr::eval`].
    #[inline]
    pub fn matches(&self, source: &Source<'_>) -> Result<bool> {
        self.0
            .admit(source)
            .and_then(|node| missing::is_true(node, source))
            .map_err(|fault| fault.explain(self.text()))
    }

    /// Whether it is true as a rule. None if it fails, or depends on a
    /// [missing](embergrid_base::row::RowRef::is_missing) value. This is the oracle for compiled rules.
    #[cfg(test)]
    pub(super) fn test_rule(&self, source: &Source<'_>) -> Option<bool> {
        self.0.admit(source).and_then(|node| missing::is_true(node, &source.strict())).ok()
    }

    /// Whether it calls `MISSING`.
    pub fn tests_missing(&self) -> bool {
        self.0.node().any(|node| matches!(node, Node::IsMissing(_)))
    }

    /// Constants of which the key equals one in every matching row. `None` if it finds none, or the key has
    /// no declared type.
    pub fn key_values(&self) -> Option<Vec<&Value<'static>>> {
        required_values(self.0.node(), &|node| matches!(node, Node::Key { declared: Some(_) }))
    }

    /// The same for a column.
    pub fn column_values(&self, column: usize) -> Option<Vec<&Value<'static>>> {
        required_values(self.0.node(), &|node| *node == Node::Column(column))
    }
}

/// Constants of which the subject equals one wherever `condition` is true.
fn required_values<'n>(
    condition: &'n Node,
    is_subject: &dyn Fn(&Node) -> bool,
) -> Option<Vec<&'n Value<'static>>> {
    let constant = |node: &'n Node| if let Node::Constant(value) = node { Some(value) } else { None };
    let required = |term| required_values(term, is_subject);
    let values = match condition {
        Node::Constant(Value::Null | Value::Bool(false)) => Some(Vec::new()),
        Node::Call { function: Function::In { set, negated: false }, of, .. } if is_subject(&of[0]) => {
            Some(set.values().iter().collect())
        }
        Node::Compare { op: Comparison::Equal, left, right } if is_subject(left) => {
            Some(vec![constant(right)?])
        }
        Node::Compare { op: Comparison::Equal, left, right } if is_subject(right) => {
            Some(vec![constant(left)?])
        }
        Node::In { of, list, negated: false } if is_subject(of) => {
            list.iter().map(|comparand| constant(&comparand.node)).collect()
        }
        Node::And(terms) => terms.iter().filter_map(required).min_by_key(Vec::len),
        Node::Or(terms) => Some(terms.iter().map(required).collect::<Option<Vec<_>>>()?.concat()),
        _ => None,
    };
    values.map(|values| values.into_iter().filter(|value| **value != Value::Null).collect())
}
