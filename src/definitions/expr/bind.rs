//! Binds the parameters of a condition or an update.
//!
//! Those are stored, forwarded and compared as text, so their parameters become literals at the node that is
//! asked. A statement keeps its parameters as values, which may be far longer. Both mean the same.

use std::{borrow::Cow, fmt::Write};

use embergrid_base::row::{Parameter, Parameters};
use embergrid_types::{Result, check_expression_length, to_hex};
use sqlparser::{
    keywords::Keyword,
    tokenizer::{Location, Token, TokenWithSpan},
};

use super::{
    parameter::{find, float_literal, vector_of},
    parse::tokens,
};

/// Replaces each placeholder with the literal of its parameter. A text without parameters is returned as it
/// is.
///
/// # Errors
/// `invalid` if the text is malformed, a placeholder has no parameter, or the result exceeds the limits of an
/// expression.
pub fn bind<'t>(text: &'t str, parameters: &Parameters) -> Result<Cow<'t, str>> {
    if parameters.is_empty() {
        return Ok(Cow::Borrowed(text));
    }
    parameters.check()?;
    let mut tokens = tokens(text)?;
    tokens.retain(|next| !matches!(next.token, Token::Whitespace(_)));
    let mut bound = String::new();
    let mut rest = Unread { text, at: Location::new(1, 1) };
    for (at, TokenWithSpan { token, span }) in tokens.iter().enumerate() {
        let Token::Placeholder(placeholder) = token else { continue };
        let parameter = find(parameters, placeholder, span.start)?;
        bound.push_str(rest.take_until(span.start));
        rest.take_until(span.end);
        if is_whole_list(&tokens, at) {
            push_list(&mut bound, parameter.elements())?;
        } else {
            // In parentheses, a literal neither joins the token before it nor passes for a name.
            bound.push('(');
            push_literal(&mut bound, parameter)
                .map_err(|error| error.within(format_args!("`{placeholder}`")))?;
            bound.push(')');
        }
        check_length(&bound)?;
    }
    bound.push_str(rest.text);
    check_length(&bound).map(|()| Cow::Owned(bound))
}

/// The rest of a text, and the position of its first character.
struct Unread<'t> {
    text: &'t str,
    at: Location,
}

impl<'t> Unread<'t> {
    /// Takes the text before a position of the tokenizer, which counts lines and characters.
    fn take_until(&mut self, end: Location) -> &'t str {
        let mut chars = self.text.chars();
        while self.at < end
            && let Some(char) = chars.next()
        {
            self.at = match char {
                '\n' => Location::new(self.at.line + 1, 1),
                _ => Location::new(self.at.line, self.at.column + 1),
            };
        }
        let taken;
        (taken, self.text) = self.text.split_at(self.text.len() - chars.as_str().len());
        taken
    }
}

/// Whether the token at `at` is the `x` of `IN (x)`.
fn is_whole_list(tokens: &[TokenWithSpan], at: usize) -> bool {
    let Some([before, open, _, close]) = at.checked_sub(2).and_then(|start| tokens[start..].first_chunk())
    else {
        return false;
    };
    matches!(&before.token, Token::Word(word) if word.keyword == Keyword::IN)
        && (&open.token, &close.token) == (&Token::LParen, &Token::RParen)
}

fn push_list(bound: &mut String, values: &[Parameter]) -> Result<()> {
    for (at, value) in values.iter().enumerate() {
        bound.extend((at > 0).then_some(','));
        push_literal(bound, value)?;
        check_length(bound)?;
    }
    Ok(())
}

fn push_literal(bound: &mut String, parameter: &Parameter) -> Result<()> {
    // Writing to a string cannot fail.
    let _ = match parameter {
        Parameter::Null | Parameter::NullOf(_) => bound.write_str("NULL"),
        Parameter::Bool(value) => write!(bound, "{value}"),
        Parameter::Int(number) => write!(bound, "{number}"),
        Parameter::Float(number) if number.is_finite() => bound.write_str(&float_literal(*number)),
        Parameter::Float(number) => write!(bound, "CAST('{number}' AS DOUBLE)"),
        Parameter::Str(text) => write!(bound, "'{}'", text.replace('\'', "''")),
        Parameter::Bytes(bytes) => write!(bound, "X'{}'", to_hex(bytes)),
        Parameter::Timestamp(at) => write!(bound, "TIMESTAMPTZ '{at}'"),
        Parameter::Interval(ms @ ..0) => write!(bound, "-INTERVAL '{} milliseconds'", ms.unsigned_abs()),
        Parameter::Interval(ms) => write!(bound, "INTERVAL '{ms} milliseconds'"),
        // One token, and 8 bytes for each element: as `[..]`, a vector of 1,536 would exceed both limits of
        // an expression.
        Parameter::Vector(_) | Parameter::List(_) => {
            write!(bound, "to_vector(X'{}')", to_hex(&vector_of(parameter)?))
        }
    };
    Ok(())
}

fn check_length(bound: &str) -> Result<()> {
    check_expression_length(bound).map_err(|error| {
        error
            .within("with its parameters")
            .hint("divide a long list among requests, and write a long value with a put or a patch")
    })
}
