//! Static analysis of conditions: monotonicity in one column, and partial evaluation.
//!
//! A *binding*, which scores a map's rows with a model, can also store the *reasons* for a score: the
//! features that have moved it most towards its adverse end, such as fraud. Unless the user says whether high
//! or low scores are adverse, that is inferred from the conditions that select rows: `score > 0.9` selects
//! high scores. [`Predicate::trend`] finds that direction, and [`Predicate::given`] tells whether a condition
//! such as `decision = 'decline'` selects the rows of one outcome.

use super::{
    Expr, Predicate, RowInput, StepBudget, Value,
    cast::Target,
    eval::test,
    function::Function,
    math::Math,
    node::{Comparison, Junction, Node, Operator},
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
    /// Swaps `Rising` and `Falling` if `is_reversed`.
    pub(crate) fn reversed_if(self, is_reversed: bool) -> Trend {
        match self {
            Trend::Rising if is_reversed => Trend::Falling,
            Trend::Falling if is_reversed => Trend::Rising,
            other => other,
        }
    }

    /// The trend of a value that is chosen by the first true condition, as in `CASE`. Each branch has the
    /// trend of its condition, and its value.
    ///
    /// As the column rises, a branch with a rising condition takes rows from the branches after it. That
    /// raises the result if its value is greater than theirs, and lowers it otherwise. Conditions with an
    /// unknown trend are ignored.
    pub fn of_branches<T: PartialOrd>(branches: &[(Trend, T)]) -> Trend {
        let mut trend = Trend::Flat;
        for (index, (condition, value)) in branches.iter().enumerate() {
            if *condition == Trend::Unknown {
                continue;
            }
            for (_, later_value) in &branches[index..] {
                if later_value != value {
                    trend = trend.join(condition.reversed_if(value < later_value));
                }
            }
        }
        trend
    }

    /// The trend of a value that rises with each of two operands, such as their sum.
    pub fn join(self, other: Trend) -> Trend {
        match (self, other) {
            (Trend::Flat, only) | (only, Trend::Flat) => only,
            _ if self == other => self,
            _ => Trend::Unknown,
        }
    }
}

impl Predicate {
    /// The monotonicity of the condition in a numeric column. Factors without a minus sign are assumed to be
    /// positive, so `score * amount > 100` rises with `score`.
    pub fn trend(&self, column: usize) -> Trend {
        trend(self.0.node(), column)
    }

    /// The value that the condition has in every row that has these texts in these columns. `None` if it is
    /// null, or depends on other values of the row.
    pub fn given(&self, texts: &[(usize, &str)], steps: &StepBudget) -> Option<bool> {
        let no_row = RowInput::group(&[], steps);
        given(self.0.node(), texts, &no_row)
    }
}

impl Expr {
    /// Whether the expression applies `IS NULL` or `IS NOT NULL` to this column.
    pub(crate) fn tests_for_null(&self, column: usize) -> bool {
        self.node().any(|node| matches!(node, Node::IsNull { of, .. } if **of == Node::Column(column)))
    }
}

/// The monotonicity of `node` in `column`.
fn trend(node: &Node, column: usize) -> Trend {
    match node {
        Node::Column(index) if *index == column => Trend::Rising,
        // These ask whether there is a value, and not how large it is.
        Node::IsNull { of, .. } if matches!(**of, Node::Column(_)) => Trend::Flat,
        Node::IsMissing(_) => Trend::Flat,

        // These rise with each of their operands.
        Node::And(_)
        | Node::Or(_)
        | Node::Coalesce(_)
        | Node::Try(_)
        | Node::Extreme { .. }
        | Node::Arithmetic { op: Operator::Add, .. } => operands_trend(node, column),
        Node::Call { function, of: arguments, .. } if is_rising(function, arguments) => {
            operands_trend(node, column)
        }

        Node::Not(_) | Node::Call { function: Function::Negate, .. } => {
            operands_trend(node, column).reversed_if(true)
        }
        // `IS FALSE` and `IS NOT TRUE` reverse the trend of their operand.
        Node::Is { value, negated, .. } => operands_trend(node, column).reversed_if(value == negated),

        // `a > b` moves as `a - b` does, and `a < b` as `b - a`.
        Node::Arithmetic { op: Operator::Subtract, left, right, .. }
        | Node::Compare { op: Comparison::Greater | Comparison::GreaterOrEqual, left, right } => {
            difference_trend(left, right, column)
        }
        Node::Compare { op: Comparison::Less | Comparison::LessOrEqual, left, right } => {
            difference_trend(right, left, column)
        }

        Node::Arithmetic { op: Operator::Multiply, left, right, .. } => {
            let through_left = trend(left, column).reversed_if(is_negative(right));
            let through_right = trend(right, column).reversed_if(is_negative(left));
            through_left.join(through_right)
        }
        Node::Arithmetic { op: Operator::Divide, left, right, .. } => {
            let through_dividend = trend(left, column).reversed_if(is_negative(right));
            let through_divisor = trend(right, column).reversed_if(!is_negative(left));
            through_dividend.join(through_divisor)
        }
        Node::Case { branches, otherwise } => case_trend(branches, otherwise, column),

        _ if operands_trend(node, column) == Trend::Flat => Trend::Flat,
        _ => Trend::Unknown,
    }
}

