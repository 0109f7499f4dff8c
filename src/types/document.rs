//! Reads the TOML documents that users write, such as schema files, or the same in JSON.
//!
//! A document's size is checked before it is parsed. The parser's errors are reworded: they name the line,
//! suggest the nearest key, and avoid quoting what may be a password.

use std::borrow::Cow;

use serde::de::DeserializeOwned;
use toml::de::DeTable;
use toml_parser::{Source, lexer::TokenKind};

use super::{Error, Result, nearest, transcode::json_to_toml};

/// The largest TOML document read, in bytes.
pub const MAX_DOCUMENT_BYTES: usize = 1 << 20;
/// The most tokens of a document: enough for a list of 65,536 names, one on each line.
const MAX_TOKENS: usize = 300_000;
/// The most tables and arrays of a document. The parser takes over a kilobyte for each.
const MAX_TABLES: usize = 8_192;
/// The longest SQL expression, in bytes.
const MAX_EXPRESSION_BYTES: usize = 16 << 10;

/// Keys and choices, each with the names that pandas, Feast, Chronon and stream processors have for it. By
/// spelling alone, `window` would be taken for `where`, and `median` for `mean`.
const SYNONYMS: &[(&str, &[&str])] = &[
    ("over", &["window", "windows", "window_size", "time_window", "period", "duration"]),
    ("agg", &["function", "operation", "op", "aggregate", "aggregation"]),
    ("of", &["column", "input_column", "input", "field", "value"]),
    ("where", &["filter", "condition", "when"]),
    ("when", &["if", "condition", "where"]),
    ("then", &["action", "outcome", "decision"]),
    ("time", &["timestamp_field", "time_column", "event_time"]),
    ("entity", &["group_by", "partition_by", "by", "key", "keys", "entities"]),
    ("key", &["primary_key", "id", "entities"]),
    ("columns", &["fields", "schema"]),
    ("type", &["dtype", "data_type", "kind"]),
    ("mean", &["avg", "average"]),
    ("stddev", &["std"]),
    ("slope", &["trend", "regr_slope"]),
    ("distinct", &["nunique", "count_distinct", "unique_count"]),
    ("quantile", &["median", "percentile"]),
];

/// Rejects a SQL expression that is too long to parse.
pub fn check_expression_length(text: &str) -> Result<()> {
    if text.len() <= MAX_EXPRESSION_BYTES {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "the expression has {} bytes, more than the limit of {MAX_EXPRESSION_BYTES}",
        text.len()
    )))
}

/// Reads a TOML document into `T`, which denies unknown fields.
///
/// `file_name` names the document in errors, which say `file_name:line` and suggest the nearest key.
pub fn read_toml<T: DeserializeOwned>(file_name: &str, text: &str) -> Result<T> {
    Document::toml(file_name, text.into(), true)?.read()
}

/// A TOML or JSON document whose size has been checked.
#[derive(Debug)]
pub struct Document<'a> {
    file_name: &'a str,
    toml: Cow<'a, str>,
    /// False for transcoded JSON and generated TOML, whose lines are not the author's.
    has_lines: bool,
}

impl<'a> Document<'a> {
    /// Takes TOML, or the same as a JSON object: no TOML document begins with a brace. `file_name` names the
    /// document in errors.
    pub fn new(file_name: &'a str, text: &'a str) -> Result<Self> {
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        if text.len() > MAX_DOCUMENT_BYTES || !text.trim_start().starts_with('{') {
            return Document::toml(file_name, text.into(), true);
        }

        let toml = json_to_toml(text)
            .map_err(|error| Error::invalid(format!("{file_name}: invalid JSON: {error}")))?;
        Document::toml(file_name, toml.into(), false)
    }

    /// Takes TOML that a program has put together. Errors name no lines, which are not the author's.
    pub fn generated(file_name: &'a str, toml: &'a str) -> Result<Self> {
        Document::toml(file_name, toml.into(), false)
    }

    fn toml(file_name: &'a str, toml: Cow<'a, str>, has_lines: bool) -> Result<Self> {
        check_size(&toml).map_err(|error| error.within(file_name))?;
        if is_yaml(&toml) {
            return Err(Error::invalid(format!("{file_name}: the file is YAML, but must be TOML")).hint(
                "write `key = \"value\"` instead of `key: value`, and a header `[section]` instead of indenting",
            ));
        }
        Ok(Document { file_name, toml, has_lines })
    }

    /// Deserializes the document, with the errors of [`read_toml`].
    pub fn read<T: DeserializeOwned>(&self) -> Result<T> {
        toml::from_str(&self.toml).map_err(|error| self.locate(&error))
    }

