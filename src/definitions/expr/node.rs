//! The tree of a type-checked expression, and its traversal.
//!
//! The compiler builds it from the syntax tree of the SQL parser, with all names resolved to indices and
//! implicit casts made explicit. The interpreter, the generator of register code and the static analyses all
//! work on this tree.

use embergrid_types::KeyKind;

use super::{
    function::Function,
    value::{Type, Value},
};

/// One operation of a type-checked expression. The field `of` holds its operand or operands.
///
/// The compiler bounds the depth of a tree, so code may recurse over it.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Node {
    Constant(Value<'static>),
    /// The column with this index in the schema.
    Column(usize),
    /// `__key`, the key of the row.
    Key {
        /// The key's type; `None` where the map takes any key.
        declared: Option<KeyKind>,
    },
    /// `this`, the bytes of a value in a plain map, which has no columns.
    This,
    /// An input that is not a row: a value of a query's group, whose keys come first and then its aggregates,
    /// or a field of a connector's record.
    Slot(usize),
    /// The value of the [`Attachment`](super::Attachment) with this index, such as a call of `predict`.
    Attached(usize),
    Not(Box<Node>),
    And(Vec<Node>),
    Or(Vec<Node>),
    /// `IS [NOT] NULL`.
    IsNull {
        of: Box<Node>,
        negated: bool,
    },
    /// `MISSING(x)`: whether `x` should have a value that could not be had, such as a late score. It is never
    /// null.
    IsMissing(Box<Node>),
    /// `TRY(x)`: null if `x` fails on the values of the row.
    Try(Box<Node>),
    /// `IS [NOT] TRUE` and `IS [NOT] FALSE`: never null.
    Is {
        of: Box<Node>,
        value: bool,
        negated: bool,
    },
    Compare {
        op: Comparison,
        left: Box<Node>,
        right: Box<Node>,
    },
    /// `[NOT] IN (list)`.
    In {
        of: Box<Node>,
        list: Vec<Comparand>,
        negated: bool,
    },
    /// `[NOT] BETWEEN`.
    Between {
        of: Box<Node>,
        /// The lower bound and the upper one.
        bounds: Box<[Comparand; 2]>,
        negated: bool,
    },
    Arithmetic {
        op: Operator,
        left: Box<Node>,
        right: Box<Node>,
        /// The type of the result. An `f32` or a decimal is computed as an `f64`, and then rounded to it.
        result: Type,
    },
    /// `CONCAT`, which skips nulls, or `||`, which does not.
    Concat {
        of: Vec<Node>,
        skips_nulls: bool,
    },
    /// `CASE WHEN condition THEN result .. ELSE otherwise END`.
    Case {
        branches: Vec<(Node, Node)>,
        otherwise: Box<Node>,
    },
    /// `CASE x WHEN value THEN result .. ELSE otherwise END`.
    SimpleCase {
        of: Box<Node>,
        branches: Vec<(Comparand, Node)>,
        otherwise: Box<Node>,
    },
    Coalesce(Vec<Node>),
    NullIf {
        of: Box<Node>,
        equals: Box<[Comparand; 1]>,
    },
    /// `GREATEST` or `LEAST`.
    Extreme {
        of: Vec<Node>,
        greatest: bool,
    },
    /// A function or operator that evaluates all its arguments.
    Call {
        function: Function,
        of: Vec<Node>,
        result: Type,
    },
}

/// One of the values that an operand is compared with, such as `a` in `x IN (a, b)`. The operand is evaluated
/// only once for all of them.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Comparand {
    pub(super) node: Node,
    /// Replaces the operand in this comparison, if the operand is a literal that takes on the type of `node`.
    /// In `0.1 IN (a, b)`, for example, the 0.1 is rounded to `f32` only for a column of that type.
    pub(super) literal: Option<Box<Value<'static>>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Comparison {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operator {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
}

