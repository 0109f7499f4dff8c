//! The syntax of statements.
//!
//! sqlparser reads the expressions, and this file the clauses between them. So a clause that is not listed
//! here is a syntax error, and cannot be ignored.

use std::{collections::BTreeSet, sync::Arc};

use embergrid_types::{Error, Result, shown_name};
use sqlparser::{
    ast::{Expr, Value},
    parser::Parser,
    tokenizer::{Token, TokenWithSpan},
};

use super::{
    parse::{Sql, parser, position, syntax_error},
    select::Direction,
};

const GRAMMAR: &str = "a statement is [EXPLAIN] SELECT [DISTINCT] .. [FROM map] [WHERE ..] [GROUP BY ..] [HAVING ..] [ORDER BY ..] \
                       [LIMIT n] [OFFSET n], SHOW TABLES, or DESCRIBE map";
const ONE_MAP: &str = "a query reads one map: in Python, `grid.duckdb()` gives a DuckDB connection in which every map is a table";
/// The words that are an alias only after `AS` or in quotes: they may begin a clause, or continue an
/// expression in other dialects.
const RESERVED: &str = "AND AS BY CROSS EXCEPT EXCLUDE FETCH FILTER FOR FROM FULL GROUP HAVING INNER INTERSECT INTO ISNULL JOIN LEFT \
                        LIMIT NATURAL NOT NOTNULL NULL OFFSET ON OR ORDER OVER QUALIFY RIGHT SELECT UNION USING WHERE WINDOW WITH";

/// A parsed statement.
#[derive(Debug)]
pub enum Statement {
    /// `SELECT`.
    Select(Arc<ParsedSelect>),
    /// `EXPLAIN SELECT`.
    Explain(Arc<ParsedSelect>),
    /// `SHOW TABLES`.
    ShowTables,
    /// `DESCRIBE`, with the name of a map.
    Describe(String),
}

/// A `SELECT` whose names are not resolved yet.
#[derive(Debug)]
pub struct ParsedSelect {
    /// The name after `FROM`.
    pub map: Option<String>,
    /// The names of the parameters that it uses.
    pub parameters: BTreeSet<String>,
    /// Whether it calls `predict`, which also reads the parameters that are named like its model's features.
    pub calls_predict: bool,
    alias: Option<String>,
    pub(super) is_distinct: bool,
    pub(super) items: Vec<Item>,
    pub(super) filter: Option<Term>,
    pub(super) group_by: GroupBy,
    pub(super) having: Option<Term>,
    pub(super) order_by: OrderBy,
    pub(super) limit: Option<Term>,
    pub(super) offset: Option<Term>,
}

impl ParsedSelect {
    /// Whether it reads all rows of a map, whatever its parameters are.
    pub fn is_full_scan(&self) -> bool {
        self.map.is_some() && self.filter.is_none()
    }

    /// The name by which its expressions know the map.
    pub(super) fn qualifier(&self) -> Option<&str> {
        self.alias.as_deref().or(self.map.as_deref())
    }
}

#[derive(Debug)]
pub(super) enum GroupBy {
    /// Empty without the clause.
    Terms(Vec<Term>),
    /// `GROUP BY ALL`: the elements of the select list that have no aggregate.
    All,
}

#[derive(Debug)]
pub(super) enum OrderBy {
    /// Empty without the clause.
    Terms(Vec<(Term, Direction)>),
    /// `ORDER BY ALL`: the columns of the result, from the left.
    All(Direction),
}

/// An element of the select list.
#[derive(Debug)]
pub(super) enum Item {
    /// `*`, or `qualifier.*`.
    Wildcard(Option<String>),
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
        clauses.refuse_windows()?;
        clauses.statement().map_err(|error| clauses.second_source().unwrap_or(error))
    }
}

struct Clauses<'a>(Parser<'a>);