    /// `file_name:line` for an offset. Offset 0 stands for the whole document, which has no line.
    pub fn position(&self, offset: usize) -> String {
        match self.toml.as_bytes().get(..offset).filter(|before| self.has_lines && !before.is_empty()) {
            Some(before) => {
                format!("{}:{}", self.file_name, 1 + before.iter().filter(|byte| **byte == b'\n').count())
            }
            None => self.file_name.to_owned(),
        }
    }

    /// The syntax tree, with the offset of each key and value.
    pub fn root(&self) -> Result<DeTable<'_>> {
        DeTable::parse(&self.toml).map(|root| root.into_inner()).map_err(|error| self.locate(&error))
    }

    /// A parser's error in our words, without its position.
    pub fn explain(&self, error: &toml::de::Error) -> Error {
        explain(error, &self.toml)
    }

    /// A parser's error in our words, with its position.
    pub fn locate(&self, error: &toml::de::Error) -> Error {
        let offset = error.span().unwrap_or(0..0).start;
        let located = self.explain(error).within(self.position(offset));

        if let Some(first) = self.earlier_header(offset)
            && error.message() == "duplicate key"
        {
            return located.hint(format!("the first is at {}", self.position(first)));
        }
        located
    }

    /// An offset in the first line that has the same table header as the line at `offset`.
    fn earlier_header(&self, offset: usize) -> Option<usize> {
        let (before, rest) = self.toml.split_at(self.toml.get(..offset)?.rfind('\n')? + 1);
        let header =
            rest.trim_start().split_inclusive(']').next().filter(|header| header.starts_with('['))?;
        let begins_line = |at: &usize| {
            matches!(before[..*at].trim_end_matches([' ', '\t']).chars().last(), None | Some('\n'))
        };
        // `+ 1` keeps a header on the first line from having offset 0, which stands for the whole document.
        before.match_indices(header).map(|(at, _)| at).find(begins_line).map(|at| at + 1)
    }
}

/// Whether the first line, after any comments, is `---` or begins with `key:`. Neither is valid TOML.
fn is_yaml(text: &str) -> bool {
    let first_word =
        text.lines().filter_map(|line| line.split_whitespace().next()).find(|word| !word.starts_with('#'));
    let Some(word) = first_word else { return false };

    let is_bare_key = |key: &str| key.chars().all(|c| c.is_alphanumeric() || matches!(c, '_' | '-' | '.'));
    word == "---" || word.strip_suffix(':').is_some_and(is_bare_key)
}

/// Bounds the parser's tree before it is built: it may take several hundred times the memory of the text.
fn check_size(text: &str) -> Result<()> {
    let check = |what: &str, count: usize, most: usize| match count <= most {
        true => Ok(()),
        false => Err(Error::invalid(format!("the file has {count} {what}, more than the limit of {most}"))),
    };
    check("bytes", text.len(), MAX_DOCUMENT_BYTES)?;

    let tokens = || Source::new(text).lex().map(|token| token.kind());
    check("words and signs", tokens().count(), MAX_TOKENS)?;
    // A dotted key makes a table too.
    let opens_table = |kind: &TokenKind| {
        matches!(kind, TokenKind::LeftCurlyBracket | TokenKind::LeftSquareBracket | TokenKind::Dot)
    };
    check("opening brackets and dots", tokens().filter(opens_table).count(), MAX_TABLES)
}

/// Rewords a parser's error. Serde reports an unknown key only as text, which is taken apart here: `` unknown
/// field `a`, expected one of `b`, `c` ``.
fn explain(error: &toml::de::Error, text: &str) -> Error {
    let message = error.message().trim();
    let quoted: Vec<&str> = message.split('`').skip(1).step_by(2).collect();
    let (what, named) = match (message, quoted.split_first()) {
        (field, Some(named)) if field.starts_with("unknown field") => ("there is no key", named),
        (variant, Some(named)) if variant.starts_with("unknown variant") => ("there is no choice", named),
        (missing, Some((name, _))) if missing.starts_with("missing field") => {
            return Error::invalid(format!("the key `{name}` is missing"));
        }
        // The value is probably a password, which no error may quote.
        (secret, _) if secret.ends_with("expected struct Secret") => {
            return Error::invalid("expected the name of a secret, got a value").hint(
                "write `{ secret = \"NAME\" }`, and store the value in `connectors.secrets_dir` or \
                 `EMBERGRID_SECRET_NAME`",
            );
        }
        _ => return Error::invalid(plain(message, error, text)),
    };

    let (name, known) = named;
    let error = Error::invalid(format!("{what} `{name}`"));
    match intended_key(name, known) {
        Some(near) => error.hint(format!("did you mean `{near}`?")),
        None if known.is_empty() => error,
        None => error.hint(format!("expected one of `{}`", known.join("`, `"))),
    }
}

