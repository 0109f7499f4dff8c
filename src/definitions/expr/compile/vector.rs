//! Compiles expressions on vectors of `f32`: literals such as `[0.5, 2]`, subscripts and distances. The
//! length of a vector is part of its type, so mismatched lengths are found at compile time. Lists share the
//! syntax of literals and subscripts.

use embergrid_base::row::{ListKind, VectorRef};
use embergrid_types::{Error, Result};
use sqlparser::ast::{AccessExpr, Expr, Subscript};

use super::{Compiler, Typed, at, exactly, list, unsupported};
use crate::expr::{
    function::Function,
    list::ListFunction,
    node::Node,
    record::Demand,
    value::{Type, Value},
    vector::{self, Distance, VectorFunction},
};

impl Compiler<'_> {
    /// Compiles `[x, ..]`: a list if it has only constant integers or only constant texts, and otherwise a
    /// vector.
    pub(super) fn array(&self, elements: &[Expr], depth: usize) -> Result<Typed> {
        let compiled = elements.iter().map(|tree| self.operand(tree, Demand::Number, depth));
        let compiled: Vec<Typed> = compiled.collect::<Result<_>>()?;
        if let Some(list) = list::literal(&compiled)? {
            return Ok(list);
        }

        let mut nodes = Vec::with_capacity(elements.len());
        for ((node, other), tree) in compiled.into_iter().zip(elements) {
            if !other.is_numeric() && other != Type::Null {
                return Err(Error::invalid(format!("a vector holds numbers, not {other}{}", at(tree))).hint(
                    "a list takes only constants; to test for one of several values, write `x IN (a, b)`",
                ));
            }
            nodes.push(node);
        }
        Ok(Function::Vector(VectorFunction::Build).of(nodes, Type::Vector(elements.len() as u32)))
    }

    /// Compiles `v[i]` of a vector or a list, which counts from 1. `v` may be a qualified name, as in
    /// `map.column[1]`.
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
            (Type::List(kind), _) if index_type.fits(Type::Int) => {
                Ok(Function::List(ListFunction::Element)
                    .of([operand, index], Type::of_column(kind.element())))
            }
            _ => Err(Error::invalid(format!(
                "`v[i]` takes a vector or a list, and an integer, not {of_type} and {index_type}{}",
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
    // `[1, 2]` stands for a vector here. It keeps its own length, whichever the given type has.
    let vectors: [Typed; 2] = exactly(arguments).ok_or("two vectors")?;
    let [(a, a_type), (b, b_type)] = vectors.map(|value| list::adapted_list(value, Type::Vector(0)));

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
        // Embeddings that are quantized to integers are inferred to be lists.
        _ if is_column_of_integers(&a, a_type) || is_column_of_integers(&b, b_type) => {
            Err(format!("two vectors (declare the column as `vector<f32,N>`), not {a_type} and {b_type}"))
        }
        _ => Err(format!("two vectors, not {a_type} and {b_type}")),
    }
}

fn is_column_of_integers(node: &Node, value_type: Type) -> bool {
    matches!((node, value_type), (Node::Column(_), Type::List(ListKind::I64)))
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
