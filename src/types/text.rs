//! Untrusted text: truncated for messages, and escaped for terminals.

use std::{borrow::Cow, fmt::Write as _};

/// The longest name that is repeated whole, in bytes.
const MAX_SHOWN_BYTES: usize = 128;

/// The text, cut to at most `most` bytes at a character's end.
pub(super) fn cut(text: &str, most: usize) -> Cow<'_, str> {
    if text.len() <= most {
        return Cow::Borrowed(text);
    }
    let end = text.floor_char_boundary(most.saturating_sub(2));
    Cow::Owned(format!("{}..", &text[..end]))
}

/// A name or an expression for an error message: cut if it is long, control characters escaped.
pub fn shown_name(name: &str) -> String {
    escape(&cut(name, MAX_SHOWN_BYTES), is_deceptive).into_owned()
}

/// Whether a character changes how a terminal shows the text around it: control characters, line separators,
/// and Unicode's `Bidi_Control` characters, which reorder letters.
pub fn is_deceptive(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
        )
}

/// The text as a terminal may show it: its [deceptive characters](is_deceptive) escaped, but for line breaks
/// and tabs.
pub fn visible(text: &str) -> Cow<'_, str> {
    escape(text, |character| !matches!(character, '\n' | '\t') && is_deceptive(character))
}

/// The text with these characters escaped as in JSON: `\u202e`.
pub fn escape(text: &str, is_escaped: impl Fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(&is_escaped) {
        return Cow::Borrowed(text);
    }

    let mut escaped = String::with_capacity(text.len() + 8);
    for character in text.chars() {
        if !is_escaped(character) {
            escaped.push(character);
            continue;
        }
        for unit in character.encode_utf16(&mut [0; 2]) {
            // A `String` takes whatever is written.
            let _ = write!(escaped, "\\u{unit:04x}");
        }
    }
    Cow::Owned(escaped)
}

/// Writes bytes as pairs of lower-case hexadecimal digits.
pub fn to_hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

/// The bytes that pairs of hexadecimal digits stand for; none if the text is anything else.
pub fn from_hex(text: &str) -> Option<Vec<u8>> {
    let (pairs, []) = text.as_bytes().as_chunks::<2>() else { return None };
    let digit = |digit: u8| char::from(digit).to_digit(16);
    // Each digit is below 16.
    pairs.iter().map(|[high, low]| Some((digit(*high)? << 4 | digit(*low)?) as u8)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_moves_the_cursor_or_reorders_letters_is_escaped() {
        assert!(matches!(visible("zwölf\n≤ 3"), Cow::Borrowed(_)));
        assert_eq!(visible("a\u{202e}b\u{1b}[2J\u{9b}c\r\n"), "a\\u202eb\\u001b[2J\\u009bc\\u000d\n");
        // Every character of the property `Bidi_Control`.
        let controls =
            "\u{61c}\u{200e}\u{200f}\u{202a}\u{202b}\u{202c}\u{202d}\u{202e}\u{2066}\u{2067}\u{2068}\u{2069}";
        assert!(controls.chars().all(is_deceptive));
        // Persian and Indic words need joiners.
        assert!(!"می\u{200c}خواهم é-_ 日本".chars().any(is_deceptive));
    }

    #[test]
    fn a_long_name_is_cut_at_a_character() {
        assert_eq!(shown_name("amount"), "amount");
        let cut = shown_name(&"ä".repeat(100_000));
        assert_eq!(cut, format!("{}..", "ä".repeat(63)));
        assert_eq!(shown_name("a\nb"), "a\\u000ab");
    }
}
