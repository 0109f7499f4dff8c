//! Static analysis of periodicity: finds the expressions that repeat with the calendar, such as the hour or
//! the weekday.
//!
//! Drift detection compares the distribution of a model's input in recent rows with a reference. An input
//! such as `extract(hour from paid)` would always seem to have drifted, because recent rows cover only a few
//! hours. So it leaves out the inputs, and the conditions of decision rules, that this file finds periodic.

use embergrid_base::row::{Column, Kind, Schema};

use super::{
    Expr,
    calendar::Field,
    function::Function,
    node::{Node, Operator},
};

/// The way in which a value depends on time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Dependence {
    Constant,
    /// A function of the timestamp in this column that need not repeat, such as its year.
    Time(usize),
    /// It reads only repeating parts of timestamps, such as the hour.
    Periodic,
    /// It reads other values, or relates two timestamps.
    Other,
}

impl Dependence {
    /// The dependence of a value that is computed from two others.
    fn join(self, other: Dependence) -> Dependence {
        match (self, other) {
            (Dependence::Constant, only) | (only, Dependence::Constant) => only,
            _ if self == other => self,
            _ => Dependence::Other,
        }
    }
}

/// Tells which columns and expressions of a schema are periodic functions of the timestamps that clients
/// write. It holds the dependence of each column.
#[derive(Clone, Debug)]
pub struct Periodicity(Vec<Dependence>);

impl Periodicity {
    /// Analyses the columns of a schema. `computed` has the index and the expression of each computed column,
    /// in the order of their evaluation, because one may read another.
    pub fn new<'a>(schema: &Schema, computed: impl IntoIterator<Item = (usize, &'a Expr)>) -> Self {
        let of_column = |(index, column): (usize, &Column)| match column.kind {
            Kind::Timestamp if !column.is_generated() => Dependence::Time(index),
            _ => Dependence::Other,
        };
        let mut periodicity = Periodicity(schema.columns().iter().enumerate().map(of_column).collect());

        for (index, expression) in computed {
            periodicity.0[index] = periodicity.dependence(expression.node());
        }
        periodicity
    }

    /// Whether a column is a periodic function of time.
    pub fn is_periodic_column(&self, column: usize) -> bool {
        self.0.get(column) == Some(&Dependence::Periodic)
    }

    /// Whether an expression is a periodic function of time.
    pub fn is_periodic(&self, expression: &Expr) -> bool {
        self.dependence(expression.node()) == Dependence::Periodic
    }

    fn dependence(&self, node: &Node) -> Dependence {
        match node {
            Node::Column(column) => self.0.get(*column).copied().unwrap_or(Dependence::Other),
            Node::Key { .. } | Node::This | Node::Slot(_) | Node::Attached(_) => Dependence::Other,
            // Only the time counts here. A zone, even one from another column, only shifts the period.
            Node::Call {
                function: Function::AtTimeZone { .. } | Function::TruncateInZone { .. },
                of: arguments,
                ..
            } => self.dependence(&arguments[0]),
            _ => {
                let mut joined = Dependence::Constant;
                node.each_operand(&mut |operand| joined = joined.join(self.dependence(operand)));
                match joined {
                    Dependence::Time(_) if wraps_around(node) => Dependence::Periodic,
                    _ => joined,
                }
            }
        }
    }
}

/// Whether an operation turns a growing operand into a repeating value, as `extract(hour from x)` and
/// `x % 86400` do.
fn wraps_around(node: &Node) -> bool {
    match node {
        Node::Call { function: Function::Extract(field), .. } => !matches!(field, Field::Year | Field::Epoch),
        Node::Call { function: Function::Strftime(printer), .. } => !printer.has_year,
        Node::Arithmetic { op: Operator::Remainder, right, .. } => matches!(**right, Node::Constant(_)),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use embergrid_types::SchemaId;

    use super::{super::Scope, *};

    #[test]
    fn only_what_repeats_with_the_calendar_is_periodic() {
        let columns = [("paid", Kind::Timestamp), ("opened", Kind::Timestamp), ("region", Kind::Str)];
        let schema =
            Schema::new(SchemaId(1), columns.map(|(name, kind)| Column::new(name, kind)).to_vec()).unwrap();
        for (text, expected) in [
            ("extract(isodow from paid) >= 6 or extract(hour from paid) < 6", true),
            ("extract(hour from paid at time zone region)", true),
            ("cast(extract(epoch from paid) as bigint) % 86400", true),
            ("paid < timestamp '2020-01-01 00:00:00'", false),
            ("extract(year from paid) < 2020", false),
            ("strftime(paid, '%a') = 'Sun' or date_part('hour', paid) < 6", true),
            ("day(date_trunc('week', paid - interval '1 month', region))", true),
            ("strftime(paid, '%Y-%m')", false),
            ("date_diff('day', opened, paid)", false),
            ("paid is null", false),
            ("paid - opened", false),
            ("extract(hour from paid) < 6 and region = 'UTC'", false),
            ("true", false),
        ] {
            let expression = Expr::parse(text, &Scope::feature(&schema, None)).unwrap();
            assert_eq!(Periodicity::new(&schema, []).is_periodic(&expression), expected, "{text}");
        }
    }
}
