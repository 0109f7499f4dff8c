//! Reads the fields of lines of text, for a source with `encoding = "text"`.
//!
//! The fields are the named groups of the source's `pattern`, a regular expression such as
//! `(?<ip>\S+) (?<amount>[0-9.]+)`. The pattern comes from a user and runs on a node, so its memory and its
//! time for a line are bounded.

use embergrid_base::row::Scalar;
use embergrid_types::{Error, Result};
use regex_automata::{PatternID, meta::Regex, nfa::thompson::NFA, util::captures::Captures};

use super::{Field, Fields, Input, Mapping, Step};

/// The longest line. A search takes time proportional to the line's length times the pattern's size, at
/// worst.
const MAX_LINE_BYTES: usize = 64 << 10;
/// The most memory for a compiled pattern, and again for its lazy DFA.
const MAX_PATTERN_BYTES: usize = 1 << 20;
/// The limit on a pattern's number of NFA states times its number of groups. A search keeps the offsets of
/// every group for every state.
const MAX_GROUP_STATES: usize = 1 << 19;

/// Finds the inputs of a mapping, the fields that the source reads, in lines.
pub(super) struct TextReader {
    regex: Regex,
    /// The groups of the latest line.
    captures: Captures,
    /// For each input, by its index: the number of its group, and the remaining steps of its path, into the
    /// JSON in that group. `None` if the pattern has no such group.
    groups: Vec<Option<(usize, Vec<Step>)>>,
    /// The value that is reported for a group that has not taken part in the match. It is null if the source
    /// puts whole rows, and `None` if it updates stored ones, whose column then keeps its value.
    unset: Option<Field<'static>>,
}

/// The groups of one line.
pub(super) struct Groups<'a> {
    reader: &'a TextReader,
    line: &'a str,
}

impl TextReader {
    /// Fails if the pattern is invalid or too large, or lacks the group of a required field.
    pub(super) fn new(mapping: &Mapping, pattern: &str) -> Result<Self> {
        let regex = compile(pattern)?;

        let group = |name: &str| regex.group_info().to_index(PatternID::ZERO, name);
        let groups = mapping
            .resolve("`pattern`", None, |input| {
                input.splits().find_map(|(name, rest)| Some((group(name)?, rest.to_vec())))
            })
            .map_err(|error| error.hint("a field is a named group, such as `(?<amount>[0-9.]+)`"))?;

        Ok(TextReader { captures: regex.create_captures(), regex, groups, unset: mapping.unset() })
    }

    /// Matches one line. Fails if it is too long, is not UTF-8, or does not match.
    pub(super) fn read<'a>(&'a mut self, record: &'a [u8]) -> Result<Groups<'a>> {
        if record.len() > MAX_LINE_BYTES {
            return Err(Error::invalid(format!(
                "the line has {} bytes, more than the limit of {MAX_LINE_BYTES}",
                record.len()
            )));
        }
        let line = str::from_utf8(record).map_err(|_| Error::invalid("the line is not UTF-8"))?;

        self.regex.captures(line, &mut self.captures);
        if !self.captures.is_match() {
            return Err(Error::invalid("the line does not match the source's `pattern`"));
        }
        Ok(Groups { reader: self, line })
    }
}

/// Compiles a pattern, within the limits on its size.
fn compile(pattern: &str) -> Result<Regex> {
    let too_large = || {
        Error::invalid("`pattern` is too large")
            .hint("use ASCII classes such as `[0-9]`, and `+` in place of counts")
    };

    // Build the NFA on its own first, because the regex does not expose its number of states.
    let limit = Some(MAX_PATTERN_BYTES);
    let nfa =
        NFA::compiler().configure(NFA::config().nfa_size_limit(limit)).build(pattern).map_err(|error| {
            match std::error::Error::source(&error) {
                Some(cause) => Error::invalid(format!("`pattern` is not a regular expression: {cause}")),
                None => too_large(),
            }
        })?;
    if nfa.states().len().saturating_mul(nfa.group_info().all_group_len()) > MAX_GROUP_STATES {
        return Err(too_large());
    }

    let config = Regex::config().hybrid_cache_capacity(MAX_PATTERN_BYTES);
    Regex::builder().configure(config).build(pattern).map_err(|_| too_large())
}

impl Fields for Groups<'_> {
    fn get(&self, input: &Input) -> Result<Option<Field<'_>>> {
        let Some((group, rest)) = &self.reader.groups[input.index] else { return Ok(None) };

        let span = self.reader.captures.get_group(*group);
        match span.and_then(|span| self.line.get(span.range())) {
            None => Ok(self.reader.unset.clone()),
            // An empty group is null, like an empty cell of a CSV file.
            Some("") => Ok(Some(Field::Scalar(Scalar::Null))),
            Some(text) => Field::Text(text.into()).follow(rest),
        }
    }
}