impl Clauses<'_> {
    fn statement(&mut self) -> Result<Statement> {
        let statement = if self.accept("SHOW") {
            self.expect("TABLES").map(|()| Statement::ShowTables)?
        } else if self.accept("DESCRIBE") || self.accept("DESC") {
            Statement::Describe(self.map()?)
        } else if ["INSERT", "UPDATE", "DELETE"].iter().any(|verb| is_word(self.peek(), verb)) {
            return Err(self.expected("SELECT").hint(
                "a statement only reads: write with `map put`, `execute`, `job update` or `map remove`",
            ));
        } else if self.accept("EXPLAIN") {
            Statement::Explain(self.select()?.into())
        } else {
            Statement::Select(self.select()?.into())
        };
        let _ = self.0.consume_token(&Token::SemiColon);
        if *self.peek() == Token::EOF { Ok(statement) } else { Err(self.expected("the end of the query")) }
    }

    fn select(&mut self) -> Result<ParsedSelect> {
        self.expect("SELECT")?;
        let is_distinct = !self.accept("ALL") && self.accept("DISTINCT");
        if is_distinct && is_word(self.peek(), "ON") {
            return Err(self
                .expected("an expression")
                .hint("in place of DISTINCT ON, write GROUP BY with `arg_max`"));
        }
        let items = self.list(Self::item)?;
        let map = self.accept("FROM").then(|| self.map()).transpose()?;
        let alias = if map.is_some() { self.alias("a name for the map")? } else { None };
        if *self.peek() == Token::Comma {
            return Err(unsupported("joins", self.0.peek_token_ref()));
        }
        let filter = self.accept("WHERE").then(|| self.term()).transpose()?;
        let group_by = match self.accept_by("GROUP")? {
            true if self.accept("ALL") => GroupBy::All,
            true => GroupBy::Terms(self.list(Self::term)?),
            false => GroupBy::Terms(Vec::new()),
        };
        let having = self.accept("HAVING").then(|| self.term()).transpose()?;
        let order_by = match self.accept_by("ORDER")? {
            true if self.accept("ALL") => OrderBy::All(self.direction()?),
            true => OrderBy::Terms(self.list(|clauses| Ok((clauses.term()?, clauses.direction()?)))?),
            false => OrderBy::Terms(Vec::new()),
        };
        let (limit, offset) = match self.offset()? {
            Some(offset) => (self.limit()?, Some(offset)),
            None => (self.limit()?, self.offset()?),
        };
        let parameters = self.parameters();
        Ok(ParsedSelect {
            map,
            parameters,
            calls_predict: self.has_called("predict"),
            alias,
            is_distinct,
            items,
            filter,
            group_by,
            having,
            order_by,
            limit,
            offset,
        })
    }

    /// The names of the placeholders `:name` that have been read so far.
    fn parameters(&self) -> BTreeSet<String> {
        let name = |at| match &self.0.token_at(at).token {
            Token::Placeholder(placeholder) => placeholder.strip_prefix(':').map(str::to_owned),
            _ => None,
        };
        (0..self.0.index()).filter_map(name).collect()
    }

    /// Whether a call of this function has been read so far.
    fn has_called(&self, function: &str) -> bool {
        let mut follows_name = false;
        for at in 0..self.0.index() {
            match &self.0.token_at(at).token {
                Token::Whitespace(_) => {}
                Token::LParen if follows_name => return true,
                Token::Word(word) => follows_name = word.value.eq_ignore_ascii_case(function),
                _ => follows_name = false,
            }
        }
        false
    }

    fn item(&mut self) -> Result<Item> {
        if let [Token::Word(qualifier), Token::Period, Token::Mul] = self.0.peek_tokens() {
            (0..3).for_each(|_| self.0.advance_token());
            return Ok(Item::Wildcard(Some(qualifier.value)));
        }
        if self.0.consume_token(&Token::Mul) {
            return Ok(Item::Wildcard(None));
        }
        let term = self.term()?;
        let name = match (self.alias("a name for the column")?, &*term.tree) {
            (Some(alias), _) => alias,
            (None, Expr::Identifier(name)) => name.value.clone(),
            (None, Expr::CompoundIdentifier(names)) => match names.as_slice() {
                [.., model, binding] if model.value == "__model" => format!("__model.{}", binding.value),
                names => names.last().map(|name| name.value.clone()).unwrap_or_default(),
            },
            (None, _) => term.text.to_string(),
        };
        Ok(Item::Named(name, term))
    }

    fn map(&mut self) -> Result<String> {
        let name = self.name("the name of a map")?;
        match self.peek() {
            Token::Minus => Err(self
                .expected("a clause")
                .hint("put a name with a hyphen in double quotes: FROM \"my-map\"")),
            _ => Ok(name),
        }
    }

    /// `[AS] name`.
    fn alias(&mut self, expected: &str) -> Result<Option<String>> {
        let is_free = |token: &Token| {
            matches!(token, Token::Word(_)) && !RESERVED.split(' ').any(|keyword| is_word(token, keyword))
        };
        (self.accept("AS") || is_free(self.peek())).then(|| self.name(expected)).transpose()
    }

    fn direction(&mut self) -> Result<Direction> {
        let is_descending = !self.accept("ASC") && self.accept("DESC");
        let nulls_first = self.accept("NULLS") && !self.accept("LAST");
        if nulls_first && !self.accept("FIRST") {
            return Err(self.expected("FIRST or LAST"));
        }
        Ok(Direction { is_descending, nulls_first })
    }

    /// `LIMIT n`, `LIMIT ALL` or `FETCH FIRST n ROWS ONLY`.
    fn limit(&mut self) -> Result<Option<Term>> {
        if self.accept("FETCH") {
            let _ = self.accept("FIRST") || self.accept("NEXT");
            let is_one = self.accept("ROW") || self.accept("ROWS");
            let one =
                || Term { tree: Expr::value(Value::Number("1".into(), false)).into(), text: "1".into() };
            let rows = if is_one { one() } else { self.rows()? };
            return self.expect("ONLY").map(|()| Some(rows));
        }
        (self.accept("LIMIT") && !self.accept("ALL")).then(|| self.term()).transpose()
    }

    fn offset(&mut self) -> Result<Option<Term>> {
        self.accept("OFFSET").then(|| self.rows()).transpose()
    }

    /// `n [ROW | ROWS]`.
    fn rows(&mut self) -> Result<Term> {
        self.term().inspect(|_| _ = self.accept("ROWS") || self.accept("ROW"))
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

    /// Takes `clause BY`, if that is next.
    fn accept_by(&mut self, clause: &str) -> Result<bool> {
        if self.accept(clause) { self.expect("BY").map(|()| true) } else { Ok(false) }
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

    /// The tokens of the statement, without spaces.
    fn tokens(&self) -> impl Iterator<Item = &TokenWithSpan> {
        let tokens =
            (0..).map(|at| self.0.token_at(at)).filter(|next| !matches!(next.token, Token::Whitespace(_)));
        tokens.take_while(|next| !matches!(next.token, Token::EOF | Token::SemiColon))
    }

    fn refuse_windows(&self) -> Result<()> {
        let mut pairs = self.tokens().zip(self.tokens().skip(1));
        let over = pairs.find(|(first, next)| first.token == Token::RParen && is_word(&next.token, "OVER"));
        over.map_or(Ok(()), |(_, over)| Err(unsupported("window functions", over)))
    }

    /// The refusal of a join or a second `SELECT`, which says more than the syntax error that they cause.
    fn second_source(&self) -> Option<Error> {
        let all = |keyword| self.tokens().filter(move |next| is_word(&next.token, keyword));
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
