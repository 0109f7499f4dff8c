//! Parses SQL text into the syntax tree of `sqlparser`, within limits.
//!
//! The text comes from users, and sqlparser alone could overflow the stack or take exponential time on it. So
//! the text is tokenized first: [`tokens`] checks the limits, rejects what sqlparser would misread, and joins
//! the tokens that it splits wrongly. The dialect [`Sql`] then bounds how often the parser backtracks.
//!
//! This file also has the helpers that only need tokens, such as [`mask_literals`] for logs.

use std::cell::Cell;

use embergrid_types::{Error, Result, check_expression_length};
use sqlparser::{
    ast::{Expr, Ident},
    dialect::{AnsiDialect, Dialect, Precedence},
    keywords::Keyword,
    parser::{Parser, ParserError},
    tokenizer::{Location, Token, TokenWithSpan, Tokenizer, TokenizerError, Word},
};

use super::function_table::{Callee, Entry};

/// The most tokens of a text, spaces included. This bounds the size of the tree, and with it the stack that
/// dropping the tree takes.
pub(super) const MAX_TOKENS: usize = 4096;
/// The operator for an address within a network.
pub(super) const IN_NETWORK: &str = "<<=";
/// The recursion limit of sqlparser.
const MAX_NESTING: usize = 64;
/// The number of operands that sqlparser may begin to read per token. It backtracks where a text is
/// ambiguous, which would double the work with each level of nesting.
const OPERANDS_PER_TOKEN: usize = 4;
/// Keywords that begin a query. Expressions have no queries, and sqlparser takes exponential time on some
/// invalid ones.
const QUERY_WORDS: [Keyword; 8] = [
    Keyword::SELECT,
    Keyword::VALUES,
    Keyword::VALUE,
    Keyword::TABLE,
    Keyword::INSERT,
    Keyword::UPDATE,
    Keyword::DELETE,
    Keyword::MERGE,
];

/// Our dialect: plain SQL with PostgreSQL's precedence of operators, and with a limit on backtracking.
#[derive(Debug, Default)]
pub(super) struct Sql {
    /// The operands that the parser may still begin to read.
    operands_left: Cell<usize>,
}

impl Dialect for Sql {
    /// sqlparser calls this hook before each operand. It parses nothing, and only counts the attempts.
    fn parse_prefix(&self, _: &mut Parser<'_>) -> Option<std::result::Result<Expr, ParserError>> {
        let Some(operands_left) = self.operands_left.get().checked_sub(1) else {
            // This is the only error after which the parser does not backtrack.
            return Some(Err(ParserError::RecursionLimitExceeded));
        };
        self.operands_left.set(operands_left);
        None
    }

    /// Gives `||` and the operators of regular expressions the precedence that they have in PostgreSQL: below
    /// `+`, and above the comparisons.
    fn get_next_precedence(&self, parser: &Parser<'_>) -> Option<std::result::Result<u8, ParserError>> {
        let token = &parser.peek_token_ref().token;
        if *token == Token::StringConcat || is_regex_operator(token) {
            Some(Ok(self.prec_value(Precedence::PgOther)))
        } else {
            None
        }
    }

    /// As in PostgreSQL, comparisons bind less tightly than `LIKE`: `a = b LIKE c` is `a = (b LIKE c)`.
    fn prec_value(&self, precedence: Precedence) -> u8 {
        match precedence {
            Precedence::Eq => AnsiDialect {}.prec_value(Precedence::Like) - 1,
            other => AnsiDialect {}.prec_value(other),
        }
    }

    fn supports_filter_during_aggregation(&self) -> bool {
        true
    }

    fn supports_comma_separated_trim(&self) -> bool {
        true
    }

    fn supports_in_empty_list(&self) -> bool {
        true
    }

    /// `x IN list`, which sqlparser reads as `x IN (list)`.
    fn supports_in_unparenthesized_expr(&self) -> bool {
        true
    }

    fn is_identifier_start(&self, char: char) -> bool {
        char.is_alphabetic() || char == '_'
    }

    fn is_identifier_part(&self, char: char) -> bool {
        char.is_alphanumeric() || char == '_'
    }
}