/// The joined trend of all operands of `node`.
fn operands_trend(node: &Node, column: usize) -> Trend {
    let mut joined = Trend::Flat;
    node.each_operand(&mut |operand| joined = joined.join(trend(operand, column)));
    joined
}

/// The trend of `left - right`.
fn difference_trend(left: &Node, right: &Node, column: usize) -> Trend {
    trend(left, column).join(trend(right, column).reversed_if(true))
}

/// The trend of a `CASE`. It is known only if no condition depends on the column, or if all results are
/// constants.
fn case_trend(branches: &[(Node, Node)], otherwise: &Node, column: usize) -> Trend {
    let branches: Vec<(Trend, &Node)> = branches
        .iter()
        .map(|(condition, result)| (trend(condition, column), result))
        .chain([(Trend::Flat, otherwise)])
        .collect();

    // The column does not choose the branch, as in `CASE WHEN is_new THEN 2 * score ELSE score END`.
    if branches.iter().all(|(condition, _)| *condition == Trend::Flat) {
        return branches.iter().map(|(_, result)| trend(result, column)).fold(Trend::Flat, Trend::join);
    }

    // The column chooses among constants, as in `CASE WHEN score > 0.9 THEN 2 ELSE 1 END`.
    let constant_branches: Option<Vec<(Trend, f64)>> =
        branches.iter().map(|(condition, result)| Some((*condition, constant(result)?))).collect();
    match constant_branches {
        Some(branches) => Trend::of_branches(&branches),
        None => Trend::Unknown,
    }
}

/// Whether a function never falls as its first argument rises.
fn is_rising(function: &Function, arguments: &[Node]) -> bool {
    match function {
        Function::Cast { to, .. } => {
            matches!(to, Target::Int { .. } | Target::Decimal { .. } | Target::Single | Target::Float)
        }
        Function::Math(math, _) => match math {
            Math::Ceil | Math::Floor | Math::Round | Math::Trunc | Math::Sign => true,
            Math::Exp | Math::Ln | Math::Log10 | Math::Log2 | Math::Sqrt | Math::Atan | Math::Tanh => true,
            Math::Power => arguments.last().and_then(constant).is_some_and(|exponent| exponent > 0.0),
            _ => false,
        },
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

/// The value of a constant number or bool.
fn constant(node: &Node) -> Option<f64> {
    match node {
        Node::Constant(Value::Bool(value)) => Some(f64::from(*value)),
        Node::Constant(value) => value.as_f64(),
        _ => None,
    }
}

/// Evaluates a condition of which only the columns in `texts` are known, in three-valued (Kleene) logic: a
/// term that reads other values is unknown. `no_row` has no data, and only carries the budget that bounds the
/// work of an evaluation.
fn given(node: &Node, texts: &[(usize, &str)], no_row: &RowInput<'_>) -> Option<bool> {
    match node {
        Node::And(terms) => junction_given(Junction::And, terms, texts, no_row),
        Node::Or(terms) => junction_given(Junction::Or, terms, texts, no_row),
        Node::Not(term) => given(term, texts, no_row).map(|truth| !truth),
        term => {
            let mut term = term.clone();
            let is_constant = substitute(&mut term, texts);
            if is_constant { test(&term, no_row).ok().flatten() } else { None }
        }
    }
}

/// Evaluates `AND` or `OR` as [`given`] does.
fn junction_given(
    junction: Junction,
    terms: &[Node],
    texts: &[(usize, &str)],
    no_row: &RowInput<'_>,
) -> Option<bool> {
    let decisive = junction.decisive();
    let truths: Vec<Option<bool>> = terms.iter().map(|term| given(term, texts, no_row)).collect();
    if truths.contains(&Some(decisive)) {
        Some(decisive)
    } else if truths.contains(&None) {
        None
    } else {
        Some(!decisive)
    }
}

/// Replaces the columns in `texts` with constants. Returns whether the node then reads nothing of a row.
fn substitute(node: &mut Node, texts: &[(usize, &str)]) -> bool {
    if let Some((_, text)) = texts.iter().find(|(column, _)| *node == Node::Column(*column)) {
        *node = Node::Constant(Value::Str((*text).to_owned().into()));
    }

    let mut has_operands = false;
    let mut operands_are_constant = true;
    node.each_operand_mut(&mut |operand| {
        has_operands = true;
        operands_are_constant &= substitute(operand, texts);
    });
    if has_operands { operands_are_constant } else { matches!(node, Node::Constant(_)) }
}
