//! The syntax of `SELECT`.
//!
//! sqlparser reads the expressions, and this file the clauses between them. So a clause that is not listed here is a syntax
//! error, and cannot be ignored.

use std::sync::Arc;

use sqlparser::{
    ast::Expr,
    keywords::Keyword,
    parser::Parser,
    tokenizer::{Token, TokenWithSpan},
};

use super::{
    parse::{Sql, parser, position, syntax_error},
    select::Direction,
};
use embergrid_base::types::{Error, Result, shown_name};

const GRAMMAR: &str = "a query is [EXPLAIN] SELECT [DISTINCT] .. FROM map [WHERE ..] [GROUP BY ..] [HAVING ..] [ORDER BY ..] [LIMIT n]";
const ONE_MAP: &str = "a query reads one map: combine results in DuckDB, which reads `grid.sql(..)` in Python, \
                       or copy the maps to a database with sinks";

/// A parsed `SELECT`, whose names are not resolved yet.
#[derive(Debug)]
pub struct Statement {
    /// The name after `FROM`.
    pub map: String,
    /// Whether it begins with `EXPLAIN`.
    pub is_explain: bool,
    pub(super) is_distinct: bool,
    pub(super) items: Vec<Item>,
    pub(super) filter: Option<Term>,
    pub(super) group_by: Vec<Term>,
    pub(super) having: Option<Term>,
    pub(super) order_by: Vec<(Term, Direction)>,
    pub(super) limit: Option<u64>,
}

/// An element of the select list.
#[derive(Debug)]
pub(super) enum Item {
    Wildcard,
    Named(String, Term),
}

/// An expression with its text.
#[derive(Clone, Debug)]
pub(super) struct Term {
    pub(super) tree: Arc<Expr>,
    pub(super) text: Arc<str>,
}

impl Statement {
    /// Parses one statement, within the limits of one expression. A final `;` is optional.
    ///
    /// # Errors
    /// `invalid`, with the position, for a syntax error and for all SQL that is not supported.
    pub fn parse(text: &str) -> Result<Statement> {
        let dialect = Sql::default();
        let mut clauses = Clauses(parser(text, &dialect)?);
        clauses.statement().map_err(|error| clauses.second_source().unwrap_or(error))
    }
}

struct Clauses<'a>(Parser<'a>);

