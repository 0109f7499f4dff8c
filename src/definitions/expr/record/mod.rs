//! Expressions over the records of a source, whose fields have no declared types.
//!
//! A field takes the type that its context [demands](Demand), as an unknown literal does in PostgreSQL. So an
//! expression is type-checked once, and means the same for JSON's `100`, `100.0` and `"100"`, and for a cell
//! of CSV.

mod demand;
mod path;

use std::cell::Cell;

use embergrid_base::row::Scalar;
use embergrid_types::Result;

pub use self::path::{FieldPath, Part, Step};
pub(super) use self::{
    demand::{Demand, compare_fields, for_cast},
    path::Paths,
};
use super::{
    Expr, Predicate, Source, StepBudget, Value, compile,
    eval::{Fault, eval},
    function::Function,
    node::Node,
    parse,
};

/// A type-checked expression over a record. Two are equal if they differ only in spelling.
#[derive(Clone, Debug)]
pub struct RecordExpr {
    expr: Expr,
    /// The fields that it reads, by their slot.
    fields: Vec<FieldPath>,
}

/// The value of a field for one evaluation.
#[derive(Debug)]
pub struct Argument<'a> {
    value: Option<Scalar<'a>>,
    is_read: Cell<bool>,
}

impl<'a> Argument<'a> {
    /// `None` is a value that the record does not disclose.
    pub fn new(value: Option<Scalar<'a>>) -> Self {
        Argument { value, is_read: Cell::new(false) }
    }

    /// Whether the evaluation has reached the field.
    pub fn is_read(&self) -> bool {
        self.is_read.get()
    }

    pub(super) fn read(&self) -> std::result::Result<Value<'a>, Fault> {
        self.is_read.set(true);
        Ok(match self.value.ok_or(Fault::Missing)? {
            // The shortest decimal, as a text encoding has it: the `f32` 0.1 equals 0.1.
            Scalar::F32(number) => Value::Float(number.to_string().parse().unwrap_or(number.into())),
            value => value.into(),
        })
    }
}

impl RecordExpr {
    /// Parses and type-checks the expression of a column or a key.
    ///
    /// # Errors
    /// `invalid`, with the position in the text.
    pub fn parse(text: &str) -> Result<Self> {
        Self::compile(text, None)
    }

    /// Parses and type-checks a condition.
    ///
    /// # Errors
    /// Those of [`parse`](Self::parse), and `invalid` for a result of another type.
    pub fn parse_condition(text: &str) -> Result<Self> {
        let RecordExpr { expr, fields } = Self::compile(text, Some(Demand::Bool))?;
        Ok(RecordExpr { expr: Predicate::new(expr)?.0, fields })
    }

    fn compile(text: &str, demand: Option<Demand>) -> Result<Self> {
        let mut tokens = parse::tokens(text)?;
        let paths = Paths::extract(&mut tokens)?;
        let typed = compile::over_record(&parse::expression_of(tokens, text)?, &paths, demand)?;
        Ok(RecordExpr { expr: Expr::new(text.into(), typed, None), fields: paths.into_fields() })
    }

    /// The text it was parsed from.
    pub fn text(&self) -> &str {
        self.expr.text()
    }

    /// The distinct fields that it reads.
    pub fn fields(&self) -> &[FieldPath] {
        &self.fields
    }

    /// The field, if it is nothing else.
    pub fn as_field(&self) -> Option<&FieldPath> {
        self.fields.first().filter(|_| matches!(self.expr.node(), Node::Slot(_)))
    }

    /// For each field, whether the expression provides for its absence: by `COALESCE`, `IS NULL`, `IS TRUE`
    /// or the like.
    pub fn optional_fields(&self) -> Vec<bool> {
        let mut optional = vec![false; self.fields.len()];
        mark_optional(self.expr.node(), false, &mut optional);
        optional
    }

    /// A number for each field. The fields of one `COALESCE`, which stand in for each other, have the same.
    pub fn field_groups(&self) -> Vec<usize> {
        let mut groups = Vec::from_iter(0..self.fields.len());
        for coalesce in nodes(self.expr.node()).into_iter().filter(|node| matches!(node, Node::Coalesce(_))) {
            let mut group = None;
            for node in nodes(coalesce) {
                if let Node::Slot(slot) = *node {
                    groups[slot] = *group.get_or_insert(groups[slot]);
                }
            }
        }
        groups
    }

    /// The indices of the fields that become numbers without a cast.
    pub fn numeric_fields(&self) -> Vec<usize> {
        let numeric = |node: &Node| match node {
            Node::Call { function: Function::Convert(Demand::Number | Demand::Integer), of, .. }
                if let [Node::Slot(slot)] = &of[..] =>
            {
                Some(*slot)
            }
            _ => None,
        };
        nodes(self.expr.node()).into_iter().filter_map(numeric).collect()
    }

    /// Whether the expression ends by turning an instant into the local time of a zone other than UTC.
    pub fn gives_local_time(&self) -> bool {
        matches!(self.expr.node(), Node::Call { function: Function::AtTimeZone { is_local: false, .. }, of, .. }
            if !matches!(of.last(), Some(Node::Constant(Value::Str(zone))) if zone.eq_ignore_ascii_case("UTC")))
    }

    /// The expression's value, given an argument for each of its fields. `None` if it depends on one that is
    /// not disclosed.
    ///
    /// # Errors
    /// Those of [`Expr::eval`], and `invalid` for a field that does not convert to the type that is demanded.
    pub fn eval<'v>(
        &'v self,
        arguments: &'v [Argument<'v>],
        steps: &'v StepBudget,
    ) -> Result<Option<Value<'v>>> {
        let source = Source::record(arguments, steps);
        match self.expr.admit(&source).and_then(|node| eval(node, &source)) {
            Err(Fault::Missing) => Ok(None),
            result => result.map(Some).map_err(|fault| fault.explain(self.text())),
        }
    }
}

impl PartialEq for RecordExpr {
    fn eq(&self, other: &Self) -> bool {
        self.fields == other.fields && self.expr.node() == other.expr.node()
    }
}

fn mark_optional(node: &Node, is_guarded: bool, optional: &mut [bool]) {
    if let Node::Slot(slot) = node {
        optional[*slot] |= is_guarded;
    }
    let is_guarded = is_guarded || matches!(node, Node::Coalesce(_) | Node::IsNull { .. } | Node::Is { .. });
    node.each_operand(&mut |operand| mark_optional(operand, is_guarded, optional));
}

/// A node and all below it, each before its operands.
fn nodes(root: &Node) -> Vec<&Node> {
    let mut all = vec![root];
    root.each_operand(&mut |operand| all.extend(nodes(operand)));
    all
}
