//! Compiles the calls of aggregate functions in a query, such as `sum(amount)`.
//!
//! A call is split in two. The aggregate itself, whose argument is evaluated on each row, is collected in
//! [`Aggregates`]. In the surrounding expression, which is evaluated once for each group, the call becomes a
//! *slot*: an index into the group's values, which are its keys followed by its aggregates.

use std::{cell::RefCell, sync::Arc};

use embergrid_types::{Error, Result};
use sqlparser::ast::{
    self, DuplicateTreatment, FunctionArg, FunctionArgExpr, FunctionArgumentClause, FunctionArgumentList,
    OrderByExpr, OrderBySort,
};

use super::{
    Compiler, Typed,
    arithmetic::operation,
    at,
    operand::argument,
    signature::{Call, Signature},
};
use crate::expr::{
    Aggregate, Direction, Expr,
    aggregate::{Entry, Form},
    function::Function,
    math::Math,
    node::{Node, Operator},
    value::{Type, Value},
};

/// The distinct aggregates of a query.
#[derive(Default)]
pub(super) struct Aggregates {
    /// The number of group keys, whose slots come first.
    pub(super) first_slot: usize,
    /// The text of the expression that is being compiled. Error messages of its aggregates quote it.
    pub(super) text: RefCell<Arc<str>>,
    /// The aggregates found so far, in the order of their slots.
    pub(super) found: RefCell<Vec<Aggregate>>,
}

impl Aggregates {
    /// Returns the slot of an aggregate, and adds it if it is new. Equal calls share a slot.
    fn slot_of(&self, new: Aggregate) -> usize {
        let mut found = self.found.borrow_mut();
        if let Some(index) = found.iter().position(|old| is_same(old, &new)) {
            return self.first_slot + index;
        }

        let index = found.len();
        found.push(new);
        self.first_slot + index
    }
}

/// Whether two aggregates compute the same value, however they are spelled.
fn is_same(a: &Aggregate, b: &Aggregate) -> bool {
    let [a_order, b_order] =
        [a, b].map(|aggregate| aggregate.order.iter().map(|(term, direction)| (term.node(), direction)));
    a.function == b.function
        && a.is_distinct == b.is_distinct
        && a.argument.node() == b.argument.node()
        && a_order.eq(b_order)
}

impl Compiler<'_> {
    /// Compiles a call of the aggregate function `name`. `position` is the suffix for error messages.
    pub(super) fn aggregate(
        &self,
        (name, entry): (&str, &Entry),
        tree: &ast::Function,
        list: &FunctionArgumentList,
        position: &str,
        depth: usize,
    ) -> Result<Typed> {
        // The collector is taken away while the arguments are compiled, so that a nested aggregate such as
        // `sum(count(x))` is rejected here.
        let Some(aggregates) = self.aggregates.take() else {
            return Err(Error::invalid(format!("aggregate functions are not supported{position}"))
                .hint("they belong in SELECT, HAVING or ORDER BY of a query, and not inside of each other"));
        };
        let wrong = |expected: &str| {
            Error::invalid(format!("{name} takes {expected}{position}"))
                .hint(format!("{} gives {}", entry.usage, entry.gives))
        };

        let order = match list.clauses.as_slice() {
            [] => &[][..],
            [FunctionArgumentClause::OrderBy(terms)] => terms,
            _ => return Err(wrong("no such clause after its arguments")),
        };
        let call = Call {
            arguments: self.aggregate_arguments(entry.form, list, depth)?,
            is_distinct: list.duplicate_treatment == Some(DuplicateTreatment::Distinct),
            order: self.sort_terms(order, depth)?,
            within_group: self.sort_terms(&tree.within_group, depth)?,
        };
        let filter = tree.filter.as_ref().map(|filter| self.condition(filter, depth)).transpose()?;
        self.aggregates.set(Some(aggregates));

        let Signature { function, argument, is_distinct, order, result } =
            call.check(entry.form, self.scope.schema).map_err(wrong)?;

        let schema = self.schema_id();
        let expr = |typed| Expr::new(aggregates.text.borrow().clone(), typed, schema);
        let order = order.into_iter().map(|(term, direction)| (expr(term), direction)).collect();
        let aggregate =
            Aggregate { function, argument: expr(filtered(argument, filter)), is_distinct, order };
        let slot = Node::Slot(aggregates.slot_of(aggregate));
        Ok(result_of(entry.form, slot, result))
    }

    /// Compiles the arguments of a call. `form` says which arguments and clauses its function takes.
    fn aggregate_arguments(
        &self,
        form: Form,
        list: &FunctionArgumentList,
        depth: usize,
    ) -> Result<Vec<Typed>> {
        match list.args.as_slice() {
            // `count(*)` counts a constant, which is never null.
            [FunctionArg::Unnamed(FunctionArgExpr::Wildcard)]
                if form == Form::Count && list.duplicate_treatment != Some(DuplicateTreatment::Distinct) =>
            {
                Ok(vec![(Node::Constant(Value::Bool(true)), Type::Bool)])
            }
            arguments => arguments.iter().map(|given| self.expr(argument(given)?, depth)).collect(),
        }
    }

    /// Compiles the `ORDER BY` inside a call, or that of its `WITHIN GROUP`.
    fn sort_terms(&self, terms: &[OrderByExpr], depth: usize) -> Result<Vec<(Typed, Direction)>> {
        let mut compiled = Vec::new();
        for OrderByExpr { expr, options, .. } in terms {
            let is_descending = match options.sort {
                None | Some(OrderBySort::Asc) => false,
                Some(OrderBySort::Desc) => true,
                Some(OrderBySort::Using(_)) => {
                    return Err(Error::invalid(format!("USING is not supported{}", at(expr)))
                        .hint("write ASC or DESC"));
                }
            };
            let direction = Direction { is_descending, nulls_first: options.nulls_first == Some(true) };
            compiled.push((self.expr(expr, depth)?, direction));
        }
        Ok(compiled)
    }
}

/// Applies `FILTER (WHERE ..)`: the argument becomes null for the other rows, and every aggregate skips
/// nulls.
fn filtered((argument, value_type): Typed, filter: Option<Node>) -> Typed {
    let Some(filter) = filter else { return (argument, value_type) };
    let otherwise = Node::Constant(Value::Null).boxed();
    (Node::Case { branches: vec![(filter, argument)], otherwise }, value_type)
}

/// The expression that computes the value of a call from its slot. A standard deviation, for example, is the
/// square root of the variance in the slot.
fn result_of(form: Form, slot: Node, result: Type) -> Typed {
    match (form, result) {
        (Form::Spread { is_root: true, .. }, _) => Function::Math(Math::Sqrt, Type::Float).of([slot], result),
        // Decimals are summed as floats. An addition rounds the sum to their scale.
        (Form::Sum, Type::Decimal(_)) => {
            operation(slot, Operator::Add, Node::Constant(Value::Int(0)), result)
        }
        _ => (slot, result),
    }
}
