//! Parses statements: `SELECT`, `EXPLAIN`, `SHOW TABLES` and `DESCRIBE`.
//!
//! sqlparser reads only the expressions, and the recursive descent parser in this file reads the clauses
//! between them. sqlparser's own statements have many clauses that are not supported here, and each would
//! have to be rejected explicitly. This way, a clause that is not listed here is a syntax error, and cannot
//! be silently ignored.
//!
//! The result is syntax only. `Select::compile` resolves its names and checks its types.

use std::{collections::BTreeSet, sync::Arc};

use embergrid_base::row::WindowsName;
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

/// The hint of a syntax error.
const GRAMMAR: &str = "a statement is [EXPLAIN] SELECT [DISTINCT] .. [FROM map | FROM (SELECT ..)] \
    [JOIN windows('MAP.ENTITY')] [WHERE ..] [GROUP BY ..] [HAVING ..] [ORDER BY ..] [LIMIT n] [OFFSET n], \
    SHOW TABLES, or DESCRIBE map";
/// The hint for SQL that is valid but not supported, such as a join.
const ONE_MAP: &str = "a query reads one map, or one subquery over a map, as in FROM (SELECT .. LIMIT 200), \
    and joins only windows('MAP.ENTITY'); in Python, `grid.duckdb()` gives a DuckDB connection in which every \
    map is a table";
/// The qualifier of a subquery without an alias.
const UNNAMED_SUBQUERY: &str = "subquery";
/// The most joins of one statement. Each reads further records for every row.
const MAX_JOINS: usize = 8;
/// The words that are an alias only after `AS` or in quotes: they may begin a clause, or continue an
/// expression in other dialects.
const RESERVED: &str = "AND AS BY CROSS EXCEPT EXCLUDE FETCH FILTER FOR FROM FULL GROUP HAVING INNER \
    INTERSECT INTO ISNULL JOIN LEFT LIMIT NATURAL NOT NOTNULL NULL OFFSET ON OR ORDER OVER QUALIFY RIGHT \
    SELECT UNION USING WHERE WINDOW WITH";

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
    /// The name after `FROM`, here or in the subquery.
    pub map: Option<String>,
    /// The statement in `FROM (SELECT ..)`, which has no subquery itself.
    pub subquery: Option<Arc<ParsedSelect>>,
    /// The windows that are joined with the rows of that map: first those of the subquery, then its own.
    pub joins: Vec<ParsedJoin>,
    /// The names of the parameters that it uses.
    pub parameters: BTreeSet<String>,
    /// Whether it calls `predict`, which also reads the parameters that are named like its model's features.
    pub calls_predict: bool,
    /// The alias of the map or the subquery, as in `FROM payments p`.
    alias: Option<String>,
    /// Whether it is the subquery of another statement.
    pub(super) is_subquery: bool,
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
        let first_phase = self.subquery.as_deref().unwrap_or(self);
        first_phase.map.is_some() && first_phase.filter.is_none()
    }

    /// The name that qualifies a column, as `p` does in `p.amount`: the map's alias, or else its name.
    pub(super) fn qualifier(&self) -> Option<&str> {
        let name = if self.subquery.is_some() { Some(UNNAMED_SUBQUERY) } else { self.map.as_deref() };
        self.alias.as_deref().or(name)
    }
}

/// `JOIN windows('MAP.ENTITY') [[AS] alias]`.
#[derive(Clone, Debug)]
pub struct ParsedJoin {
    /// The name in the parentheses.
    pub windows: WindowsName,
    /// The name that qualifies its features, as `c` does in `c.views_1h`: its alias, or else the name of its
    /// map.
    pub qualifier: String,
    /// Whether it follows a subquery, rather than the name of a map.
    pub follows_subquery: bool,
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
    /// An expression, with the name of its column in the result.
    Named(String, Term),
}

/// An expression with its text, in which each run of spaces and comments is one space.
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
        let mut clauses = Clauses { parser: parser(text, &dialect)?, is_in_subquery: false };
        clauses.reject_windows()?;

        // A join or a subquery causes a syntax error. Naming the construct is more helpful than that error.
        clauses.statement().map_err(|error| clauses.join_or_subquery_error().unwrap_or(error))
    }
}

