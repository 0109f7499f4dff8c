//! From text to sqlparser's tree, within limits.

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

/// The most tokens, spaces included: it bounds the tree, and with it the stack that dropping one takes.
pub(super) const MAX_TOKENS: usize = 4096;
/// The operator for an address within a network.
pub(super) const IN_NETWORK: &str = "<<=";
/// The recursion limit of sqlparser.
const MAX_NESTING: usize = 64;
/// The number of operands that sqlparser may begin to read per token. It backtracks where a text is
/// ambiguous, which would double the work with each level of nesting.
const OPERANDS_A_TOKEN: usize = 4;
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

/// Plain SQL, with PostgreSQL's precedence of operators and its `<<=`.
#[derive(Debug, Default)]
pub(super) struct Sql {
    /// The operands that the parser may still begin to read.
    operands_left: Cell<usize>,
}

impl Dialect for Sql {
    fn parse_prefix(&self, _: &mut Parser<'_>) -> Option<std::result::Result<Expr, ParserError>> {
        let left = self.operands_left.get().checked_sub(1);
        self.operands_left.set(left.unwrap_or_default());
        // The only error after which the parser does not backtrack.
        left.is_none().then_some(Err(ParserError::RecursionLimitExceeded))
    }

    fn get_next_precedence(&self, parser: &Parser<'_>) -> Option<std::result::Result<u8, ParserError>> {
        let token = &parser.peek_token_ref().token;
        let is_other = *token == Token::StringConcat || is_regex_operator(token);
        is_other.then(|| Ok(self.prec_value(Precedence::PgOther)))
    }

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
    end(&parser)?;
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
        return Err(Error::invalid(format!(
            "an update starts with SET, not `{}`",
            parser.peek_token().token
        ))
        .hint("write for example `SET a = a + 1, b = 0`"));
    }
    let assignments = parser
        .parse_comma_separated(|parser| {
            let name = parser.parse_identifier()?;
            parser.expect_token(&Token::Eq)?;
            Ok((name, parser.parse_expr()?))
        })
        .map_err(|error| explain(error, text))?;
    let condition = parser.parse_keyword(Keyword::WHERE).then(|| parser.parse_expr());
    let condition = condition.transpose().map_err(|error| explain(error, text))?;
    end(&parser)?;
    Ok(UpdateTree { assignments, condition })
}

/// Formats a position in the text for error messages.
pub(super) fn position(location: Location) -> String {
    match location {
        Location { line: 0, .. } => String::new(),
        Location { line: 1, column } => format!(" at column {column}"),
        Location { line, column } => format!(" at line {line}, column {column}"),
    }
}

pub(super) fn parser<'a>(text: &str, dialect: &'a Sql) -> Result<Parser<'a>> {
    Ok(parser_of(tokens(text)?, dialect))
}

fn parser_of(tokens: Vec<TokenWithSpan>, dialect: &Sql) -> Parser<'_> {
    dialect.operands_left.set(OPERANDS_A_TOKEN * (tokens.len() + 1));
    Parser::new(dialect).with_recursion_limit(MAX_NESTING).with_tokens_with_locations(tokens)
}

/// Splits a text into tokens, within the limits of an expression.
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
    if let Some(and) = tokens.iter().find(|next| next.token == Token::Overlap) {
        return Err(Error::invalid(format!("there is no operator `&&`{}", position(and.span.start)))
            .hint("write AND"));
    }
    if let Some(distance) =
        tokens.windows(2).find(|pair| is_distance_operator(&pair[0].token, &pair[1].token))
    {
        return Err(Error::invalid(format!(
            "there are no operators of vectors{}",
            position(distance[0].span.start)
        ))
        .hint("write l2_distance(a, b), cosine_distance(a, b) or dot(a, b)"));
    }
    // The tokenizer splits this operator in two.
    tokens.dedup_by(|next, first| {
        let is_operator = first.token == Token::ShiftLeft && next.token == Token::Eq;
        if is_operator {
            first.token = Token::CustomBinaryOperator(IN_NETWORK.to_owned());
        }
        is_operator
    });
    // And a placeholder.
    tokens.dedup_by(|next, first| {
        let (Token::Colon, Token::Word(name)) = (&first.token, &next.token) else { return false };
        (first.token, first.span.end) = (Token::Placeholder(format!(":{}", name.value)), next.span.end);
        true
    });
    // They are names like any other.
    for token in &mut tokens {
        if let Token::Word(word) = &mut token.token
            && QUERY_WORDS.contains(&word.keyword)
        {
            word.keyword = Keyword::NoKeyword;
        }
    }
    Ok(tokens)
}

