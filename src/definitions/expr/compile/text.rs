//! The operators of texts, and the functions that have a syntax of their own.

use embergrid_types::{Error, Result};
use sqlparser::ast::{BinaryOperator, CastKind, DataType, Expr, TrimWhereField, Value as Literal};

use super::{Compiler, Typed, at, converted};
use crate::expr::{
    cast::Target,
    function::Function,
    node::Node,
    record::Demand,
    regex::{self, Regex},
    value::{Type, Value},
};

impl Compiler<'_> {
    /// `||`, of which one side is a text.
    pub(super) fn concat(&self, left: &Expr, right: &Expr, depth: usize) -> Result<Typed> {
        let a = self.operand(left, Demand::Text, depth)?;
        let b = self.operand(right, Demand::Text, depth)?;
        if !a.1.fits(Type::Str) && !b.1.fits(Type::Str) {
            return Err(not_text(a.1, left));
        }
        concatenation(vec![(a, left), (b, right)], false)
    }

    pub(super) fn substring(
        &self,
        of: &Expr,
        start: Option<&Expr>,
        count: Option<&Expr>,
        depth: usize,
    ) -> Result<Typed> {
        let first = Expr::value(Literal::Number("1".into(), false));
        let arguments = [Some(of), start.or(count.and(Some(&first))), count];
        self.call("substr", &Vec::from_iter(arguments.into_iter().flatten()), &at(of), depth)
    }

    pub(super) fn trim<'t>(
        &self,
        of: &'t Expr,
        side: Option<&TrimWhereField>,
        characters: impl Iterator<Item = &'t Expr>,
        depth: usize,
    ) -> Result<Typed> {
        let name = match side {
            Some(TrimWhereField::Leading) => "ltrim",
            Some(TrimWhereField::Trailing) => "rtrim",
            Some(TrimWhereField::Both) | None => "trim",
        };
        self.call(name, &Vec::from_iter([of].into_iter().chain(characters)), &at(of), depth)
    }

    /// `address <<= network`.
    pub(super) fn in_network(&self, address: &Expr, network: &Expr, depth: usize) -> Result<Typed> {
        self.call("in_network", &[address, network].map(without_inet_cast), &at(address), depth)
    }

    /// `~`, `~*`, `!~` and `!~*`.
    pub(super) fn regex_operator(
        &self,
        of: &Expr,
        op: &BinaryOperator,
        pattern: &Expr,
        depth: usize,
    ) -> Result<Typed> {
        let negated = matches!(op, BinaryOperator::PGRegexNotMatch | BinaryOperator::PGRegexNotIMatch);
        let ignores_case = matches!(op, BinaryOperator::PGRegexIMatch | BinaryOperator::PGRegexNotIMatch);
        let (node, value_type) = self.regex(
            self.operand(of, Demand::Text, depth)?,
            (self.expr(pattern, depth)?, pattern),
            ignores_case,
        )?;
        Ok((if negated { Node::Not(node.boxed()) } else { node }, value_type))
    }

    pub(super) fn regex(
        &self,
        (of, of_type): Typed,
        pattern: (Typed, &Expr),
        ignores_case: bool,
    ) -> Result<Typed> {
        Ok(Function::Matches(self.pattern(of_type, pattern, ignores_case, 0)?.into()).of([of], Type::Bool))
    }

    /// `REGEXP_EXTRACT`. `wrong` makes the error for other arguments.
    pub(super) fn regex_extract(
        &self,
        arguments: Vec<(Typed, &Expr)>,
        wrong: impl Fn(&str) -> Error,
    ) -> Result<Typed> {
        let mut arguments = arguments.into_iter();
        let of = arguments.next();
        let pattern = arguments.next();
        let group = match arguments.as_slice() {
            [] => Some(0),
            [((Node::Constant(Value::Int(group)), _), _)] => usize::try_from(*group).ok(),
            _ => None,
        };
        let (Some(((of, of_type), _)), Some(pattern), Some(group)) = (of, pattern, group) else {
            return Err(wrong("two texts, and optionally the constant number of a group"));
        };
        Ok(Function::RegexExtract(self.pattern(of_type, pattern, false, group)?.into()).of([of], Type::Str))
    }

    fn pattern(
        &self,
        of_type: Type,
        ((pattern, _), tree): (Typed, &Expr),
        ignores_case: bool,
        group: usize,
    ) -> Result<Regex> {
        let refuse =
            |why: &str| Error::invalid(format!("the regular expression{} is refused: {why}", at(tree)));
        if !of_type.fits(Type::Str) {
            return Err(refuse(&format!("it matches text, not {of_type}")));
        }
        let Node::Constant(Value::Str(pattern)) = pattern else {
            return Err(refuse("it must be a text in quotes"));
        };
        let regex = Regex::new(&pattern, ignores_case, group).map_err(|why| refuse(&why))?;
        self.regex_bytes.update(|bytes| bytes + regex.bytes());
        if self.regex_bytes.get() > regex::MAX_BYTES {
            return Err(refuse(regex::TOO_LARGE));
        }
        Ok(regex)
    }
}

/// Joins the texts of values.
pub(super) fn concatenation(parts: Vec<(Typed, &Expr)>, skips_nulls: bool) -> Result<Typed> {
    let as_text = |((node, from), tree): (Typed, &Expr)| match from {
        Type::Str => Ok(node),
        _ if from != Type::Bytes && Target::Str.takes(from) => Ok(converted(node, from, Target::Str)),
        _ => Err(not_text(from, tree)),
    };
    Ok((Node::Concat { of: parts.into_iter().map(as_text).collect::<Result<_>>()?, skips_nulls }, Type::Str))
}

fn not_text(found: Type, tree: &Expr) -> Error {
    Error::invalid(format!("|| and CONCAT join text, not {found}{}", at(tree))).hint("convert it with CAST")
}

/// Addresses are texts here, so PostgreSQL's `::inet` and `::cidr` change nothing.
fn without_inet_cast(tree: &Expr) -> &Expr {
    match tree {
        Expr::Cast {
            kind: CastKind::Cast | CastKind::DoubleColon,
            expr,
            data_type: DataType::Custom(name, _),
            ..
        } if matches!(name.to_string().to_lowercase().as_str(), "inet" | "cidr") => expr,
        _ => tree,
    }
}
