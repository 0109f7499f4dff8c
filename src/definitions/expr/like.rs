//! Matches the patterns of `LIKE` and `ILIKE`.
//!
//! A matcher that tries every length for each `%` can take exponential time. This one splits the pattern at
//! each `%` into [`Part`]s, each of which matches a fixed number of characters. The first part must begin the
//! text and the last must end it. Each part between them is found by a substring search, and its first
//! occurrence is always the best, so the matcher never returns to an earlier part.
//!
//! For example, `ab%c__d%e` has the parts `ab`, `c__d` and `e`. The second one has two [`Piece`]s, `c` and
//! `__d`. The search looks for `c`, and checks at each occurrence whether the other piece follows.

use std::borrow::Cow;

use memchr::memmem;

use super::{
    eval::Fault,
    scope::RowInput,
    text::{lower, lower_char},
};

/// The fixed cost of one substring search, in steps of the budget that bounds the work for a row.
const SEARCH_STEPS: usize = 50;

/// A pattern: `%` is any text, `_` any one character.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Pattern {
    /// The part that the text must begin with; the whole text if there is no `%`.
    first: Part,
    /// The part after each `%`. The last one must end the text.
    others: Vec<Part>,
    /// Whether case is ignored (`ILIKE`). The literals are then stored in lower case.
    folded: bool,
}

/// A part of a pattern without `%`: a sequence of at least one piece.
#[derive(Clone, Debug, Default, PartialEq)]
struct Part {
    head: Piece,
    tail: Vec<Piece>,
}

/// A run of `_`, and the literal after it. Either may be empty.
#[derive(Clone, Debug, Default, PartialEq)]
struct Piece {
    /// The number of `_`.
    skip: usize,
    literal: String,
}

impl Pattern {
    /// Reads a pattern; `None` if it ends with the escape character.
    pub(super) fn new(text: &str, escape: Option<char>, folded: bool) -> Option<Self> {
        let mut parts = vec![Part::default()];
        let mut chars = text.chars();
        while let Some(char) = chars.next() {
            let is_first = parts.len() == 1;
            let part = parts.last_mut()?;
            match char {
                _ if Some(char) == escape => part.push_literal(chars.next()?, folded),
                // `%%` means the same as `%`. An empty first part must stay, because a pattern without others
                // would have to match the whole text.
                '%' if part.is_empty() && !is_first => {}
                '%' => parts.push(Part::default()),
                '_' => part.push_wildcard(),
                _ => part.push_literal(char, folded),
            }
        }

        let mut parts = parts.into_iter();
        Some(Pattern { first: parts.next()?, others: parts.collect(), folded })
    }

    /// Whether the whole text matches.
    ///
    /// The time is linear in the lengths of the text and the pattern, unless a `_` stands between literals:
    /// `%a_b%` is tried at every `a` of the text. The step budget bounds that case.
    pub(super) fn matches(&self, text: &str, row_input: &RowInput<'_>) -> Result<bool, Fault> {
        let text = if self.folded { Cow::Owned(lower(text, row_input)?) } else { Cow::Borrowed(text) };

        let Some(mut rest) = self.first.strip_from(&text, row_input)? else { return Ok(false) };
        let Some((last, between)) = self.others.split_last() else { return Ok(rest.is_empty()) };

        // Matching each part at its first occurrence leaves the most text for the parts after it.
        for part in between {
            let Some(after) = part.find_in(rest, row_input)? else { return Ok(false) };
            rest = after;
        }
        last.is_suffix_of(rest, row_input)
    }
}

impl Part {
    /// Appends a character that matches only itself.
    fn push_literal(&mut self, literal: char, folded: bool) {
        self.last_piece().literal.push(if folded { lower_char(literal) } else { literal });
    }

    /// Appends a `_`. After a literal, it begins a new piece.
    fn push_wildcard(&mut self) {
        if !self.last_piece().literal.is_empty() {
            self.tail.push(Piece::default());
        }
        self.last_piece().skip += 1;
    }

    fn last_piece(&mut self) -> &mut Piece {
        self.tail.last_mut().unwrap_or(&mut self.head)
    }

    fn is_empty(&self) -> bool {
        self.head.skip == 0 && self.head.literal.is_empty()
    }

    /// If `text` begins with this part, returns the text after it.
    fn strip_from<'t>(&self, text: &'t str, row_input: &RowInput<'_>) -> Result<Option<&'t str>, Fault> {
        match self.head.strip_from(text) {
            Some(after) => self.strip_tail(after, row_input),
            None => Ok(None),
        }
    }

    /// If `text` begins with the pieces that follow the head, returns the text after them.
    fn strip_tail<'t>(&self, mut text: &'t str, row_input: &RowInput<'_>) -> Result<Option<&'t str>, Fault> {
        for piece in &self.tail {
            row_input.spend(1 + piece.skip)?;
            let Some(after) = piece.strip_from(text) else { return Ok(None) };
            text = after;
        }
        Ok(Some(text))
    }

    /// The text after the first occurrence of this part.
    fn find_in<'t>(&self, text: &'t str, row_input: &RowInput<'_>) -> Result<Option<&'t str>, Fault> {
        // The leading `_` match any characters, so they only move the place where the search begins.
        let Piece { skip, literal } = &self.head;
        let mut unsearched = skipped(text, *skip);
        while let Some(haystack) = unsearched {
            let found = memmem::find(haystack.as_bytes(), literal.as_bytes());
            row_input.spend(SEARCH_STEPS)?;
            row_input.spend_scan(found.unwrap_or(haystack.len()))?;
            let Some(offset) = found else { return Ok(None) };

            let candidate = &haystack[offset..];
            if let Some(after) = self.strip_tail(&candidate[literal.len()..], row_input)? {
                return Ok(Some(after));
            }

            // Occurrences of the literal may overlap, so the search goes on after only one character.
            unsearched = skipped(candidate, 1);
        }
        Ok(None)
    }