/// Parses one expression that takes up the whole text.
pub(super) fn expression(text: &str) -> Result<Expr> {
    expression_of(tokens(text)?, text)
}

/// As [`expression`], from the [`tokens`] of the text.
pub(super) fn expression_of(tokens: Vec<TokenWithSpan>, text: &str) -> Result<Expr> {
    let dialect = Sql::default();
    let mut parser = parser_of(tokens, &dialect);
    let tree = parser.parse_expr().map_err(|error| explain(error, text))?;
    expect_end(&parser)?;
    Ok(tree)
}

/// The syntax tree of `SET a = .., b = .. [WHERE ..]`.
pub(super) struct UpdateTree {
    pub(super) assignments: Vec<(Ident, Expr)>,
    pub(super) condition: Option<Expr>,
}

/// Parses an update that takes up the whole text.
pub(super) fn update(text: &str) -> Result<UpdateTree> {
    let dialect = Sql::default();
    let mut parser = parser(text, &dialect)?;

    if !parser.parse_keyword(Keyword::SET) {
        let message = format!("an update starts with SET, not `{}`", parser.peek_token().token);
        return Err(Error::invalid(message).hint("write for example `SET a = a + 1, b = 0`"));
    }
    let assignments = parser
        .parse_comma_separated(|parser| {
            let name = parser.parse_identifier()?;
            parser.expect_token(&Token::Eq)?;
            Ok((name, parser.parse_expr()?))
        })
        .map_err(|error| explain(error, text))?;

    let condition = if parser.parse_keyword(Keyword::WHERE) {
        Some(parser.parse_expr().map_err(|error| explain(error, text))?)
    } else {
        None
    };

    expect_end(&parser)?;
    Ok(UpdateTree { assignments, condition })
}

/// Formats a position as a suffix for error messages, such as " at column 5". An unknown position, whose line
/// is 0, gives an empty text.
pub(super) fn position(location: Location) -> String {
    match location {
        Location { line: 0, .. } => String::new(),
        Location { line: 1, column } => format!(" at column {column}"),
        Location { line, column } => format!(" at line {line}, column {column}"),
    }
}

/// A parser that stands at the start of `text`.
pub(super) fn parser<'a>(text: &str, dialect: &'a Sql) -> Result<Parser<'a>> {
    Ok(parser_of(tokens(text)?, dialect))
}

fn parser_of(tokens: Vec<TokenWithSpan>, dialect: &Sql) -> Parser<'_> {
    dialect.operands_left.set(OPERANDS_PER_TOKEN * (tokens.len() + 1));
    Parser::new(dialect).with_recursion_limit(MAX_NESTING).with_tokens_with_locations(tokens)
}

/// Splits a text into tokens, checks them against the limits of an expression, and prepares them for the
/// parser.
pub(super) fn tokens(text: &str) -> Result<Vec<TokenWithSpan>> {
    check_expression_length(text)?;
    let mut tokens = tokenize(text)
        .map_err(|error| Error::invalid(format!("{}{}", error.message, position(error.location))))?;
    if tokens.len() > MAX_TOKENS {
        return Err(Error::invalid(format!(
            "the expression has {} tokens, more than the limit of {MAX_TOKENS}",
            tokens.len()
        )));
    }

    check_numbers(&tokens)?;
    check_operators(&tokens)?;

    // The tokenizer splits `<<=` into `<<` and `=`. Here and below, `dedup_by` joins two neighbours: it drops
    // `next` if the closure returns true.
    tokens.dedup_by(|next, first| {
        if first.token != Token::ShiftLeft || next.token != Token::Eq {
            return false;
        }
        first.token = Token::CustomBinaryOperator(IN_NETWORK.to_owned());
        true
    });

    // It also splits the placeholder `:name` into `:` and `name`.
    tokens.dedup_by(|next, first| {
        let (Token::Colon, Token::Word(name)) = (&first.token, &next.token) else { return false };
        first.token = Token::Placeholder(format!(":{}", name.value));
        first.span.end = next.span.end;
        true
    });

    // Make the keywords of queries ordinary names, so that sqlparser never tries to read a subquery.
    for token in &mut tokens {
        if let Token::Word(word) = &mut token.token
            && QUERY_WORDS.contains(&word.keyword)
        {
            word.keyword = Keyword::NoKeyword;
        }
    }
    Ok(tokens)
}

