//! Static analysis of conditions: monotonicity in one column, and partial evaluation.

use super::{
    Expr, Predicate, Source, StepBudget, Value,
    cast::Target,
    eval::test,
    function::Function,
    math::Math,
    node::{Comparison, Node, Operator},
};

/// Monotonicity: how a value moves when one column rises. False is less than true.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trend {
    /// It does not depend on the column's magnitude.
    Flat,
    /// It never falls.
    Rising,
    /// It never rises.
    Falling,
    /// It moves both ways, or the analysis cannot tell.
    Unknown,
}

impl Trend {
    /// The opposite trend, if the condition holds.
    pub(crate) fn reversed_if(self, is_reversed: bool) -> Trend {
        match self {
            Trend::Rising if is_reversed => Trend::Falling,
            Trend::Falling if is_reversed => Trend::Rising,
            other => other,
        }
    }

    /// The trend of a value that the first true condition chooses, from the trend of each condition and its
    /// value. A monotonic condition takes rows from the branches after it; the others are ignored.
    pub fn of_branches<T: PartialOrd>(branches: &[(Trend, T)]) -> Trend {
        let mut trend = Trend::Flat;
        for (at, (condition, value)) in
            branches.iter().enumerate().filter(|(_, (condition, _))| *condition != Trend::Unknown)
        {
            for (_, later) in branches[at..].iter().filter(|(_, later)| later != value) {
                trend = trend.join(condition.reversed_if(value < later));
            }
        }
        trend
    }

    /// The trend of a value that rises with both.
    pub fn join(self, other: Trend) -> Trend {
        match (self, other) {
            (Trend::Flat, only) | (only, Trend::Flat) => only,
            _ if self == other => self,
            _ => Trend::Unknown,
        }
    }
}

impl Predicate {
    /// Its monotonicity in a numeric column, assuming that factors without a minus sign, such as amounts, are
    /// positive.
    pub fn trend(&self, column: usize) -> Trend {
        trend(self.0.node(), column)
    }

    /// Its value in every row that has these texts in these columns; none if it is null or depends on more.
    pub fn given(&self, texts: &[(usize, &str)], steps: &StepBudget) -> Option<bool> {
        given(self.0.node(), texts, &Source::group(&[], steps))
    }
}

impl Expr {
    /// Whether it has `IS NULL` or `IS NOT NULL` of this column.
    pub(crate) fn tests_for_null(&self, column: usize) -> bool {
        self.node().any(|node| matches!(node, Node::IsNull { of, .. } if **of == Node::Column(column)))
    }
}

fn trend(node: &Node, column: usize) -> Trend {
    let of = |operand: &Node| trend(operand, column);
    let difference = |left: &Node, right: &Node| of(left).join(of(right).reversed_if(true));
    let operands = || {
        let mut joined = Trend::Flat;
        node.each_operand(&mut |operand| joined = joined.join(of(operand)));
        joined
    };
    match node {
        Node::Column(at) if *at == column => Trend::Rising,
        Node::IsNull { of, .. } if matches!(**of, Node::Column(_)) => Trend::Flat,
        Node::IsMissing(_) => Trend::Flat,
        Node::And(_) | Node::Or(_) | Node::Coalesce(_) | Node::Try(_) | Node::Extreme { .. } => operands(),
        Node::Call {
            function:
                Function::Cast {
                    to: Target::Int { .. } | Target::Decimal { .. } | Target::Single | Target::Float,
                    ..
                },
            ..
        } => operands(),
        Node::Not(_) | Node::Call { function: Function::Negate, .. } => operands().reversed_if(true),
        Node::Is { value, negated, .. } => operands().reversed_if(value == negated),
        Node::Compare { op: Comparison::Greater | Comparison::GreaterOrEqual, left, right } => {
            difference(left, right)
        }
        Node::Compare { op: Comparison::Less | Comparison::LessOrEqual, left, right } => {
            difference(right, left)
        }
        Node::Arithmetic { op: Operator::Add, .. } => operands(),
        Node::Arithmetic { op: Operator::Subtract, left, right, .. } => difference(left, right),
        Node::Arithmetic { op: Operator::Multiply, left, right, .. } => {
            of(left).reversed_if(is_negative(right)).join(of(right).reversed_if(is_negative(left)))
        }
        Node::Arithmetic { op: Operator::Divide, left, right, .. } => {
            of(left).reversed_if(is_negative(right)).join(of(right).reversed_if(!is_negative(left)))
        }
        Node::Call { function: Function::Math(function, _), of: arguments, .. }
            if is_rising(*function, arguments) =>
        {
            operands()
        }
        Node::Case { branches, otherwise } => case_trend(branches, otherwise, column),
        _ if operands() == Trend::Flat => Trend::Flat,
        _ => Trend::Unknown,
    }
}

