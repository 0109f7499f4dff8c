//! Vectors: `[1, 2]`, `v[i]` and distances.

use embergrid_base::row::VectorRef;
use embergrid_types::{Error, Result};
use sqlparser::ast::{AccessExpr, Expr, Subscript};

use super::{Compiler, Typed, at, exactly, unsupported};
use crate::expr::{
    function::Function,
    node::Node,
    record::Demand,
    value::{Type, Value},
    vector::{self, Distance, VectorFunction},
};

impl Compiler<'_> {
    /// `[x, ..]`.
    pub(super) fn vector(&self, elements: &[Expr], depth: usize) -> Result<Typed> {
        if elements.is_empty() {
            return Err(Error::invalid("a vector has one element at least"));
        }
        let element = |tree| match self.operand(tree, Demand::Number, depth)? {
            (node, of) if of.is_numeric() || of == Type::Null => Ok(node),
            (_, other) => Err(Error::invalid(format!("a vector holds numbers, not {other}{}", at(tree)))
                .hint("to test for one of several values, write `x IN (a, b)`")),
        };
        let nodes = elements.iter().map(element).collect::<Result<Vec<_>>>()?;
        Ok(Function::Vector(VectorFunction::Build).of(nodes, Type::Vector(elements.len() as u32)))
    }

    /// `v[i]`, where `v` may be a qualified name.
    pub(super) fn subscript(&self, root: &Expr, chain: &[AccessExpr], depth: usize) -> Result<Typed> {
        let ((of, of_type), index) = match (root, chain) {
            (_, [AccessExpr::Subscript(Subscript::Index { index })]) => (self.expr(root, depth)?, index),
            (
                Expr::Identifier(map),
                [AccessExpr::Dot(Expr::Identifier(name)), AccessExpr::Subscript(Subscript::Index { index })],
            ) => (self.qualified(&[map.clone(), name.clone()])?, index),
            _ => return Err(unsupported(root)),
        };
        let (index, index_type) = self.operand(index, Demand::Integer, depth)?;
        match (of_type, &index) {
            (Type::Vector(len), Node::Constant(Value::Int(index))) if !(1..=len.into()).contains(index) => {
                Err(Error::invalid(format!("a vector of {len} has no element {index}{}", at(root)))
                    .hint("the first element is v[1]"))
            }
            (Type::Vector(_) | Type::Null, _) if index_type.fits(Type::Int) => {
                Ok(Function::Vector(VectorFunction::Element).of([of, index], Type::Single))
            }
            _ => Err(Error::invalid(format!(
                "`v[i]` takes a vector and an integer, not {of_type} and {index_type}{}",
                at(root)
            ))),
        }
    }
}

/// The error says what the arguments should be.
pub(super) fn distance(
    distance: Distance,
    arguments: Vec<(Typed, &Expr)>,
) -> std::result::Result<Typed, String> {
    let [(a, a_type), (b, b_type)] = exactly(arguments).ok_or("two vectors")?;
    let has_nan = |node: &Node| matches!(node, Node::Constant(Value::Vector(bytes)) if VectorRef::from_le_bytes(bytes).iter().any(f32::is_nan));
    match (a_type, b_type) {
        // Every distance would be null, and a search would return any rows.
        _ if has_nan(&a) || has_nan(&b) => Err("no constant vector with NaN".to_owned()),
        (Type::Vector(a), Type::Vector(b)) if a != b => {
            Err(format!("vectors of one length, not of {a} and {b}"))
        }
        (Type::Vector(_) | Type::Null, Type::Vector(_) | Type::Null) => {
            Ok(Function::Vector(VectorFunction::Distance(distance)).of([a, b], Type::Float))
        }
        _ => Err(format!("two vectors, not {a_type} and {b_type}")),
    }
}

/// `TO_VECTOR`; `None` unless the argument is a constant of whole elements.
pub(super) fn from_bytes(arguments: Vec<(Typed, &Expr)>) -> Option<Typed> {
    let [(Node::Constant(Value::Bytes(bytes)), _)] = exactly(arguments)? else {
        return None;
    };
    (!bytes.is_empty() && bytes.len().is_multiple_of(size_of::<f32>())).then(|| {
        let (value, value_type) = vector::constant(bytes.into_owned());
        (Node::Constant(value), value_type)
    })
}
