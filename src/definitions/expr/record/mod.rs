//! Expressions over the records of a source connector, such as the JSON messages of a Kafka topic. They
//! filter the records, and compute the columns and the key of a row from them.
//!
//! Unlike columns, the fields of a record have no declared types. A field takes the type that its context
//! [demands](Demand), as an unknown literal does in PostgreSQL: in `amount > 100` it is a number. So an
//! expression is type-checked once, and means the same for JSON's `100`, `100.0` and `"100"`, and for a cell
//! of CSV.
//!
//! The expression never sees the record itself. It lists the [fields](RecordExpr::fields) that it reads, and
//! the caller passes an [`Argument`] for each.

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
    Expr, Predicate, RowInput, StepBudget, Value, compile,
    eval::{Fault, eval},
    function::Function,
    node::Node,
    parse,
};

/// A type-checked expression over a record. Two are equal if they differ only in spelling.
#[derive(Clone, Debug)]
pub struct RecordExpr {
    expr: Expr,
    /// The fields that it reads. `Node::Slot` holds an index into this list.
    fields: Vec<FieldPath>,
}

/// The value of a field for one evaluation.
#[derive(Debug)]
pub struct Argument<'a> {
    value: Option<Scalar<'a>>,
    is_read: Cell<bool>,
}

impl<'a> Argument<'a> {
    /// `None` stands for a value that the record does not disclose, such as a column that a change from
    /// PostgreSQL leaves out. Unlike a null, it leaves the result of the expression unknown.
    pub fn new(value: Option<Scalar<'a>>) -> Self {
        Argument { value, is_read: Cell::new(false) }
    }

    /// Whether the evaluation has read the field. It may have been skipped, as by `COALESCE`.
    pub fn is_read(&self) -> bool {
        self.is_read.get()
    }

    /// Returns the value, and notes that it has been read.
    pub(super) fn read(&self) -> std::result::Result<Value<'a>, Fault> {
        self.is_read.set(true);
        Ok(match self.value.ok_or(Fault::Missing)? {
            // An `f32` is widened through its shortest decimal, which is what JSON or CSV would hold. So the
            // `f32` 0.1 equals 0.1, and not 0.10000000149.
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

    /// Parses and type-checks `text`. `demand` is the type of the result if the whole expression is a field.
    fn compile(text: &str, demand: Option<Demand>) -> Result<Self> {
        let mut tokens = parse::tokens(text)?;
        let paths = Paths::extract(&mut tokens)?;
        let tree = parse::expression_of(tokens, text)?;
        let typed = compile::over_record(&tree, &paths, demand)?;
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

    /// The field, if the expression is nothing but a field.
    pub fn as_field(&self) -> Option<&FieldPath> {
        match self.expr.node() {
            Node::Slot(_) => self.fields.first(),
            _ => None,
        }
    }

    /// For each field, whether the expression provides for its absence: by `COALESCE`, `IS NULL`, `IS TRUE`
    /// or the like.
    pub fn optional_fields(&self) -> Vec<bool> {
        let mut optional = vec![false; self.fields.len()];
        mark_optional(self.expr.node(), false, &mut optional);
        optional
    }

    /// For each field, the number of its group. The fields of one `COALESCE` stand in for each other, so they
    /// share a group. Every other field has its own.
    pub fn field_groups(&self) -> Vec<usize> {
        let mut groups: Vec<usize> = (0..self.fields.len()).collect();
        for node in nodes(self.expr.node()) {
            if !matches!(node, Node::Coalesce(_)) {
                continue;
            }

            // All fields within it join the group of the first.
            let mut first_group = None;
            for inner in nodes(node) {
                if let Node::Slot(slot) = *inner {
                    groups[slot] = *first_group.get_or_insert(groups[slot]);
                }
            }
        }
        groups
    }

    /// The indices of the fields that become numbers without a cast.
    pub fn numeric_fields(&self) -> Vec<usize> {
        let mut slots = Vec::new();
        for node in nodes(self.expr.node()) {
            if let Node::Call { function, of: arguments, .. } = node
                && matches!(function, Function::Convert(Demand::Number | Demand::Integer))
                && let [Node::Slot(slot)] = arguments.as_slice()
            {
                slots.push(*slot);
            }
        }
        slots
    }

    /// Whether the expression ends by turning an instant into the local time of a zone other than UTC. A
    /// timestamp column would store that time as if it were UTC, so the connector warns of it.
    pub fn gives_local_time(&self) -> bool {
        let Node::Call { function: Function::AtTimeZone { is_local: false, .. }, of: arguments, .. } =
            self.expr.node()
        else {
            return false;
        };
        match arguments.last() {
            Some(Node::Constant(Value::Str(zone))) => !zone.eq_ignore_ascii_case("UTC"),
            _ => true,
        }
    }

    /// Evaluates the expression, given an argument for each of its fields. `None` if the value depends on a
    /// field that the record does not disclose.
    ///
    /// # Errors
    /// Those of [`Expr::eval`], and `invalid` for a field that does not convert to the type that is demanded.
    pub fn eval<'v>(
        &'v self,
        arguments: &'v [Argument<'v>],
        steps: &'v StepBudget,
    ) -> Result<Option<Value<'v>>> {
        let row_input = RowInput::record(arguments, steps);
        match self.expr.admit(&row_input).and_then(|node| eval(node, &row_input)) {
            Ok(value) => Ok(Some(value)),
            Err(Fault::Missing) => Ok(None),
            Err(fault) => Err(fault.explain(self.text())),
        }
    }
}

impl PartialEq for RecordExpr {
    fn eq(&self, other: &Self) -> bool {
        self.fields == other.fields && self.expr.node() == other.expr.node()
    }
}

/// Sets `optional` for each field that is read below a node that handles null. `is_guarded` says whether
/// there is such a node above `node`.
fn mark_optional(node: &Node, is_guarded: bool, optional: &mut [bool]) {
    if let Node::Slot(slot) = node {
        optional[*slot] |= is_guarded;
    }
    let is_guarded = is_guarded || matches!(node, Node::Coalesce(_) | Node::IsNull { .. } | Node::Is { .. });
    node.each_operand(&mut |operand| mark_optional(operand, is_guarded, optional));
}

/// A node and all nodes below it, each before its operands.
fn nodes(root: &Node) -> Vec<&Node> {
    let mut all = vec![root];
    root.each_operand(&mut |operand| all.extend(nodes(operand)));
    all
}