impl Clauses<'_> {
    fn statement(&mut self) -> Result<Statement> {
        let is_explain = self.accept("EXPLAIN");
        self.expect("SELECT")?;
        let statement = Statement {
            is_explain,
            is_distinct: self.accept("DISTINCT"),
            items: self.list(Self::item)?,
            map: self.map()?,
            filter: self.accept("WHERE").then(|| self.term()).transpose()?,
            group_by: self.list_by("GROUP", Self::term)?,
            having: self.accept("HAVING").then(|| self.term()).transpose()?,
            order_by: self.list_by("ORDER", |clauses| Ok((clauses.term()?, clauses.direction()?)))?,
            limit: self.accept("LIMIT").then(|| self.limit()).transpose()?,
        };
        let _ = self.0.consume_token(&Token::SemiColon);
        if *self.peek() == Token::EOF { Ok(statement) } else { Err(self.expected("the end of the query")) }
    }

    fn item(&mut self) -> Result<Item> {
        if self.0.consume_token(&Token::Mul) {
            return Ok(Item::Wildcard);
        }
        let term = self.term()?;
        let has_alias = self.accept("AS")
            || matches!(self.peek(), Token::Word(word) if word.keyword == Keyword::NoKeyword);
        let name = match &*term.tree {
            _ if has_alias => self.name("a name for the column")?,
            Expr::Identifier(name) => name.value.clone(),
            _ => term.text.to_string(),
        };
        Ok(Item::Named(name, term))
    }

    fn map(&mut self) -> Result<String> {
        self.expect("FROM")?;
        let name = self.name("the name of a map")?;
        match self.peek() {
            Token::Comma => Err(unsupported("joins", self.0.peek_token_ref())),
            Token::Minus => Err(self
                .expected("a clause")
                .hint("put a name with a hyphen in double quotes: FROM \"my-map\"")),
            _ => Ok(name),
        }
    }

    fn direction(&mut self) -> Result<Direction> {
        let is_descending = !self.accept("ASC") && self.accept("DESC");
        let nulls_first = self.accept("NULLS") && !self.accept("LAST");
        if nulls_first && !self.accept("FIRST") {
            return Err(self.expected("FIRST or LAST"));
        }
        Ok(Direction { is_descending, nulls_first })
    }

    fn limit(&mut self) -> Result<u64> {
        let rows = if let Token::Number(digits, _) = self.peek() { digits.parse().ok() } else { None };
        rows.inspect(|_| self.0.advance_token()).ok_or_else(|| self.expected("a number of rows"))
    }

    fn term(&mut self) -> Result<Term> {
        if is_word(self.peek(), "FROM") {
            return Err(self.expected("an expression"));
        }
        let start = self.0.index();
        let tree = Arc::new(self.0.parse_expr().map_err(syntax_error)?);
        let mut text = String::new();
        for at in start..self.0.index() {
            match &self.0.token_at(at).token {
                Token::Whitespace(_) | Token::EOF if text.ends_with(' ') => {}
                Token::Whitespace(_) | Token::EOF => text.push(' '),
                token => text.push_str(&token.to_string()),
            }
        }
        Ok(Term { tree, text: text.trim().into() })
    }

    fn name(&mut self, expected: &str) -> Result<String> {
        let Token::Word(word) = self.peek() else { return Err(self.expected(expected)) };
        let name = word.value.clone();
        self.0.advance_token();
        Ok(name)
    }

    fn list<T>(&mut self, element: fn(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        let mut list = vec![element(self)?];
        while self.0.consume_token(&Token::Comma) {
            list.push(element(self)?);
        }
        Ok(list)
    }

    /// The elements after `clause BY`; none if the clause is absent.
    fn list_by<T>(&mut self, clause: &str, element: fn(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        if !self.accept(clause) {
            return Ok(Vec::new());
        }
        self.expect("BY")?;
        self.list(element)
    }

    fn peek(&self) -> &Token {
        &self.0.peek_token_ref().token
    }

    fn accept(&mut self, keyword: &str) -> bool {
        let is_next = is_word(self.peek(), keyword);
        if is_next {
            self.0.advance_token();
        }
        is_next
    }

    fn expect(&mut self, keyword: &str) -> Result<()> {
        if self.accept(keyword) { Ok(()) } else { Err(self.expected(keyword)) }
    }

    fn expected(&self, what: &str) -> Error {
        let next = self.0.peek_token_ref();
        let found = match &next.token {
            Token::EOF => "the end of the query".to_owned(),
            token => format!("`{}`{}", shown_name(&token.to_string()), position(next.span.start)),
        };
        Error::invalid(format!("expected {what}, found {found}")).hint(GRAMMAR)
    }

    /// The refusal of a join or a second `SELECT`, which says more than the syntax error that they cause.
    fn second_source(&self) -> Option<Error> {
        let tokens = (0..).map(|at| self.0.token_at(at));
        let tokens = tokens.take_while(|next| !matches!(next.token, Token::EOF | Token::SemiColon));
        let all = |keyword| tokens.clone().filter(move |next| is_word(&next.token, keyword));
        let join = all("JOIN").next().map(|at| unsupported("joins", at));
        join.or_else(|| all("SELECT").nth(1).map(|at| unsupported("subqueries and unions", at)))
    }
}

fn is_word(token: &Token, keyword: &str) -> bool {
    matches!(token, Token::Word(word) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case(keyword))
}

fn unsupported(what: &str, at: &TokenWithSpan) -> Error {
    Error::invalid(format!("{what} are not supported{}", position(at.span.start))).hint(ONE_MAP)
}