/// Runs the tokenizer of sqlparser.
///
/// It accepts `._` only after a word, and would reject the path `items[1]._id`. So each `]` is disguised as a
/// word while it runs, and restored afterwards.
fn tokenize(text: &str) -> std::result::Result<Vec<TokenWithSpan>, TokenizerError> {
    let disguise = Token::make_word("]", None);
    let mut tokens = Vec::new();
    Tokenizer::new(&Sql::default(), text).tokenize_with_location_into_buf_with_mapper(
        &mut tokens,
        |mut next| {
            if next.token == Token::RBracket {
                next.token = disguise.clone();
            }
            next
        },
    )?;

    for next in &mut tokens {
        if next.token == disguise {
            next.token = Token::RBracket;
        }
    }
    Ok(tokens)
}

/// The tokens of a text without their positions, and without the checks and changes of [`tokens`].
fn bare_tokens(text: &str) -> std::result::Result<Vec<Token>, TokenizerError> {
    Ok(tokenize(text)?.into_iter().map(|next| next.token).collect())
}

/// Rejects letters directly after a number. sqlparser reads `1_000` as `1` with the alias `_000`, and `0x10`
/// as bytes.
fn check_numbers(tokens: &[TokenWithSpan]) -> Result<()> {
    for (index, TokenWithSpan { token, span }) in tokens.iter().enumerate() {
        let next = tokens.get(index + 1).map(|next| &next.token);
        let is_malformed = match (token, next) {
            (Token::Number(..), Some(Token::Word(_))) => true,
            (Token::Number(_, has_suffix), _) => *has_suffix,
            // `0x10` gives the same token as the valid `X'10'`. Only its length in the text tells them apart.
            (Token::HexStringLiteral(digits), _) => {
                span.end.column == span.start.column + ("0x".len() + digits.len()) as u64
            }
            _ => false,
        };
        if is_malformed {
            return Err(Error::invalid(format!("the number{} is malformed", position(span.start)))
                .hint("write it as 1000, 0.5 or 1e3, with a space before the next word"));
        }
    }
    Ok(())
}

/// Rejects operators that users know from other languages, with a hint at what to write instead.
fn check_operators(tokens: &[TokenWithSpan]) -> Result<()> {
    if let Some(and) = tokens.iter().find(|next| next.token == Token::Overlap) {
        let message = format!("there is no operator `&&`{}", position(and.span.start));
        return Err(Error::invalid(message).hint("write AND, or `list_has_any(a, b)` for two lists"));
    }

    if let Some(pair) = tokens.windows(2).find(|pair| is_distance_operator(&pair[0].token, &pair[1].token)) {
        let message = format!("there are no operators of vectors{}", position(pair[0].span.start));
        return Err(
            Error::invalid(message).hint("write l2_distance(a, b), cosine_distance(a, b) or dot(a, b)")
        );
    }
    Ok(())
}

/// Whether the last token of a text, apart from spaces and comments, is `;`. This is false while a quote is
/// still open. The SQL prompt uses it to tell whether a statement is complete.
pub fn ends_with_semicolon(text: &str) -> bool {
    let tokens = bare_tokens(text).unwrap_or_default();
    tokens.iter().rfind(|token| !matches!(token, Token::Whitespace(_))) == Some(&Token::SemiColon)
}

/// Whether the tokens begin with `<->`, `<#>` or `<=>` of pgvector.
fn is_distance_operator(first: &Token, next: &Token) -> bool {
    matches!((first, next), (Token::Lt, Token::Arrow | Token::HashArrow) | (Token::Spaceship, _))
}

/// Whether a token is `~`, `~*`, `!~` or `!~*`.
fn is_regex_operator(token: &Token) -> bool {
    matches!(
        token,
        Token::Tilde
            | Token::TildeAsterisk
            | Token::ExclamationMarkTilde
            | Token::ExclamationMarkTildeAsterisk
    )
}

