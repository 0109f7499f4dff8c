//! The syntax of LightGBM's text format: `key=value` lines, in one block for the header and one for each
//! tree.
//!
//! A line `Tree=N` starts the block of a tree. [`Lines`] splits the file into [`Block`]s, which borrow their
//! text, and the caller parses the values that it needs. The file is untrusted, so each list is counted
//! against the limits before it is allocated.

use std::collections::BTreeMap;

use super::{
    super::{Error, Limits, budget},
    unreadable,
};

/// The line after the last tree. The feature importances and training parameters that follow are not parsed
/// here.
const END: &str = "end of trees";

/// One line, with its number.
#[derive(Clone, Copy)]
pub(super) struct Line<'a> {
    number: usize,
    text: &'a str,
}

/// One `key=value` line.
#[derive(Clone, Copy)]
pub(super) struct Entry<'a> {
    number: usize,
    key: &'a str,
    pub(super) value: &'a str,
}

/// The entries up to the next block.
pub(super) struct Block<'a> {
    /// The number of its first line.
    number: usize,
    entries: BTreeMap<&'a str, Entry<'a>>,
}

/// A single-pass reader of the file's lines.
pub(super) struct Lines<'a> {
    rest: &'a [u8],
    /// The number of the last line returned.
    number: usize,
    /// The total length of the lists read so far.
    numbers: usize,
    limits: &'a Limits,
}

impl<'a> Lines<'a> {
    pub(super) fn new(bytes: &'a [u8], limits: &'a Limits) -> Self {
        Lines { rest: bytes, number: 0, numbers: 0, limits }
    }

    /// The next line that is not empty; none at the end of the file.
    pub(super) fn next(&mut self) -> Result<Option<Line<'a>>, Error> {
        while !self.rest.is_empty() {
            let end = self.rest.iter().position(|byte| *byte == b'\n');
            let (line, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
            self.rest = rest.get(1..).unwrap_or_default();
            self.number += 1;

            let text = str::from_utf8(line.trim_ascii_end())
                .map_err(|_| unreadable(format!("line {} is not UTF-8", self.number)))?;
            if !text.is_empty() {
                return Ok(Some(Line { number: self.number, text }));
            }
        }
        Ok(None)
    }

    /// Reads the entries up to the next tree or the end of the trees. Also returns the next `Tree` entry, if
    /// any. A key that is not in `keys` is an error.
    pub(super) fn block(&mut self, keys: &[&str]) -> Result<(Block<'a>, Option<Entry<'a>>), Error> {
        let mut block = Block { number: self.number, entries: BTreeMap::new() };
        loop {
            let Some(line) = self.next()? else {
                return Err(unreadable(format!(
                    "it ends at line {}, before `{END}`: it is truncated or not a LightGBM file",
                    self.number
                )));
            };
            if line.text == END {
                return Ok((block, None));
            }

            let entry = line.entry();
            if entry.key == "Tree" {
                return Ok((block, Some(entry)));
            }

            if !keys.contains(&entry.key) {
                return Err(entry.invalid("unknown key"));
            }
            if block.entries.insert(entry.key, entry).is_some() {
                return Err(entry.invalid("it is given twice"));
            }
        }
    }

    /// A list of numbers, separated by spaces.
    pub(super) fn list<T: Number>(&mut self, entry: Entry<'a>) -> Result<Vec<T>, Error> {
        let parts = || entry.value.split(' ').filter(|part| !part.is_empty());
        let count = parts().count();
        self.numbers = self.numbers.saturating_add(count);
        Error::limit("the total length of all lists", self.numbers, self.limits.parameters)?;
        budget::hold(count * size_of::<T>()).map_err(|reason| entry.invalid(reason))?;

        parts().map(|part| entry.parse(part)).collect()
    }
}

impl<'a> Line<'a> {
    /// Splits the line into its key and value. A line without `=` is a key with an empty value.
    fn entry(self) -> Entry<'a> {
        let (key, value) = self.text.split_once('=').unwrap_or((self.text, ""));
        Entry { number: self.number, key, value }
    }

    pub(super) fn is(self, text: &str) -> bool {
        self.text == text
    }
}

/// A numeric type of list elements, with its name for error messages.
pub(super) trait Number: std::str::FromStr {
    const NAME: &'static str;
}

impl Number for f64 {
    const NAME: &'static str = "a number";
}

impl Number for i64 {
    const NAME: &'static str = "an integer";
}

impl Number for u32 {
    const NAME: &'static str = "an unsigned 32-bit integer";
}

impl Entry<'_> {
    fn parse<T: Number>(self, text: &str) -> Result<T, Error> {
        text.parse().map_err(|_| self.invalid(format!("expected {}, got `{}`", T::NAME, shown(text))))
    }

    /// Parses the value as a single number.
    pub(super) fn number<T: Number>(self) -> Result<T, Error> {
        self.parse(self.value)
    }

    /// An error that names this entry's line and key.
    pub(super) fn invalid(self, reason: impl Into<String>) -> Error {
        Error::invalid(format!("line {}, `{}`", self.number, shown(self.key)), reason)
    }
}

/// Truncates a text for use in an error message.
pub(super) fn shown(text: &str) -> String {
    const MAX_CHARS: usize = 40;
    if text.chars().nth(MAX_CHARS).is_some() {
        text.chars().take(MAX_CHARS).chain(['…']).collect()
    } else {
        text.to_owned()
    }
}

impl<'a> Block<'a> {
    pub(super) fn find(&self, key: &str) -> Option<Entry<'a>> {
        self.entries.get(key).copied()
    }

    pub(super) fn get(&self, key: &str) -> Result<Entry<'a>, Error> {
        let missing = || {
            Error::invalid(
                format!("line {}", self.number),
                format!("the block that starts here lacks `{key}`"),
            )
        };
        self.find(key).ok_or_else(missing)
    }

    /// Parses the list under `key`, which must have `length` elements.
    pub(super) fn list<T: Number>(
        &self,
        lines: &mut Lines<'a>,
        key: &str,
        length: usize,
    ) -> Result<Vec<T>, Error> {
        let entry = self.get(key)?;
        let list = lines.list(entry)?;
        if list.len() != length {
            return Err(entry.invalid(format!("expected {length} values, got {}", list.len())));
        }
        Ok(list)
    }
}