/// sqlparser takes `._` only after a word, so `]` poses as one while it runs: `items[1]._id` is a path.
fn tokenize(text: &str) -> std::result::Result<Vec<TokenWithSpan>, TokenizerError> {
    let mut tokens = Vec::new();
    let word = Token::make_word("]", None);
    let swap = |mut next: TokenWithSpan, from: &Token, to: &Token| {
        if next.token == *from {
            next.token = to.clone();
        }
        next
    };
    Tokenizer::new(&Sql::default(), text)
        .tokenize_with_location_into_buf_with_mapper(&mut tokens, |next| {
            swap(next, &Token::RBracket, &word)
        })?;
    Ok(tokens.into_iter().map(|next| swap(next, &word, &Token::RBracket)).collect())
}

fn bare_tokens(text: &str) -> std::result::Result<Vec<Token>, TokenizerError> {
    Ok(tokenize(text)?.into_iter().map(|next| next.token).collect())
}

/// Refuses letters directly after a number. sqlparser reads `1_000` as `1` with the alias `_000`, and `0x10`
/// as bytes.
fn check_numbers(tokens: &[TokenWithSpan]) -> Result<()> {
    for (at, TokenWithSpan { token, span }) in tokens.iter().enumerate() {
        let is_malformed = match (token, tokens.get(at + 1).map(|next| &next.token)) {
            (Token::Number(..), Some(Token::Word(_))) => true,
            (Token::Number(_, has_suffix), _) => *has_suffix,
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

/// Whether the last token of a text, apart from spaces and comments, is `;`. Not within open quotes.
pub fn ends_with_semicolon(text: &str) -> bool {
    let tokens = bare_tokens(text).unwrap_or_default();
    tokens.iter().rfind(|token| !matches!(token, Token::Whitespace(_))) == Some(&Token::SemiColon)
}

/// Whether the tokens begin with `<->`, `<#>` or `<=>` of pgvector.
fn is_distance_operator(first: &Token, next: &Token) -> bool {
    matches!((first, next), (Token::Lt, Token::Arrow | Token::HashArrow) | (Token::Spaceship, _))
}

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
    let is_regex = |token: &Token| match token {
        Token::Word(word) => Entry::named(&word.value.to_lowercase())
            .is_some_and(|entry| matches!(entry.callee, Callee::Regex | Callee::RegexExtract)),
        other => is_regex_operator(other),
    };
    check_expression_length(text).is_ok() && bare_tokens(text).is_ok_and(|tokens| tokens.iter().any(is_regex))
}

/// SQL for a log: without comments, and with `?` for each literal.
///
/// The text must have compiled. Otherwise a name in it may be a value that lacks its single quotes.
pub fn mask_literals(text: &str) -> String {
    let tokens = check_expression_length(text).ok().and_then(|()| bare_tokens(text).ok());
    let Some(mut tokens) = tokens else { return "?".to_owned() };
    tokens.dedup_by(|a, b| matches!((a, b), (Token::Whitespace(_), Token::Whitespace(_))));
    let is_operator = |text: &String| text.chars().all(|char| "()[],.;:+-*/%<>=!|~".contains(char));
    let mask = |token| match token {
        Token::Whitespace(_) => " ".to_owned(),
        Token::Word(word) if !matches!(word.keyword, Keyword::TRUE | Keyword::FALSE) => word.to_string(),
        other => Some(other.to_string()).filter(is_operator).unwrap_or_else(|| "?".to_owned()),
    };
    tokens.into_iter().map(mask).collect()
}

/// Whether two texts differ only in spaces, comments, and the case and quotes of words.
pub fn is_same_sql(one: &str, other: &str) -> bool {
    let tokens = |text| {
        let tokens = bare_tokens(text).map_err(|_| text)?;
        Ok::<_, &str>(Vec::from_iter(tokens.into_iter().filter_map(|token| match token {
            Token::Whitespace(_) => None,
            Token::Word(word) => Some(word.value.to_ascii_lowercase()),
            token => Some(token.to_string()),
        })))
    };
    tokens(one) == tokens(other)
}

/// The position of a subquery in a text that failed to parse.
fn query(text: &str) -> Option<Location> {
    let tokens = tokenize(text).ok()?;
    let is_query =
        |token: &&TokenWithSpan| matches!(&token.token, Token::Word(Word { keyword: Keyword::SELECT, .. }));
    tokens.iter().find(is_query).map(|token| token.span.start)
}

fn end(parser: &Parser<'_>) -> Result<()> {
    let next = parser.peek_token();
    match next.token {
        Token::EOF => Ok(()),
        token => Err(Error::invalid(format!("unexpected `{token}`{}", position(next.span.start)))),
    }
}

fn explain(error: ParserError, text: &str) -> Error {
    if text.trim().is_empty() {
        return Error::invalid("the expression is empty");
    }
    match query(text).filter(|_| error != ParserError::RecursionLimitExceeded) {
        Some(query) => Error::invalid(format!("subqueries are not supported{}", position(query))),
        None => syntax_error(error),
    }
}

/// sqlparser writes positions as " at Line: 1, Column: 5".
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
