//! Binds the parameters of a condition or an update: `amount > :min` becomes `amount > (100)`.
//!
//! Conditions and updates are stored, forwarded and compared as text. So the node that receives the request
//! replaces each placeholder with a literal, and the rest of the system never sees a parameter. A `SELECT`
//! statement instead keeps its parameters as values, so they are not subject to the limit on the length of an
//! expression. A parameter has the same meaning either way.

use std::{borrow::Cow, fmt::Write};

use embergrid_base::row::{Parameter, Parameters};
use embergrid_types::{Result, check_expression_length, to_hex};
use sqlparser::{
    keywords::Keyword,
    tokenizer::{Location, Token, TokenWithSpan},
};

use super::{
    parameter::{find, float_literal, list_kind, vector_of},
    parse::tokens,
};

/// Replaces each placeholder with the literal of its parameter. If there are no parameters, the text is
/// returned as it is.
///
/// # Errors
/// `invalid` if the text is malformed, a placeholder has no parameter, or the result exceeds the limits of an
/// expression.
pub fn bind<'t>(text: &'t str, parameters: &Parameters) -> Result<Cow<'t, str>> {
    if parameters.is_empty() {
        return Ok(Cow::Borrowed(text));
    }
    parameters.check()?;

    // Only the tokenizer can tell a placeholder from the same characters within quotes or a comment.
    let mut tokens = tokens(text)?;
    tokens.retain(|next| !matches!(next.token, Token::Whitespace(_)));

    let mut bound = String::new();
    let mut rest = Unread { text, at: Location::new(1, 1) };
    for (index, TokenWithSpan { token, span }) in tokens.iter().enumerate() {
        let Token::Placeholder(placeholder) = token else { continue };
        let parameter = find(parameters, placeholder, span.start)?;

        // Copy the text before the placeholder, and skip the placeholder itself.
        bound.push_str(rest.take_until(span.start));
        rest.take_until(span.end);

        if is_whole_list(&tokens, index) {
            push_list(&mut bound, parameter.elements())?;
        } else if parameter.is_list() && index > 0 && is_in(&tokens[index - 1]) {
            // `x IN :list` is the same as `x IN (:list)`.
            bound.push('(');
            push_list(&mut bound, parameter.elements())?;
            bound.push(')');
        } else {
            // Without parentheses, the value -1 would turn `a -:x` into the comment `a --1`, and a text in
            // `SET :x = 1` would be read as the name of a column.
            bound.push('(');
            push_literal(&mut bound, parameter)
                .map_err(|error| error.within(format_args!("`{placeholder}`")))?;
            bound.push(')');
        }
        check_length(&bound)?;
    }

    bound.push_str(rest.text);
    check_length(&bound)?;
    Ok(Cow::Owned(bound))
}

/// The part of a text that has not been copied yet.
struct Unread<'t> {
    text: &'t str,
    /// The position of its first character in the whole text.
    at: Location,
}

impl<'t> Unread<'t> {
    /// Takes the text before `end`. The tokenizer gives positions as lines and characters, not as byte
    /// offsets, so this has to count them.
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

        let taken_bytes = self.text.len() - chars.as_str().len();
        let (taken, rest) = self.text.split_at(taken_bytes);
        self.text = rest;
        taken
    }
}

/// Whether the token at `index` is the `x` of `IN (x)`, where a parameter may stand for a whole list.
fn is_whole_list(tokens: &[TokenWithSpan], index: usize) -> bool {
    let Some(start) = index.checked_sub(2) else { return false };
    let [before, open, _, close, ..] = &tokens[start..] else { return false };
    is_in(before) && open.token == Token::LParen && close.token == Token::RParen
}

fn is_in(token: &TokenWithSpan) -> bool {
    matches!(&token.token, Token::Word(word) if word.keyword == Keyword::IN)
}

/// Appends the literals of `values`, separated by commas.
fn push_list(bound: &mut String, values: &[Parameter]) -> Result<()> {
    for (index, value) in values.iter().enumerate() {
        if index > 0 {
            bound.push(',');
        }
        push_literal(bound, value)?;
        check_length(bound)?;
    }
    Ok(())
}

/// Appends SQL that has the value of `parameter`.
fn push_literal(bound: &mut String, parameter: &Parameter) -> Result<()> {
    // Writing to a string cannot fail.
    let _ = match parameter {
        Parameter::Null | Parameter::NullOf(_) => bound.write_str("NULL"),
        Parameter::Bool(value) => write!(bound, "{value}"),
        Parameter::Int(number) => write!(bound, "{number}"),
        Parameter::Float(number) if number.is_finite() => bound.write_str(&float_literal(*number)),
        // Infinity and NaN have no literals.
        Parameter::Float(number) => write!(bound, "CAST('{number}' AS DOUBLE)"),
        Parameter::Str(text) => write!(bound, "'{}'", text.replace('\'', "''")),
        Parameter::Bytes(bytes) => write!(bound, "X'{}'", to_hex(bytes)),
        Parameter::Timestamp(at) => write!(bound, "TIMESTAMPTZ '{at}'"),
        Parameter::Interval(ms @ ..0) => write!(bound, "-INTERVAL '{} milliseconds'", ms.unsigned_abs()),
        Parameter::Interval(ms) => write!(bound, "INTERVAL '{ms} milliseconds'"),
        Parameter::List(values) if list_kind(parameter).is_some() => {
            bound.push('[');
            push_list(bound, values)?;
            bound.write_char(']')
        }
        Parameter::EmptyList(_) => bound.write_str("[]"),
        // This form takes one token for all elements, and 8 characters for each. Written as `[..]`, a vector
        // of 1,536 elements would exceed the limits on both the tokens and the length of an expression.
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