/// The trend of a `CASE` that has the column either in its conditions, with constant values, or in its values
/// alone.
fn case_trend(branches: &[(Node, Node)], otherwise: &Node, column: usize) -> Trend {
    let branches = branches.iter().map(|(condition, value)| (trend(condition, column), value));
    let branches = Vec::from_iter(branches.chain([(Trend::Flat, otherwise)]));
    if branches.iter().all(|(condition, _)| *condition == Trend::Flat) {
        return branches.iter().map(|(_, value)| trend(value, column)).fold(Trend::Flat, Trend::join);
    }
    let points = branches.iter().map(|(condition, value)| Some((*condition, constant(value)?)));
    points.collect::<Option<Vec<_>>>().map_or(Trend::Unknown, |points| Trend::of_branches(&points))
}

/// Whether a function never falls as its first argument rises.
fn is_rising(function: Math, arguments: &[Node]) -> bool {
    match function {
        Math::Ceil | Math::Floor | Math::Round | Math::Trunc | Math::Sign => true,
        Math::Exp | Math::Ln | Math::Log10 | Math::Log2 | Math::Sqrt | Math::Atan | Math::Tanh => true,
        Math::Power => arguments.last().and_then(constant).is_some_and(|exponent| exponent > 0.0),
        _ => false,
    }
}

/// Whether a factor has a minus sign.
fn is_negative(node: &Node) -> bool {
    match node {
        Node::Call { function: Function::Negate, of, .. } => !is_negative(&of[0]),
        Node::Call { function: Function::Cast { .. }, of, .. } => is_negative(&of[0]),
        Node::Arithmetic { op: Operator::Multiply | Operator::Divide, left, right, .. } => {
            is_negative(left) != is_negative(right)
        }
        _ => constant(node).is_some_and(|value| value < 0.0),
    }
}

fn constant(node: &Node) -> Option<f64> {
    match node {
        Node::Constant(Value::Bool(value)) => Some(f64::from(*value)),
        Node::Constant(value) => value.as_f64(),
        _ => None,
    }
}

/// Kleene logic, in which a term that reads other values is unknown. `no_row` only carries the step budget.
fn given(node: &Node, texts: &[(usize, &str)], no_row: &Source<'_>) -> Option<bool> {
    let junction = |terms: &[Node], decisive: bool| {
        let values = Vec::from_iter(terms.iter().map(|term| given(term, texts, no_row)));
        if values.contains(&Some(decisive)) {
            Some(decisive)
        } else {
            (!values.contains(&None)).then_some(!decisive)
        }
    };
    match node {
        Node::And(terms) => junction(terms, false),
        Node::Or(terms) => junction(terms, true),
        Node::Not(term) => given(term, texts, no_row).map(|value| !value),
        term => {
            let mut term = term.clone();
            if substitute(&mut term, texts) { test(&term, no_row).ok().flatten() } else { None }
        }
    }
}

/// Replaces columns with their texts. Returns whether the node then reads nothing of a row.
fn substitute(node: &mut Node, texts: &[(usize, &str)]) -> bool {
    if let Some((_, text)) = texts.iter().find(|(column, _)| *node == Node::Column(*column)) {
        *node = Node::Constant(Value::Str((*text).to_owned().into()));
    }
    let mut has_operands = false;
    let mut is_constant = true;
    node.each_operand_mut(&mut |operand| {
        has_operands = true;
        is_constant &= substitute(operand, texts);
    });
    is_constant && (has_operands || matches!(node, Node::Constant(_)))
}
