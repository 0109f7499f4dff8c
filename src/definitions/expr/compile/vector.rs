//! Compiles expressions on vectors of `f32`: literals such as `[1, 2]`, subscripts and distances. The length
//! of a vector is part of its type, so mismatched lengths are found at compile time.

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
    /// Compiles a vector that is built from its elements: `[x, ..]`.
    pub(super) fn vector(&self, elements: &[Expr], depth: usize) -> Result<Typed> {
        if elements.is_empty() {
            return Err(Error::invalid("a vector needs at least one element"));
        }

        let mut nodes = Vec::with_capacity(elements.len());
        for tree in elements {
            let (node, other) = self.operand(tree, Demand::Number, depth)?;
            if !other.is_numeric() && other != Type::Null {
                return Err(Error::invalid(format!("a vector holds numbers, not {other}{}", at(tree)))
                    .hint("to test for one of several values, write `x IN (a, b)`"));
            }
            nodes.push(node);
        }
        Ok(Function::Vector(VectorFunction::Build).of(nodes, Type::Vector(elements.len() as u32)))
    }

    /// Compiles `v[i]`, which counts from 1. `v` may be a qualified name, as in `map.column[1]`.
    pub(super) fn subscript(&self, root: &Expr, chain: &[AccessExpr], depth: usize) -> Result<Typed> {
        let ((operand, of_type), index) = match (root, chain) {
            (_, [AccessExpr::Subscript(Subscript::Index { index })]) => (self.expr(root, depth)?, index),
            (
                Expr::Identifier(map),
                [AccessExpr::Dot(Expr::Identifier(name)), AccessExpr::Subscript(Subscript::Index { index })],
            ) => (self.qualified(&[map.clone(), name.clone()], depth)?, index),
            _ => return Err(unsupported(root)),
        };
        let (index, index_type) = self.operand(index, Demand::Integer, depth)?;

        match (of_type, &index) {
            (Type::Vector(len), Node::Constant(Value::Int(index))) if !(1..=len.into()).contains(index) => {
                Err(Error::invalid(format!("a vector of {len} has no element {index}{}", at(root)))
                    .hint("the first element is v[1]"))
            }
            (Type::Vector(_) | Type::Null, _) if index_type.fits(Type::Int) => {
                Ok(Function::Vector(VectorFunction::Element).of([operand, index], Type::Single))
            }
            _ => Err(Error::invalid(format!(
                "`v[i]` takes a vector and an integer, not {of_type} and {index_type}{}",
                at(root)
            ))),
        }
    }
}

/// Compiles a call of a distance function. The error says what the arguments should be.
pub(super) fn distance(
    distance: Distance,
    arguments: Vec<(Typed, &Expr)>,
) -> std::result::Result<Typed, String> {
    let [(a, a_type), (b, b_type)] = exactly(arguments).ok_or("two vectors")?;

    // With a NaN every distance would be null, and a search for the nearest rows would return arbitrary ones.
    if is_constant_with_nan(&a) || is_constant_with_nan(&b) {
        return Err("no constant vector with NaN".to_owned());
    }

    match (a_type, b_type) {
        (Type::Vector(a), Type::Vector(b)) if a != b => {
            Err(format!("vectors of one length, not of {a} and {b}"))
        }
        (Type::Vector(_) | Type::Null, Type::Vector(_) | Type::Null) => {
            Ok(Function::Vector(VectorFunction::Distance(distance)).of([a, b], Type::Float))
        }
        _ => Err(format!("two vectors, not {a_type} and {b_type}")),
    }
}

fn is_constant_with_nan(node: &Node) -> bool {
    let Node::Constant(Value::Vector(bytes)) = node else { return false };
    VectorRef::from_le_bytes(bytes).iter().any(f32::is_nan)
}

/// `TO_VECTOR(bytes)`; `None` unless the argument is a constant with the bytes of one or more `f32`.
pub(super) fn from_bytes(arguments: Vec<(Typed, &Expr)>) -> Option<Typed> {
    let [(Node::Constant(Value::Bytes(bytes)), _)] = exactly(arguments)? else {
        return None;
    };
    if bytes.is_empty() || !bytes.len().is_multiple_of(size_of::<f32>()) {
        return None;
    }

    let (value, value_type) = vector::constant(bytes.into_owned());
    Some((Node::Constant(value), value_type))
}