/// The remedy if a statement begins with `verb` and would change something, which no statement can.
fn hint_for_write(verb: &Token) -> Option<&'static str> {
    let is_any = |verbs: &[&str]| verbs.iter().any(|word| is_word(verb, word));

    if is_any(&["INSERT", "UPDATE", "MERGE", "DELETE", "TRUNCATE"]) {
        Some(
            "SQL only reads: write with `embergrid map put`, `embergrid job update` or `embergrid map remove`",
        )
    } else if is_any(&["CREATE", "ALTER"]) {
        Some("SQL only reads: a table is called a map here, which you define in a file for `embergrid apply`")
    } else if is_any(&["DROP"]) {
        Some("SQL only reads: a table is called a map here, which you delete with `embergrid map drop`")
    } else {
        None
    }
}

/// The parser of a statement's clauses. A method that is named after a part of the grammar reads that part.
struct Clauses<'a> {
    /// Holds the tokens and the position in them, and reads the expressions.
    parser: Parser<'a>,
    /// Whether the position is within the parentheses of `FROM (SELECT ..)`.
    is_in_subquery: bool,
}

impl Clauses<'_> {
    fn statement(&mut self) -> Result<Statement> {
        let statement = if self.accept("SHOW") {
            self.expect("TABLES")?;
            Statement::ShowTables
        } else if self.accept("DESCRIBE") || self.accept("DESC") {
            Statement::Describe(self.map_name()?)
        } else if let Some(hint) = hint_for_write(self.peek()) {
            return Err(self.expected("SELECT").hint(hint));
        } else if self.accept("EXPLAIN") {
            Statement::Explain(self.select()?.into())
        } else {
            Statement::Select(self.select()?.into())
        };

        let _ = self.parser.consume_token(&Token::SemiColon);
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

        let mut map = None;
        let mut subquery = None;
        if self.is_in_subquery {
            self.expect("FROM")?;
            map = Some(self.map_name()?);
        } else if self.accept("FROM") {
            subquery = self.subquery()?;
            map = match &subquery {
                Some(subquery) => subquery.map.clone(),
                None => Some(self.map_name()?),
            };
        }
        let alias = if map.is_some() { self.alias("a name for the map")? } else { None };
        let joins = if map.is_some() { self.joins(subquery.as_deref())? } else { Vec::new() };
        // `FROM a, b` is a join too.
        if *self.peek() == Token::Comma {
            return Err(unsupported("joins of maps", self.parser.peek_token_ref()));
        }

        let filter = self.term_after("WHERE")?;
        let group_by = self.group_by()?;
        let having = self.term_after("HAVING")?;
        let order_by = self.order_by()?;

        // `OFFSET` may stand before or after the limit.
        let mut offset = self.offset()?;
        let limit = self.limit()?;
        if offset.is_none() {
            offset = self.offset()?;
        }

        Ok(ParsedSelect {
            map,
            subquery,
            joins,
            parameters: self.parameters(),
            calls_predict: self.has_called("predict"),
            alias,
            is_subquery: self.is_in_subquery,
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

    /// `[(SELECT ..)]`.
    fn subquery(&mut self) -> Result<Option<Arc<ParsedSelect>>> {
        if !self.parser.consume_token(&Token::LParen) {
            return Ok(None);
        }

        self.is_in_subquery = true;
        let select = self.select()?;
        self.is_in_subquery = false;

        if !self.parser.consume_token(&Token::RParen) {
            return Err(self.expected("`)` after the subquery"));
        }
        Ok(Some(select.into()))
    }

    /// The names of the placeholders `:name` that have been read so far.
    fn parameters(&self) -> BTreeSet<String> {
        (0..self.parser.index())
            .filter_map(|index| match &self.parser.token_at(index).token {
                Token::Placeholder(placeholder) => placeholder.strip_prefix(':').map(str::to_owned),
                _ => None,
            })
            .collect()
    }

    /// Whether a call of this function has been read so far.
    fn has_called(&self, function: &str) -> bool {
        let mut follows_name = false;
        for index in 0..self.parser.index() {
            match &self.parser.token_at(index).token {
                Token::Whitespace(_) => {}
                Token::LParen if follows_name => return true,
                Token::Word(word) => follows_name = word.value.eq_ignore_ascii_case(function),
                _ => follows_name = false,
            }
        }
        false
    }

    /// `*`, `qualifier.*` or `expression [[AS] name]`.
    fn item(&mut self) -> Result<Item> {
        if let [Token::Word(qualifier), Token::Period, Token::Mul] = self.parser.peek_tokens() {
            for _ in 0..3 {
                self.parser.advance_token();
            }
            return Ok(Item::Wildcard(Some(qualifier.value)));
        }
        if self.parser.consume_token(&Token::Mul) {
            return Ok(Item::Wildcard(None));
        }

        let term = self.term()?;
        let name = self.alias("a name for the column")?.unwrap_or_else(|| default_name(&term));
        Ok(Item::Named(name, term))
    }

    fn map_name(&mut self) -> Result<String> {
        let name = self.name("the name of a map")?;
        // Without quotes, `my-map` is three tokens.
        if *self.peek() == Token::Minus {
            return Err(self
                .expected("a clause")
                .hint("put a name with a hyphen in double quotes: FROM \"my-map\""));
        }
        Ok(name)
    }

    /// `[[AS] name]`. `expected` describes the name, for the error if none follows `AS`.
    fn alias(&mut self, expected: &str) -> Result<Option<String>> {
        if self.accept("AS") || is_unreserved_word(self.peek()) {
            Ok(Some(self.name(expected)?))
        } else {
            Ok(None)
        }
    }

    /// `[JOIN windows('MAP.ENTITY') [[AS] name]] ..`. The result begins with the joins of the `subquery` that
    /// these follow.
    fn joins(&mut self, subquery: Option<&ParsedSelect>) -> Result<Vec<ParsedJoin>> {
        let mut joins = subquery.map(|subquery| subquery.joins.clone()).unwrap_or_default();
        while self.accept_join()? {
            self.expect("windows")?;
            let [Token::LParen, Token::SingleQuotedString(name), Token::RParen] = self.parser.peek_tokens()
            else {
                return Err(self.expected("the name of windows, such as ('clicks.item')"));
            };
            for _ in 0..3 {
                self.parser.advance_token();
            }

            let windows: WindowsName = name.parse()?;
            let qualifier = self.alias("a name for the windows")?.unwrap_or_else(|| windows.map.clone());
            joins.push(ParsedJoin { windows, qualifier, follows_subquery: subquery.is_some() });

            if is_word(self.peek(), "ON") || is_word(self.peek(), "USING") {
                let at = position(self.parser.peek_token_ref().span.start);
                return Err(Error::invalid(format!("a join of windows has no condition{at}"))
                    .hint("leave it out: each row gets the windows of the entity that is its key"));
            }
        }

        if joins.len() > MAX_JOINS {
            return Err(Error::invalid(format!("a query has at most {MAX_JOINS} joins")));
        }
        Ok(joins)
    }

    /// `[[INNER | LEFT [OUTER]] JOIN]`. All mean the same, because every key has windows, if only empty ones.
    fn accept_join(&mut self) -> Result<bool> {
        if self.accept("LEFT") {
            self.accept("OUTER");
        } else if !self.accept("INNER") {
            return Ok(self.accept("JOIN"));
        }
        self.expect("JOIN")?;
        Ok(true)
    }

    /// `[GROUP BY ALL | GROUP BY term, ..]`.
    fn group_by(&mut self) -> Result<GroupBy> {
        if !self.accept("GROUP") {
            return Ok(GroupBy::Terms(Vec::new()));
        }
        self.expect("BY")?;

        if self.accept("ALL") {
            return Ok(GroupBy::All);
        }
        Ok(GroupBy::Terms(self.list(Self::term)?))
    }

    /// `[ORDER BY ALL direction | ORDER BY term direction, ..]`.
    fn order_by(&mut self) -> Result<OrderBy> {
        if !self.accept("ORDER") {
            return Ok(OrderBy::Terms(Vec::new()));
        }
        self.expect("BY")?;

        if self.accept("ALL") {
            return Ok(OrderBy::All(self.direction()?));
        }
        let terms = self.list(|clauses| Ok((clauses.term()?, clauses.direction()?)))?;
        Ok(OrderBy::Terms(terms))
    }

    /// `[ASC | DESC] [NULLS FIRST | NULLS LAST]`.
    fn direction(&mut self) -> Result<Direction> {
        let is_descending = !self.accept("ASC") && self.accept("DESC");
        let nulls_first = if !self.accept("NULLS") || self.accept("LAST") {
            false
        } else if self.accept("FIRST") {
            true
        } else {
            return Err(self.expected("FIRST or LAST"));
        };
        Ok(Direction { is_descending, nulls_first })
    }

    /// `[LIMIT n | LIMIT ALL | FETCH FIRST n ROWS ONLY]`.
    fn limit(&mut self) -> Result<Option<Term>> {
        if self.accept("FETCH") {
            self.accept_any(&["FIRST", "NEXT"]);
            // `FETCH FIRST ROW ONLY` has no number, and means one row.
            let rows = if self.accept_any(&["ROW", "ROWS"]) {
                Term { tree: Expr::value(Value::Number("1".into(), false)).into(), text: "1".into() }
            } else {
                self.rows()?
            };
            self.expect("ONLY")?;
            return Ok(Some(rows));
        }

        if self.accept("LIMIT") && !self.accept("ALL") { Ok(Some(self.term()?)) } else { Ok(None) }
    }

    /// `[OFFSET n [ROW | ROWS]]`.
    fn offset(&mut self) -> Result<Option<Term>> {
        if self.accept("OFFSET") { Ok(Some(self.rows()?)) } else { Ok(None) }
    }

    /// `n [ROW | ROWS]`.
    fn rows(&mut self) -> Result<Term> {
        let count = self.term()?;
        self.accept_any(&["ROWS", "ROW"]);
        Ok(count)
    }

    /// `[keyword expression]`.
    fn term_after(&mut self, keyword: &str) -> Result<Option<Term>> {
        if self.accept(keyword) { Ok(Some(self.term()?)) } else { Ok(None) }
    }

    /// An expression, with its text.
    fn term(&mut self) -> Result<Term> {
        // In `SELECT a, FROM map`, sqlparser would take `FROM` for the name of a column.
        if is_word(self.peek(), "FROM") {
            return Err(self.expected("an expression"));
        }
        let start = self.parser.index();
        let tree = Arc::new(self.parser.parse_expr().map_err(syntax_error)?);

        // Put the text together from the tokens that the expression has consumed.
        let mut text = String::new();
        for index in start..self.parser.index() {
            match &self.parser.token_at(index).token {
                Token::Whitespace(_) | Token::EOF if text.ends_with(' ') => {}
                Token::Whitespace(_) | Token::EOF => text.push(' '),
                token => text.push_str(&token.to_string()),
            }
        }
        Ok(Term { tree, text: text.trim().into() })
    }

    /// Any word, with or without quotes. `expected` describes it, for the error if there is none.
    fn name(&mut self, expected: &str) -> Result<String> {
        let Token::Word(word) = self.peek() else { return Err(self.expected(expected)) };
        let name = word.value.clone();
        self.parser.advance_token();
        Ok(name)
    }

    /// One or more elements, separated by commas.
    fn list<T>(&mut self, element: fn(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        let mut list = vec![element(self)?];
        while self.parser.consume_token(&Token::Comma) {
            list.push(element(self)?);
        }
        Ok(list)
    }

    fn peek(&self) -> &Token {
        &self.parser.peek_token_ref().token
    }

    /// Consumes the next token if it is this keyword, and returns whether it was.
    fn accept(&mut self, keyword: &str) -> bool {
        let is_next = is_word(self.peek(), keyword);
        if is_next {
            self.parser.advance_token();
        }
        is_next
    }

    /// Consumes the next token if it is one of these keywords, and returns whether it was.
    fn accept_any(&mut self, keywords: &[&str]) -> bool {
        keywords.iter().any(|keyword| self.accept(keyword))
    }

    /// Consumes a keyword, or fails if it is not next.
    fn expect(&mut self, keyword: &str) -> Result<()> {
        if self.accept(keyword) { Ok(()) } else { Err(self.expected(keyword)) }
    }

    /// The syntax error for finding the next token in place of `what`.
    fn expected(&self, what: &str) -> Error {
        let next = self.parser.peek_token_ref();
        let found = match &next.token {
            Token::EOF => "the end of the query".to_owned(),
            token => format!("`{}`{}", shown_name(&token.to_string()), position(next.span.start)),
        };
        Error::invalid(format!("expected {what}, found {found}")).hint(GRAMMAR)
    }

    /// All tokens of the statement without the spaces, wherever the parser stands.
    fn tokens(&self) -> impl Iterator<Item = &TokenWithSpan> {
        (0..)
            .map(|index| self.parser.token_at(index))
            .filter(|next| !matches!(next.token, Token::Whitespace(_)))
            .take_while(|next| !matches!(next.token, Token::EOF | Token::SemiColon))
    }

    /// Rejects window functions, which are recognised by `) OVER`.
    fn reject_windows(&self) -> Result<()> {
        for (first, next) in self.tokens().zip(self.tokens().skip(1)) {
            if first.token == Token::RParen && is_word(&next.token, "OVER") {
                return Err(unsupported("window functions", next));
            }
        }
        Ok(())
    }

    /// The error for a statement that joins a map or has a misplaced `SELECT`; `None` if it has neither.
    fn join_or_subquery_error(&self) -> Option<Error> {
        for (first, next) in self.tokens().zip(self.tokens().skip(1)) {
            if is_word(&first.token, "JOIN") && !is_word(&next.token, "windows") {
                return Some(unsupported("joins of maps", first));
            }
        }

        // The statement may have one subquery, directly after `FROM (`.
        let tokens: Vec<&TokenWithSpan> = self.tokens().collect();
        let follows_from = |index: usize| match tokens[..index] {
            [.., from, open] => is_word(&from.token, "FROM") && open.token == Token::LParen,
            _ => false,
        };
        let mut selects = (0..tokens.len()).filter(|index| is_word(&tokens[*index].token, "SELECT"));
        let second = selects.nth(1)?;
        let misplaced = if follows_from(second) { selects.next()? } else { second };
        Some(unsupported("unions, nested subqueries and subqueries outside of FROM", tokens[misplaced]))
    }
}

/// The name of a result column that has no alias: that of the column which it reads, or else the text of its
/// expression.
fn default_name(term: &Term) -> String {
    match &*term.tree {
        Expr::Identifier(name) => name.value.clone(),
        Expr::CompoundIdentifier(names) => match names.as_slice() {
            // `__model.NAME`, the version of the model that has scored the row, keeps its prefix.
            [.., model, binding] if model.value == "__model" => format!("__model.{}", binding.value),
            names => names.last().map(|name| name.value.clone()).unwrap_or_default(),
        },
        _ => term.text.to_string(),
    }
}

/// Whether a token is this keyword, in any case. A word in quotes is always a name.
fn is_word(token: &Token, keyword: &str) -> bool {
    let Token::Word(word) = token else { return false };
    word.quote_style.is_none() && word.value.eq_ignore_ascii_case(keyword)
}

/// Whether a token can be an alias without `AS`.
fn is_unreserved_word(token: &Token) -> bool {
    matches!(token, Token::Word(_)) && !RESERVED.split(' ').any(|keyword| is_word(token, keyword))
}

fn unsupported(what: &str, token: &TokenWithSpan) -> Error {
    Error::invalid(format!("{what} are not supported{}", position(token.span.start))).hint(ONE_MAP)
}
