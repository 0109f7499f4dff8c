//! Paths of fields: `total.value`, `items[1].sku`, `"odd name"`, `@key.id`.
//!
//! Each path becomes one name before the expression is parsed, so that its members may be keywords.

use std::{cell::RefCell, collections::BTreeMap, fmt};

use embergrid_types::{Error, Result};
use sqlparser::{
    ast::Ident,
    keywords::Keyword,
    tokenizer::{Location, Token, TokenWithSpan, Word},
};

use crate::expr::{node::Node, parse::position, value::Type};

/// The most steps of a path. It bounds the recursion of readers.
const MAX_STEPS: usize = 32;

/// The place of a value in a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldPath {
    /// The part in which the steps begin.
    pub part: Part,
    /// The steps. Those of the value and of the headers begin with a member.
    pub steps: Vec<Step>,
}

/// A part of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The record's own fields.
    Value,
    /// `@key`
    Key,
    /// `@headers`
    Headers,
    /// `@time`
    Time,
    /// `@topic`
    Topic,
    /// `@id`
    Id,
}

/// A step into a nested value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The member of an object, or the entry of a map.
    Member(String),
    /// The element of an array, counted from 1.
    Element(usize),
}

impl Part {
    /// The part's name in expressions. That of the value is empty.
    pub fn name(self) -> &'static str {
        match self {
            Part::Value => "",
            Part::Key => "@key",
            Part::Headers => "@headers",
            Part::Time => "@time",
            Part::Topic => "@topic",
            Part::Id => "@id",
        }
    }
}

impl FieldPath {
    /// The field of the value that has exactly this name.
    pub fn named(name: &str) -> Self {
        FieldPath { part: Part::Value, steps: vec![Step::Member(name.to_owned())] }
    }

    /// The part of this name, or else a field such as Logstash's `@timestamp`.
    fn after_at_sign(word: &str) -> Self {
        let name = format!("@{word}");
        let parts = [Part::Key, Part::Headers, Part::Time, Part::Topic, Part::Id];
        let part = parts.into_iter().find(|part| part.name() == name);
        part.map_or_else(|| FieldPath::named(&name), |part| FieldPath { part, steps: Vec::new() })
    }
}

/// `.member` or `[element]`, without quotes.
impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Step::Member(name) => write!(f, ".{name}"),
            Step::Element(number) => write!(f, "[{number}]"),
        }
    }
}

/// The paths of one expression.
#[derive(Default)]
pub(in crate::expr) struct Paths {
    by_start: BTreeMap<Location, FieldPath>,
    /// The distinct fields that the compiler has met.
    slots: RefCell<Vec<FieldPath>>,
}

impl Paths {
    /// Replaces each path of several tokens with a quoted name, and likewise a keyword that is the whole
    /// expression.
    pub(super) fn extract(tokens: &mut Vec<TokenWithSpan>) -> Result<Self> {
        let mut paths = Paths::default();
        let is_one_name = matches!(&tokens[..], [TokenWithSpan { token: Token::Word(word), .. }]
            if !matches!(word.keyword, Keyword::TRUE | Keyword::FALSE | Keyword::NULL));
        for at in 0.. {
            let Some(start) = tokens.get(at).map(|token| token.span.start) else { break };
            let refuse = |(what, hint): Refusal| {
                Error::invalid(format!("the field{} {what}", position(start))).hint(hint)
            };
            if let Some((path, len)) = leading_path(&tokens[at..]).map_err(refuse)?
                && (len > 1 || is_one_name)
            {
                let written: String = tokens[at..at + len].iter().map(ToString::to_string).collect();
                tokens.drain(at + 1..at + len);
                tokens[at].token = Token::make_word(&written, Some('"'));
                paths.by_start.insert(start, path);
            }
        }
        Ok(paths)
    }

    /// The slot that a name reads, and its type.
    pub(in crate::expr) fn resolve(&self, name: &Ident) -> (Node, Type) {
        let path =
            self.by_start.get(&name.span.start).cloned().unwrap_or_else(|| FieldPath::named(&name.value));
        let value_type = if path.part == Part::Time { Type::Timestamp } else { Type::Unknown };
        let mut slots = self.slots.borrow_mut();
        let slot = slots.iter().position(|known| *known == path).unwrap_or(slots.len());
        if slot == slots.len() {
            slots.push(path);
        }
        (Node::Slot(slot), value_type)
    }

    pub(super) fn into_fields(self) -> Vec<FieldPath> {
        self.slots.into_inner()
    }
}

/// The fault of a path, and its remedy.
type Refusal = (&'static str, &'static str);

/// The path that the tokens begin with, and the number of its tokens.
fn leading_path(tokens: &[TokenWithSpan]) -> std::result::Result<Option<(FieldPath, usize)>, Refusal> {
    let three_from = |at: usize| [at, at + 1, at + 2].map(|at| tokens.get(at).map(|next| &next.token));
    let (mut path, mut len) = match three_from(0) {
        [Some(Token::AtSign), Some(Token::Word(word)), _] => (FieldPath::after_at_sign(&word.value), 2),
        [Some(Token::Word(word)), ..] => (FieldPath::named(&word.value), 1),
        _ => return Ok(None),
    };
    loop {
        let (step, step_len) = match three_from(len) {
            [Some(Token::Period), Some(Token::Word(word)), _] => (Step::Member(word.value.clone()), 2),
            [Some(Token::LBracket), Some(Token::SingleQuotedString(name)), Some(Token::RBracket)] => {
                (Step::Member(name.clone()), 3)
            }
            [Some(Token::LBracket), Some(Token::Number(digits, _)), Some(Token::RBracket)]
                if let Ok(number @ 1..) = digits.parse::<usize>() =>
            {
                (Step::Element(number), 3)
            }
            [Some(Token::LBracket), ..] => {
                return Err(("has an invalid index", "elements are counted from 1, as in `items[1]`"));
            }
            [Some(Token::Minus), Some(Token::Word(Word { quote_style: None, .. })), _] => {
                return Err((
                    "has a hyphen",
                    "quote a name, as in `\"user-agent\"`, or put spaces around a minus",
                ));
            }
            _ => break,
        };
        path.steps.push(step);
        len += step_len;
    }
    match (path.part, &path.steps[..]) {
        (Part::Headers, [] | [Step::Element(_), ..]) => Err(("names no header", "write `@headers.NAME`")),
        (Part::Time | Part::Topic | Part::Id, [_, ..]) => {
            Err(("has no members or elements", "take a part of a text with `split_part(@topic, '/', 2)`"))
        }
        (_, steps) if steps.len() > MAX_STEPS => Err(("is nested too deeply", "a path has at most 32 steps")),
        _ => Ok(Some((path, len))),
    }
}