/// Whether a text has an operator or a function of regular expressions, outside of literals and comments.
pub(super) fn has_regex(text: &str) -> bool {
    if check_expression_length(text).is_err() {
        return false;
    }
    let Ok(tokens) = bare_tokens(text) else { return false };

    tokens.iter().any(|token| match token {
        Token::Word(word) => Entry::named(&word.value.to_lowercase())
            .is_some_and(|entry| matches!(entry.callee, Callee::Regex | Callee::RegexExtract)),
        other => is_regex_operator(other),
    })
}

/// Redacts SQL for a log: it drops the comments, and writes `?` for each literal.
///
/// The text must have compiled. Otherwise a name in it may be a value that lacks its single quotes.
pub fn mask_literals(text: &str) -> String {
    if check_expression_length(text).is_err() {
        return "?".to_owned();
    }
    let Ok(mut tokens) = bare_tokens(text) else { return "?".to_owned() };

    // Comments count as whitespace, so each run of spaces and comments becomes one space.
    tokens.dedup_by(|a, b| matches!((a, b), (Token::Whitespace(_), Token::Whitespace(_))));
    tokens.into_iter().map(mask_token).collect()
}

/// The text of a token in a log. Only names, keywords and operators are shown, so that no kind of literal can
/// slip through.
fn mask_token(token: Token) -> String {
    match token {
        Token::Whitespace(_) => " ".to_owned(),
        Token::Word(word) if !matches!(word.keyword, Keyword::TRUE | Keyword::FALSE) => word.to_string(),
        other => {
            let text = other.to_string();
            let is_operator = text.chars().all(|char| "()[],.;:+-*/%<>=!|~".contains(char));
            if is_operator { text } else { "?".to_owned() }
        }
    }
}

/// Whether two texts differ only in spaces, comments, and the case and quotes of words.
pub fn is_same_sql(one: &str, other: &str) -> bool {
    match (normalized_tokens(one), normalized_tokens(other)) {
        (Some(one), Some(other)) => one == other,
        _ => one == other,
    }
}

/// The tokens of a text without spaces and comments, and with words unquoted and in lower case. `None` if the
/// text cannot be tokenized.
fn normalized_tokens(text: &str) -> Option<Vec<String>> {
    let tokens = bare_tokens(text).ok()?.into_iter().filter_map(|token| match token {
        Token::Whitespace(_) => None,
        Token::Word(word) => Some(word.value.to_ascii_lowercase()),
        token => Some(token.to_string()),
    });
    Some(tokens.collect())
}

/// The position of the first `SELECT` in a text.
fn find_subquery(text: &str) -> Option<Location> {
    let tokens = tokenize(text).ok()?;
    let select = tokens
        .iter()
        .find(|next| matches!(&next.token, Token::Word(Word { keyword: Keyword::SELECT, .. })))?;
    Some(select.span.start)
}

/// Fails unless the parser has read the whole text.
fn expect_end(parser: &Parser<'_>) -> Result<()> {
    let next = parser.peek_token();
    match next.token {
        Token::EOF => Ok(()),
        token => Err(Error::invalid(format!("unexpected `{token}`{}", position(next.span.start)))),
    }
}

/// Converts an error in parsing an expression to the most helpful message.
fn explain(error: ParserError, text: &str) -> Error {
    if text.trim().is_empty() {
        return Error::invalid("the expression is empty");
    }

    // The parser has taken `SELECT` for a name, so its own message would be about the token after it.
    if error != ParserError::RecursionLimitExceeded
        && let Some(subquery) = find_subquery(text)
    {
        return Error::invalid(format!("subqueries are not supported{}", position(subquery)));
    }
    syntax_error(error)
}

/// Converts an error of sqlparser. Its positions, such as " at Line: 1, Column: 5", are rewritten in the
/// style of [`position`].
pub(super) fn syntax_error(error: ParserError) -> Error {
    match error {
        ParserError::RecursionLimitExceeded => {
            Error::invalid(format!("the expression nests deeper than {MAX_NESTING}, or in too many ways"))
        }
        ParserError::TokenizerError(message) | ParserError::ParserError(message) => {
            let message = message.replace(" at Line: 1, Column: ", " at column ");
            Error::invalid(message.replace(" at Line: ", " at line ").replace(", Column: ", ", column "))
        }
    }
}