/// `AND` or `OR`, for code that handles both.
#[derive(Clone, Copy)]
pub(super) enum Junction {
    And,
    Or,
}

impl Junction {
    /// The truth value with which a single operand decides the result: false for `AND`, true for `OR`.
    pub(super) fn decisive(self) -> bool {
        matches!(self, Junction::Or)
    }
}

/// Calls `$visit` for each operand of `$node`, from left to right. It is a macro so that one list of operands
/// serves both shared and mutable references: `$iter` is `iter` or `iter_mut`.
macro_rules! visit_operands {
    ($node:ident, $iter:ident, $visit:ident) => {
        match $node {
            Node::Constant(_) | Node::Column(_) | Node::Key { .. } | Node::This => {}
            Node::Slot(_) | Node::Attached(_) => {}
            Node::Not(of) | Node::IsMissing(of) | Node::Try(of) => $visit(of),
            Node::IsNull { of, .. } | Node::Is { of, .. } => $visit(of),
            Node::And(operands)
            | Node::Or(operands)
            | Node::Coalesce(operands)
            | Node::Extreme { of: operands, .. }
            | Node::Call { of: operands, .. }
            | Node::Concat { of: operands, .. } => {
                for operand in operands {
                    $visit(operand);
                }
            }
            Node::Compare { left, right, .. } | Node::Arithmetic { left, right, .. } => {
                $visit(left);
                $visit(right);
            }
            Node::NullIf { of, equals } => {
                $visit(of);
                for Comparand { node, .. } in equals.$iter() {
                    $visit(node);
                }
            }
            Node::In { of, list, .. } => {
                $visit(of);
                for Comparand { node, .. } in list {
                    $visit(node);
                }
            }
            Node::Between { of, bounds, .. } => {
                $visit(of);
                for Comparand { node, .. } in bounds.$iter() {
                    $visit(node);
                }
            }
            Node::Case { branches, otherwise } => {
                for (condition, result) in branches {
                    $visit(condition);
                    $visit(result);
                }
                $visit(otherwise);
            }
            Node::SimpleCase { of, branches, otherwise } => {
                $visit(of);
                for (Comparand { node, .. }, result) in branches {
                    $visit(node);
                    $visit(result);
                }
                $visit(otherwise);
            }
        }
    };
}

impl Node {
    pub(super) fn boxed(self) -> Box<Node> {
        Box::new(self)
    }

    /// Calls `visit` for each direct operand.
    pub(super) fn each_operand<'n>(&'n self, visit: &mut dyn FnMut(&'n Node)) {
        visit_operands!(self, iter, visit)
    }

    /// Like [`each_operand`](Self::each_operand), but `visit` may change the operands.
    pub(super) fn each_operand_mut(&mut self, visit: &mut dyn FnMut(&mut Node)) {
        visit_operands!(self, iter_mut, visit)
    }

    /// Whether it is an operation on constants alone, which the compiler can evaluate (constant folding).
    pub(super) fn is_foldable(&self) -> bool {
        let mut has_operands = false;
        let mut all_are_constant = true;
        self.each_operand(&mut |operand| {
            has_operands = true;
            all_are_constant &= matches!(operand, Node::Constant(_));
        });
        has_operands && all_are_constant
    }

    /// Whether this node itself reads a value of a row. Its operands are not examined.
    pub(super) fn reads_row(&self) -> bool {
        matches!(self, Node::Column(_) | Node::Key { .. } | Node::This | Node::Attached(_))
    }

    /// Whether this node, or any node below it, passes a test.
    pub(super) fn any(&self, test: impl Fn(&Node) -> bool) -> bool {
        let mut is_found = false;
        self.walk(&mut |node| is_found |= test(node));
        is_found
    }

    /// Calls `visit` for this node and all nodes below it, each before its operands.
    pub(super) fn walk<'n>(&'n self, visit: &mut dyn FnMut(&'n Node)) {
        visit(self);
        self.each_operand(&mut |operand| operand.walk(visit));
    }
}
