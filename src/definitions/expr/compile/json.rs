//! `->`, `->>` and the functions of JSON.

use embergrid_types::{Error, Result, check_expression_length};
use sqlparser::ast::Expr;

use super::{Typed, at, converted};
use crate::expr::{
    cast::Target,
    function::Function,
    json::{Extraction, Output, Selector, parse_path},
    node::Node,
    value::{Type, Value},
};

/// A function of a document and a path. Without a path it reads the whole document.
pub(super) fn extraction(
    output: Output,
    ((of, from), tree): (Typed, &Expr),
    path: Option<(Typed, &Expr)>,
) -> Result<Typed> {
    let of = match from {
        Type::Str | Type::Null => of,
        Type::Bytes => converted(of, from, Target::Str),
        _ => return Err(Error::invalid(format!("JSON is read from text, not from {from}{}", at(tree)))),
    };
    let result = if output == Output::Length { Type::Int } else { Type::Str };
    let path = match path {
        None => Vec::new(),
        Some(((Node::Constant(Value::Null), _), _)) => return Ok((Node::Constant(Value::Null), result)),
        Some(((node, _), tree)) => selectors(node, tree)?,
    };
    Ok(Function::Json(Extraction { path: path.into(), output }).of([of], result))
}

/// A text is the name of a member, unless it begins with `$`.
fn selectors(path: Node, tree: &Expr) -> Result<Vec<Selector>> {
    match path {
        Node::Constant(Value::Int(index)) => Ok(vec![Selector::Element(index)]),
        Node::Constant(Value::Str(text)) => match text.strip_prefix('$') {
            None => Ok(vec![Selector::Member(text.into_owned())]),
            Some(path) => {
                check_expression_length(path).ok().and_then(|()| parse_path(path)).ok_or_else(|| {
                    Error::invalid(format!("the JSON path{} is not supported", at(tree)))
                        .hint("write members and elements without wildcards, as in '$.reasons[0].name'")
                })
            }
        },
        _ => {
            Err(Error::invalid(format!("a JSON field is selected by a constant text or integer{}", at(tree)))
                .hint("to cast a field, put it in parentheses: (doc ->> 'a')::DOUBLE"))
        }
    }
}
