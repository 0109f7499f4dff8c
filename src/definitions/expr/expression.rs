//! [`Expr`]: a parsed, type-checked SQL expression, and the ways to evaluate it on a row.
//!
//! An expression names columns by their index in one schema, so each evaluation first checks that the row is
//! read with that schema. It also pays the fixed cost of all its operations at once from the *step budget*,
//! which bounds the work for a row. A step is about a nanosecond.

use std::sync::Arc;

use embergrid_base::row::{Kind, Scalar};
use embergrid_types::{Result, SchemaId};

use super::{
    compile,
    eval::{Fault, eval},
    node::Node,
    parse,
    scope::{RowInput, Scope, Stored},
    value::{Type, Value},
};

/// The fixed cost of one operation, in steps. Operations on texts spend more, according to their length.
const NODE_STEPS: usize = 10;

/// A parsed expression, type-checked against a scope.
#[derive(Clone, Debug)]
pub struct Expr {
    text: Arc<str>,
    node: Node,
    /// The fixed cost of all its operations, in steps.
    pub(super) steps: usize,
    value_type: Type,
    /// The schema whose columns it names; `None` if it is not evaluated on a row with columns.
    schema: Option<SchemaId>,
    /// The distinct columns that it reads, ascending.
    columns: Box<[usize]>,
}

impl Expr {
    /// Parses and type-checks `text`. Errors give the position in the text and the nearest column name.
    pub fn parse(text: &str, scope: &Scope<'_>) -> Result<Expr> {
        Expr::compile(text.into(), &parse::expression(text)?, scope)
    }

    /// The column that `scope` lacks, if that is why [`Expr::parse`] fails.
    pub(crate) fn unknown_column(text: &str, scope: &Scope<'_>) -> Option<String> {
        compile::unknown_column(&parse::expression(text).ok()?, scope)
    }

    /// Type-checks the syntax tree that was parsed from `text`.
    pub(super) fn compile(text: Arc<str>, tree: &sqlparser::ast::Expr, scope: &Scope<'_>) -> Result<Expr> {
        let typed = compile::compile(tree, scope)?;
        Ok(Expr::new(text, typed, scope.schema.map(|schema| schema.id())))
    }

    /// Wraps a type-checked tree. `schema` is `None` if the input is not a row with columns: the bytes in a
    /// plain map, a group of a query, or a record of a connector.
    pub(super) fn new(text: Arc<str>, (node, value_type): (Node, Type), schema: Option<SchemaId>) -> Expr {
        let mut node_count = 0;
        let mut columns = Vec::new();
        node.walk(&mut |node| {
            node_count += 1;
            if let Node::Column(column) = node {
                columns.push(*column);
            }
        });
        columns.sort_unstable();
        columns.dedup();

        Expr { text, node, steps: node_count * NODE_STEPS, value_type, schema, columns: columns.into() }
    }

    /// The text it was parsed from.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The result type: integers are `I64`, floats `F64`; `None` if it is always null.
    pub fn kind(&self) -> Option<Kind> {
        self.value_type.kind()
    }

    /// The distinct columns that it reads, ascending.
    pub fn columns(&self) -> impl Iterator<Item = usize> + '_ {
        self.columns.iter().copied()
    }

    /// The index of the column, if the expression is nothing but a column.
    pub fn as_column(&self) -> Option<usize> {
        if let Node::Column(column) = self.node { Some(column) } else { None }
    }

    /// The value, if the expression is a constant.
    pub fn as_constant(&self) -> Option<Scalar<'_>> {
        if let Node::Constant(value) = &self.node { Some(value.scalar()) } else { None }
    }

    /// Evaluates the expression. Integer overflow, integer division by zero and a failed cast are errors.
    pub fn eval<'v>(&'v self, row_input: &RowInput<'v>) -> Result<Value<'v>> {
        self.admit(row_input)
            .and_then(|node| eval(node, row_input))
            .map_err(|fault| fault.explain(&self.text))
    }

    /// Evaluates the expression strictly, as a rule does. `None` if it fails, or depends on a missing value:
    /// one that should be there but could not be had, such as a late score.
    pub fn eval_known<'v>(&'v self, row_input: &RowInput<'v>) -> Option<Value<'v>> {
        let node = self.admit(row_input).ok()?;
        eval(node, &row_input.strict()).ok()
    }

    /// Passes the value of [`eval`](Self::eval) to `take`.
    ///
    /// A bare column or constant skips the interpreter, which returns its results through memory. For an
    /// aggregate such as `sum(amount)`, that would take longer than all the other work for the row.
    #[inline(always)]
    pub fn with_scalar<T>(&self, row_input: &RowInput<'_>, take: impl FnOnce(Scalar<'_>) -> T) -> Result<T> {
        let node = self.admit(row_input).map_err(|fault| fault.explain(&self.text))?;

        let evaluated;
        let value = match (node, &row_input.value) {
            // Numbers are widened to 64 bits, as the interpreter does.
            (Node::Column(column), Stored::Row(row)) => match row.value(*column) {
                Scalar::I32(number) => Scalar::I64(number.into()),
                Scalar::F32(number) => Scalar::F64(number.into()),
                value => value,
            },
            (Node::Constant(value), _) => value.scalar(),
            _ => {
                evaluated = eval(node, row_input).map_err(|fault| fault.explain(&self.text))?;
                evaluated.scalar()
            }
        };
        Ok(take(value))
    }

    /// Passes the value of [`eval_known`](Self::eval_known) to `take`. A bare column skips the interpreter,
    /// as in [`with_scalar`](Self::with_scalar).
    #[inline(always)]
    pub(crate) fn with_known_scalar<T>(
        &self,
        row_input: &RowInput<'_>,
        take: impl FnOnce(Scalar<'_>) -> T,
    ) -> Option<T> {
        match (&self.node, row_input.value) {
            (Node::Column(column), Stored::Row(row)) if !row.is_missing(*column) => {
                self.with_scalar(row_input, take).ok()
            }
            _ => self.eval_known(row_input).map(|value| take(value.scalar())),
        }
    }

    pub(super) fn node(&self) -> &Node {
        &self.node
    }

    pub(super) fn value_type(&self) -> Type {
        self.value_type.base()
    }

    /// Begins an evaluation: checks the schema of the row, and spends the fixed steps. Returns the tree to
    /// evaluate.
    #[inline]
    pub(super) fn admit(&self, row_input: &RowInput<'_>) -> std::result::Result<&Node, Fault> {
        let schema = match row_input.value {
            Stored::Row(row) => Some(row.schema().id()),
            Stored::Plain(_) | Stored::Group(_) | Stored::Record(_) => None,
        };
        if schema != self.schema {
            return Err(Fault::Schema);
        }

        row_input.spend(self.steps)?;
        Ok(&self.node)
    }
}
