//! Static analysis of periodicity: finds the expressions that follow the calendar, such as the hour or the
//! weekday.

use embergrid_base::row::{Column, Kind, Schema};

use super::{
    Expr,
    calendar::Field,
    function::Function,
    node::{Node, Operator},
};

/// How a value depends on time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Dependence {
    Constant,
    /// A function of the timestamp in this column that need not repeat, such as its year.
    Time(usize),
    Periodic,
    /// It reads other values, or relates two timestamps.
    Other,
}

/// Tells which columns and expressions of a schema are periodic functions of its written timestamps.
#[derive(Clone, Debug)]
pub struct Periodicity(Vec<Dependence>);

impl Periodicity {
    /// Analyses the columns of a schema. The computed ones come in the order of their evaluation.
    pub fn new<'a>(schema: &Schema, computed: impl IntoIterator<Item = (usize, &'a Expr)>) -> Self {
        let of_column = |(at, column): (usize, &Column)| match column.kind {
            Kind::Timestamp if !column.is_generated() => Dependence::Time(at),
            _ => Dependence::Other,
        };
        let mut columns = Periodicity(schema.columns().iter().enumerate().map(of_column).collect());
        for (at, expression) in computed {
            columns.0[at] = columns.dependence(expression.node());
        }
        columns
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
        let wraps_around = match node {
            Node::Column(at) => return self.0.get(*at).copied().unwrap_or(Dependence::Other),
            Node::Key { .. } | Node::This | Node::Slot(_) | Node::Attached(_) => return Dependence::Other,
            // A zone from another column only shifts the period.
            Node::Call {
                function: Function::AtTimeZone { .. } | Function::TruncateInZone { .. },
                of,
                ..
            } => return self.dependence(&of[0]),
            Node::Call { function: Function::Extract(field), .. } => {
                !matches!(field, Field::Year | Field::Epoch)
            }
            Node::Call { function: Function::Strftime(printer), .. } => !printer.has_year,
            Node::Arithmetic { op: Operator::Remainder, right, .. } => matches!(**right, Node::Constant(_)),
            _ => false,
        };
        let mut joined = Dependence::Constant;
        node.each_operand(&mut |operand| {
            joined = match (joined, self.dependence(operand)) {
                (Dependence::Constant, only) | (only, Dependence::Constant) => only,
                (first, second) if first == second => first,
                _ => Dependence::Other,
            };
        });
        if wraps_around && matches!(joined, Dependence::Time(_)) { Dependence::Periodic } else { joined }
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