/// The key among `known` that the author of the unknown key `name` probably meant: one with the same meaning,
/// or else one with a similar spelling.
pub fn intended_key<'a>(name: &str, known: &[&'a str]) -> Option<&'a str> {
    let is_synonym = |key: &&str| SYNONYMS.iter().any(|(ours, theirs)| ours == key && theirs.contains(&name));
    known.iter().copied().find(is_synonym).or_else(|| nearest(name, known.iter().copied()))
}

/// The parser's own message, preceded by the offending value if that is short and not in the message already.
/// A value that may be a password without its quotes is never shown.
fn plain(message: &str, error: &toml::de::Error, text: &str) -> String {
    let shown = error.span().and_then(|span| text.get(span)).unwrap_or_default();
    let line = error.span().and_then(|span| text.get(..span.start)?.rsplit('\n').next()).unwrap_or_default();

    if shown.is_empty()
        || ["password", "secret"].iter().any(|key| line.contains(key))
        || shown.len() > 60
        || shown.contains('\n')
        || message.contains(shown.trim_matches('"'))
    {
        message.to_owned()
    } else {
        format!("`{shown}`: {message}")
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Sample {
        name: String,
        #[serde(default)]
        inner: Vec<Inner>,
    }

    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Inner {
        mode: Mode,
    }

    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(rename_all = "lowercase")]
    enum Mode {
        Sync,
        Async,
    }

    fn rejection(text: &str) -> String {
        read_toml::<Sample>("a.toml", text).unwrap_err().to_string()
    }

    #[test]
    fn reads_what_is_right() {
        let sample = read_toml::<Sample>("a.toml", "name = \"x\"\n[[inner]]\nmode = \"async\"\n").unwrap();
        assert_eq!(sample, Sample { name: "x".into(), inner: vec![Inner { mode: Mode::Async }] });
    }

    #[test]
    fn names_the_line_and_the_nearest_key() {
        assert_eq!(
            rejection("name = \"x\"\n\nnmae = 3\n"),
            "a.toml:3: there is no key `nmae` (did you mean `name`?)"
        );
        assert_eq!(
            rejection("name = \"x\"\nzzz = 3\n"),
            "a.toml:2: there is no key `zzz` (expected one of `name`, `inner`)"
        );
        assert_eq!(
            rejection("name = \"x\"\n[[inner]]\nmode = \"sycn\"\n"),
            "a.toml:3: there is no choice `sycn` (did you mean `sync`?)"
        );
    }

    #[test]
    fn a_synonym_is_suggested_before_a_similar_spelling() {
        let feature = ["name", "agg", "of", "where", "over"];
        assert_eq!(intended_key("window", &feature), Some("over"));
        assert_eq!(intended_key("wehre", &feature), Some("where"));
        assert_eq!(intended_key("condition", &feature), Some("where"));
        assert_eq!(intended_key("condition", &["name", "when", "then"]), Some("when"));
        assert_eq!(intended_key("period", &["name"]), None);
    }

    #[test]
    fn yaml_is_named() {
        for text in ["name: x\n", "# A comment.\n\ninner:\n  - mode: sync\n", "---\nname: x\n"] {
            assert!(rejection(text).starts_with("a.toml: the file is YAML, but must be TOML"), "{text}");
        }
        for text in ["# Note: a comment.\nname = 'a: b'", "name='a: b'"] {
            assert!(read_toml::<Sample>("a.toml", text).is_ok(), "{text}");
        }
    }

    #[test]
    fn says_what_is_missing_or_mistyped() {
        assert_eq!(rejection("inner = []"), "a.toml: the key `name` is missing");
        assert_eq!(
            rejection("inner = []\nname = 17"),
            "a.toml:2: invalid type: integer `17`, expected a string"
        );
        assert_eq!(rejection("name = \"x\"\nname = \"y\"\n"), "a.toml:2: `name`: duplicate key");
        assert!(rejection(&"#".repeat(MAX_DOCUMENT_BYTES + 1)).contains("more than the limit"));
    }

    #[test]
    fn a_document_that_would_build_a_large_tree_is_rejected_unparsed() {
        let dotted: String = (0..200).map(|line| format!("k{line}{} = 1\n", ".a".repeat(50))).collect();
        for text in [format!("a = [{}]", "{a=1},".repeat(10_000)), dotted] {
            assert!(rejection(&text).ends_with("opening brackets and dots, more than the limit of 8192"));
        }
        assert!(rejection(&format!("a = [{}]", "0,".repeat(200_000))).contains("words and signs"));
        let quoted = format!("name = \"{0}\" # {0}", "{[.".repeat(10_000));
        assert!(read_toml::<Sample>("a.toml", &quoted).is_ok());
    }
}
