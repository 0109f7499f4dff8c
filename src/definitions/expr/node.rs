//! A type-checked expression.

use embergrid_types::KeyKind;

use super::{
    function::Function,
    value::{Type, Value},
};

/// One step of a type-checked expression; depth is bounded by the compiler.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Node {
    Constant(Value<'static>),
    Column(usize),
    Key {
        /// The key's type; `None` where the map takes any key.
        declared: Option<KeyKind>,
    },
    This,
    /// A value of a group: its keys come first, then its aggregates. Or a field of a record.
    Slot(usize),
    /// The value of an [`Attachment`](super::Attachment).
    Attached(usize),
    Not(Box<Node>),
    And(Vec<Node>),
    Or(Vec<Node>),
    IsNull {
        of: Box<Node>,
        negated: bool,
    },
    /// `MISSING(x)`: never null.
    IsMissing(Box<Node>),
    /// `TRY(x)`.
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
    In {
        of: Box<Node>,
        list: Vec<Comparand>,
        negated: bool,
    },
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
        /// The type that a float is rounded to.
        result: Type,
    },
    Concat {
        of: Vec<Node>,
        skips_nulls: bool,
    },
    /// Searched: `CASE WHEN condition THEN ..`.
    Case {
        branches: Vec<(Node, Node)>,
        otherwise: Box<Node>,
    },
    /// Simple: `CASE x WHEN value THEN ..`.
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
    Extreme {
        of: Vec<Node>,
        greatest: bool,
    },
    Call {
        function: Function,
        of: Vec<Node>,
        result: Type,
    },
}

/// One of several values that an operand is compared with. The operand is evaluated only once.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Comparand {
    pub(super) node: Node,
    /// The operand as it is compared here, if it is a literal that takes on the type of `node`.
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

/// One traversal for shared and for mutable references.
macro_rules! visit_operands {
    ($node:ident, $iter:ident, $visit:ident) => {
        match $node {
            Node::Constant(_) | Node::Column(_) | Node::Key { .. } | Node::This => {}
            Node::Slot(_) | Node::Attached(_) => {}
            Node::Not(of) | Node::IsMissing(of) | Node::Try(of) => $visit(of),
            Node::IsNull { of, .. } | Node::Is { of, .. } => $visit(of),
            Node::And(of) | Node::Or(of) | Node::Coalesce(of) => of.$iter().for_each($visit),
            Node::Extreme { of, .. } | Node::Call { of, .. } | Node::Concat { of, .. } => {
                of.$iter().for_each($visit)
            }
            Node::Compare { left, right, .. } | Node::Arithmetic { left, right, .. } => {
                $visit(left);
                $visit(right);
            }
            Node::NullIf { of, equals } => {
                $visit(of);
                equals.$iter().for_each(|Comparand { node, .. }| $visit(node));
            }
            Node::In { of, list, .. } => {
                $visit(of);
                list.$iter().for_each(|Comparand { node, .. }| $visit(node));
            }
            Node::Between { of, bounds, .. } => {
                $visit(of);
                bounds.$iter().for_each(|Comparand { node, .. }| $visit(node));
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

    /// Hands each operand to `visit`.
    pub(super) fn each_operand<'n>(&'n self, visit: &mut dyn FnMut(&'n Node)) {
        visit_operands!(self, iter, visit)
    }

    /// The same, to change them.
    pub(super) fn each_operand_mut(&mut self, visit: &mut dyn FnMut(&mut Node)) {
        visit_operands!(self, iter_mut, visit)
    }

    /// Whether it is an operation on constants alone.
    pub(super) fn is_foldable(&self) -> bool {
        let mut operands = 0;
        let mut constant = true;
        self.each_operand(&mut |operand| {
            operands += 1;
            constant &= matches!(operand, Node::Constant(_));
        });
        operands > 0 && constant
    }

    /// Whether it is a value of a row.
    pub(super) fn reads_row(&self) -> bool {
        matches!(self, Node::Column(_) | Node::Key { .. } | Node::This | Node::Attached(_))
    }

    /// Whether it, or anything below it, passes a test.
    pub(super) fn any(&self, test: impl Fn(&Node) -> bool) -> bool {
        let mut is_found = false;
        self.walk(&mut |node| is_found |= test(node));
        is_found
    }

    /// Hands itself and everything below it to `visit`.
    pub(super) fn walk<'n>(&'n self, visit: &mut dyn FnMut(&'n Node)) {
        visit(self);
        self.each_operand(&mut |operand| operand.walk(visit));
    }
}
