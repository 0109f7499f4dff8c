//! A parsed, type-checked expression.

use std::sync::Arc;

use embergrid_base::row::{Kind, Scalar};
use embergrid_types::{Result, SchemaId};

use super::{
    compile,
    eval::{Fault, eval},
    node::Node,
    parse,
    scope::{Scope, Source, Stored},
    value::{Type, Value},
};

/// The steps of one operation, beside those for the texts that it goes through.
const NODE_STEPS: usize = 10;

/// A parsed expression, type-checked against a scope.
#[derive(Clone, Debug)]
pub struct Expr {
    text: Arc<str>,
    node: Node,
    /// The steps of all its operations.
    pub(super) steps: usize,
    value_type: Type,
    /// The schema whose columns it names.
    schema: Option<SchemaId>,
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

    pub(super) fn compile(text: Arc<str>, tree: &sqlparser::ast::Expr, scope: &Scope<'_>) -> Result<Expr> {
        Ok(Expr::new(text, compile::compile(tree, scope)?, scope.schema.map(|schema| schema.id())))
    }

    /// `schema` is `None` for a plain map, and for a group.
    pub(super) fn new(text: Arc<str>, (node, value_type): (Node, Type), schema: Option<SchemaId>) -> Expr {
        let mut nodes = 0;
        let mut columns = Vec::new();
        node.walk(&mut |node| {
            nodes += 1;
            if let Node::Column(at) = node {
                columns.push(*at);
            }
        });
        columns.sort_unstable();
        columns.dedup();
        Expr { text, node, steps: nodes * NODE_STEPS, value_type, schema, columns: columns.into() }
    }

    /// The text it was parsed from.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The result type: integers are `I64`, floats `F64`; `None` if it is always null.
    pub fn kind(&self) -> Option<Kind> {
        self.value_type.kind()
    }

    /// The columns it reads, in order.
    pub fn columns(&self) -> impl Iterator<Item = usize> + '_ {
        self.columns.iter().copied()
    }

    /// The column, if it is nothing else.
    pub fn as_column(&self) -> Option<usize> {
        if let Node::Column(at) = self.node { Some(at) } else { None }
    }

    /// Its value. Integer overflow, integer division by zero and a failed cast are errors.
    pub fn eval<'v>(&'v self, source: &Source<'v>) -> Result<Value<'v>> {
        self.admit(source).and_then(|node| eval(node, source)).map_err(|fault| fault.explain(&self.text))
    }

    /// Its value as a rule computes it; none if it fails, or depends on a missing value.
    pub fn eval_known<'v>(&'v self, source: &Source<'v>) -> Option<Value<'v>> {
        self.admit(source).and_then(|node| eval(node, &source.strict())).ok()
    }

    /// Passes its value to `take`. A column or a constant skips the interpreter, whose results go through
    /// memory: for an aggregate, that takes longer than all else.
    #[inline(always)]
    pub fn with_scalar<T>(&self, source: &Source<'_>, take: impl FnOnce(Scalar<'_>) -> T) -> Result<T> {
        let evaluated;
        let value = match (self.admit(source).map_err(|fault| fault.explain(&self.text))?, &source.value) {
            (Node::Column(at), Stored::Row(row)) => match row.value(*at) {
                Scalar::I32(number) => Scalar::I64(number.into()),
                Scalar::F32(number) => Scalar::F64(number.into()),
                value => value,
            },
            (Node::Constant(value), _) => value.scalar(),
            (node, _) => {
                evaluated = eval(node, source).map_err(|fault| fault.explain(&self.text))?;
                evaluated.scalar()
            }
        };
        Ok(take(value))
    }

    /// Passes the value of [`eval_known`](Self::eval_known) to `take`, as [`with_scalar`](Self::with_scalar)
    /// does.
    #[inline(always)]
    pub(crate) fn with_known_scalar<T>(
        &self,
        source: &Source<'_>,
        take: impl FnOnce(Scalar<'_>) -> T,
    ) -> Option<T> {
        match (&self.node, source.value) {
            (Node::Column(at), Stored::Row(row)) if !row.is_missing(*at) => {
                self.with_scalar(source, take).ok()
            }
            _ => self.eval_known(source).map(|value| take(value.scalar())),
        }
    }

    pub(super) fn node(&self) -> &Node {
        &self.node
    }

    pub(super) fn value_type(&self) -> Type {
        self.value_type.base()
    }

    /// Checks the schema of a row, and spends the steps of one evaluation. Returns the tree to evaluate.
    #[inline]
    pub(super) fn admit(&self, source: &Source<'_>) -> std::result::Result<&Node, Fault> {
        let schema = match source.value {
            Stored::Row(row) => Some(row.schema().id()),
            Stored::Plain(_) | Stored::Group(_) | Stored::Record(_) => None,
        };
        if schema != self.schema {
            return Err(Fault::Schema);
        }
        source.spend(self.steps)?;
        Ok(&self.node)
    }
}
