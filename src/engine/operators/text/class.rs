//! A fast path of the operator Tokenizer, for regular expressions that are one character class, such as `.`
//! or `[a-z]+`.
//!
//! Most tokenizers have such a pattern, and one scan of the text is several times as fast as a regex search
//! for each token.

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, HirKind, Repetition};

pub(super) struct CharClass {
    /// Whether each ASCII character is in the class, which saves the binary search in `all`.
    ascii: [bool; 128],
    all: ClassUnicode,
    /// Whether a match is a whole run of such characters.
    repeats: bool,
}

impl CharClass {
    /// Recognizes a class or a single character, optionally followed by `+`. Returns `None` for any other
    /// pattern.
    pub(super) fn new(pattern: &str) -> Option<CharClass> {
        let (kind, repeats) = match regex_syntax::parse(pattern).ok()?.into_kind() {
            HirKind::Repetition(Repetition { min: 1, max: None, sub, .. }) => (sub.into_kind(), true),
            kind => (kind, false),
        };
        let all = match kind {
            HirKind::Class(Class::Unicode(all)) => all,
            HirKind::Literal(literal) => {
                let letter: char = str::from_utf8(&literal.0).ok()?.parse().ok()?;
                ClassUnicode::new([ClassUnicodeRange::new(letter, letter)])
            }
            _ => return None,
        };
        Some(CharClass::of(all, repeats))
    }

    /// Matches the runs between these separators.
    pub(super) fn between(separators: &[&CharClass]) -> CharClass {
        let mut all =
            ClassUnicode::new(separators.iter().flat_map(|separator| separator.all.ranges()).copied());
        all.negate();
        CharClass::of(all, true)
    }

    fn of(all: ClassUnicode, repeats: bool) -> CharClass {
        CharClass { ascii: std::array::from_fn(|code| contains(&all, char::from(code as u8))), all, repeats }
    }

    /// The longest matches that `keep` accepts, in order.
    pub(super) fn matches<'t>(&self, text: &'t str, keep: impl Fn(&str) -> bool) -> Vec<&'t str> {
        let is_member = |letter: char| {
            self.ascii.get(letter as usize).copied().unwrap_or_else(|| contains(&self.all, letter))
        };

        let mut matches = Vec::with_capacity(text.len().min(if self.repeats { 16 } else { 64 }));
        if self.repeats {
            let runs = text.split(|letter| !is_member(letter));
            matches.extend(runs.filter(|run| !run.is_empty() && keep(run)));
        } else {
            matches.extend(text.matches(is_member).filter(|letter| keep(letter)));
        }
        matches
    }
}

fn contains(class: &ClassUnicode, letter: char) -> bool {
    let ranges = class.ranges();
    let index = ranges.partition_point(|range| range.end() < letter);
    ranges.get(index).is_some_and(|range| range.start() <= letter)
}
