//! Compiles expressions on lists: constants such as `[1, 2]`, `x IN list` and the functions of lists.
//!
//! A constant that has only integers, or only texts, is a list, so that no id is ever rounded. It adapts to
//! its context as other literals do: `[1, 2]` becomes a vector beside a vector, and `[]` takes the type of
//! the list beside it.

use embergrid_base::row::{ListBuf, ListKind, ListRef};
use embergrid_types::{Error, Result};
use sqlparser::ast::Expr;

use super::{Compiler, Typed, at, exactly, fields::demanded};
use crate::expr::{
    function::Function,
    list::{self, ListFunction},
    node::{Comparand, Node},
    record::Demand,
    value::{Type, Value},
    vector,
};

impl Compiler<'_> {
    /// A constant for each element of a constant list.
    pub(super) fn elements(&self, list: ListRef<'_>) -> Result<Vec<Typed>> {
        self.charge(list.len() * size_of::<Comparand>() + list.as_bytes().len())?;

        let element_type = Type::of_column(list.kind().element());
        let constants = list.iter().map(|element| Node::Constant(Value::from(element).into_owned()));
        Ok(constants.map(|constant| (constant, element_type)).collect())
    }
}

/// The list that `[x, ..]` is, if its elements are all constant integers or all constant texts.
pub(super) fn literal(elements: &[Typed]) -> Result<Option<Typed>> {
    let kind = if matches!(elements.first(), Some((_, Type::Str))) { ListKind::Str } else { ListKind::I64 };

    let mut list = ListBuf::new(kind);
    for element in elements {
        match (kind, element) {
            (ListKind::I64, (Node::Constant(value @ Value::Int(_)), Type::Int | Type::Whole))
            | (ListKind::Str, (Node::Constant(value @ Value::Str(_)), _)) => list.push(value.scalar())?,
            _ => return Ok(None),
        }
    }

    let (value, value_type) = list::constant(list);
    Ok(Some((Node::Constant(value), value_type)))
}

/// Compiles `operand [NOT] IN list`, which searches a list of `kind` from its start.
pub(super) fn contains(
    (operand, tree): (Typed, &Expr),
    list: Node,
    kind: ListKind,
    negated: bool,
) -> Result<Typed> {
    let demand = match kind {
        ListKind::I64 => Demand::Integer,
        ListKind::Str => Demand::Text,
    };
    let (operand, operand_type) = demanded(operand, Some(demand));
    if !operand_type.fits(demand.value_type()) {
        let message = format!("a {} holds no {operand_type}{}", Type::List(kind), at(tree));
        return Err(Error::invalid(message).hint("convert the value with CAST"));
    }
    Ok(Function::List(ListFunction::Contains { negated }).of([operand, list], Type::Bool))
}

/// Compiles `list_contains(list, x)`. `wrong` makes the error from a description of the expected arguments.
pub(super) fn contains_call(arguments: Vec<(Typed, &Expr)>, wrong: impl Fn(&str) -> Error) -> Result<Typed> {
    let [(list, _), operand] = <[_; 2]>::try_from(arguments).map_err(|_| wrong("a list and a value"))?;
    let kind = if matches!(operand, ((_, Type::Str), _)) { ListKind::Str } else { ListKind::I64 };

    match adapted_list(list, Type::List(kind)) {
        (list, Type::List(kind)) => contains(operand, list, kind, false),
        (_, Type::Null) => Ok((Node::Constant(Value::Null), Type::Bool)),
        (_, other) => Err(wrong(&format!("a list, not {other}"))),
    }
}

/// Compiles a call of a function of two lists. `wrong` is as for [`contains_call`].
pub(super) fn pair_call(
    function: ListFunction,
    arguments: Vec<(Typed, &Expr)>,
    wrong: impl Fn(&str) -> Error,
) -> Result<Typed> {
    let common = among_results(&arguments).filter(|common| matches!(common, Type::List(_)));
    let lists: [Typed; 2] = exactly(arguments).ok_or_else(|| wrong("two lists"))?;
    let [(left, left_type), (right, right_type)] =
        lists.map(|list| adapted_list(list, common.unwrap_or(Type::Null)));

    let Some(list_type @ (Type::List(_) | Type::Null)) = left_type.join(right_type) else {
        return Err(wrong(&format!("two lists of one type, not {left_type} and {right_type}")));
    };
    let result = if function == ListFunction::HasAny { Type::Bool } else { list_type };
    Ok(Function::List(function).of([left, right], result))
}

/// The value that a constant list takes beside the type `other`; `None` if `node` stays as it is.
pub(super) fn literal_as(other: Type, node: &Node) -> Option<(Value<'static>, Type)> {
    let Node::Constant(Value::List(bytes)) = node else { return None };
    let list = ListRef::trusted(bytes);

    match other {
        Type::List(kind) if list.is_empty() => Some(list::constant(ListBuf::new(kind))),
        Type::Vector(_) if list.kind() == ListKind::I64 && !list.is_empty() => {
            let bytes = list.integers().flat_map(|integer| (integer as f32).to_le_bytes());
            Some(vector::constant(bytes.collect()))
        }
        _ => None,
    }
}

/// Adapts a constant list to the type `other`. Any other value is returned as it is.
pub(in crate::expr) fn adapted_list(value: Typed, other: Type) -> Typed {
    match literal_as(other, &value.0) {
        Some((literal, literal_type)) => (Node::Constant(literal), literal_type),
        None => value,
    }
}

/// The type that the constant lists among alternative results adapt to: that of the first vector, or of the
/// first list that is not `[]`.
pub(super) fn among_results(results: &[(Typed, &Expr)]) -> Option<Type> {
    let vector =
        results.iter().map(|((_, result), _)| *result).find(|result| matches!(result, Type::Vector(_)));

    vector.or_else(|| {
        results.iter().find_map(|(result, _)| match result {
            (Node::Constant(Value::List(bytes)), _) if ListRef::trusted(bytes).is_empty() => None,
            (_, list @ Type::List(_)) => Some(*list),
            _ => None,
        })
    })
}