    /// Whether `text` ends with this part. A part has a fixed number of characters, so there is only one
    /// place to try.
    fn is_suffix_of(&self, text: &str, row_input: &RowInput<'_>) -> Result<bool, Fault> {
        let chars: usize = std::iter::once(&self.head).chain(&self.tail).map(Piece::chars).sum();
        row_input.spend(2 * chars)?;
        if chars == 0 {
            return Ok(true);
        }

        let Some((start, _)) = text.char_indices().nth_back(chars - 1) else { return Ok(false) };
        Ok(self.strip_from(&text[start..], row_input)?.is_some())
    }
}

impl Piece {
    /// The number of characters that it matches.
    fn chars(&self) -> usize {
        self.skip + self.literal.chars().count()
    }

    /// If `text` begins with this piece, returns the text after it.
    fn strip_from<'t>(&self, text: &'t str) -> Option<&'t str> {
        skipped(text, self.skip)?.strip_prefix(self.literal.as_str())
    }
}

/// The text without its first `chars` characters; `None` if it has fewer.
fn skipped(text: &str, chars: usize) -> Option<&str> {
    let mut rest = text.chars();
    if chars > 0 {
        rest.nth(chars - 1)?;
    }
    Some(rest.as_str())
}

#[cfg(test)]
mod tests {
    use embergrid_types::KeyRef;
    use proptest::{collection::vec, prelude::*, sample::select};

    use super::{super::steps::StepBudget, *};

    /// Whether the text matches, and the steps that it takes to see it.
    fn run(pattern: &Pattern, text: &str) -> (Result<bool, Fault>, u64) {
        let steps = StepBudget::for_row();
        let matches = pattern.matches(text, &RowInput::plain(&[], KeyRef::I64(0), &steps));
        (matches, steps.spent())
    }

    fn matches(pattern: &str, text: &str, folded: bool) -> bool {
        run(&Pattern::new(pattern, Some('!'), folded).unwrap(), text).0.unwrap()
    }

    #[test]
    fn matches_as_sql_says() {
        for (pattern, text, expected) in [
            ("abc", "abc", true),
            ("abc", "abcd", false),
            ("", "", true),
            ("", "a", false),
            ("%", "", true),
            ("%", "anything", true),
            ("a%", "abc", true),
            ("%c", "abc", true),
            ("%b%", "abc", true),
            ("%b", "abc", false),
            ("_", "ü", true),
            ("_", "", false),
            ("a_c%e", "abcde", true),
            ("%ab%ab%", "aab_aab", true),
            ("%ab%abb", "abaabb", true),
            ("%%a%%", "bab", true),
            ("ab%b", "ab", false),
            ("100!%", "100%", true),
            ("100!%", "1000", false),
            ("!!", "!", true),
        ] {
            assert_eq!(matches(pattern, text, false), expected, "{pattern} {text}");
        }
    }

    #[test]
    fn ignores_case_when_asked() {
        assert!(matches("GRÜ_E%", "grüße aus", true));
        assert!(!matches("GRÜ_E%", "grüße aus", false));
        // Σ is ς at the end of a word, but not here.
        assert!(matches("%ΟΔΟΣ", "ΜΙΑ ΟΔΟΣ", true));
        assert!(Pattern::new("a!", Some('!'), false).is_none());
    }

    #[test]
    fn work_grows_with_the_length_and_no_faster() {
        let long = "a".repeat(1 << 20);
        for (pattern, text, expected) in [
            (format!("%{}b%", "a".repeat(16_000)), &long[..], false),
            (format!("{}%", "%a".repeat(8_000)), &long, true),
            (format!("{}%b", "%a".repeat(8_000)), &long, false),
            ("%a".repeat(2_000), &long[..1_999], false),
            ("%".repeat(16_000), &long, true),
            ("_".repeat(16_000), &long, false),
        ] {
            let (matches, spent) = run(&Pattern::new(&pattern, None, false).unwrap(), text);
            assert_eq!(matches, Ok(expected));
            assert!(spent < (text.len() + 50 * pattern.len()) as u64, "{spent} steps");
        }
    }

    #[test]
    fn a_search_that_goes_back_too_often_is_given_up() {
        let pattern = Pattern::new(&format!("%{}b%", "a_".repeat(4_000)), None, false).unwrap();
        assert_eq!(run(&pattern, &"a".repeat(1 << 20)).0, Err(Fault::Steps));
        assert_eq!(run(&pattern, &"a".repeat(100)).0, Ok(false));
    }

    /// By definition: each `%` tries every length.
    fn defined(pattern: &[char], text: &[char]) -> bool {
        match (pattern, text) {
            ([], _) => text.is_empty(),
            (['%', pattern @ ..], _) => (0..=text.len()).any(|taken| defined(pattern, &text[taken..])),
            (['_', pattern @ ..], [_, text @ ..]) => defined(pattern, text),
            ([wanted, pattern @ ..], [char, text @ ..]) => wanted == char && defined(pattern, text),
            (_, []) => false,
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 2_000, failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn matches_by_definition(
            pattern in vec(select(&['%', '_', 'a', 'b', 'ü'][..]), 0..8),
            text in vec(select(&['a', 'b', 'ü'][..]), 0..10),
        ) {
            let expected = defined(&pattern, &text);
            let pattern = String::from_iter(pattern);
            let text = String::from_iter(text);
            prop_assert_eq!(matches(&pattern, &text, false), expected);
        }
    }
}
