//! SQL's functions of texts, such as `LOWER`, `SUBSTR` and `SPLIT_PART`: their types and their values.
//!
//! In SQL, positions count characters from 1, while the helpers here return ranges of bytes. A result that is
//! a part of its argument borrows from the row, so it allocates nothing. Each function spends steps in
//! proportion to the length of its arguments, from the budget that bounds the work for a row.

use std::{borrow::Cow, ops::Range};

use embergrid_types::QUERY_MARK;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    eval::Fault,
    network,
    node::Node,
    record::Demand,
    scope::{RowInput, check_length},
    steps::StepBudget,
    value::{Type, Value},
};

/// The steps for each occurrence that a search finds.
const MATCH_STEPS: usize = 20;

/// A function whose first argument is a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Text {
    AsQuery,
    Hash,
    InNetwork,
    Left,
    Length,
    Lower,
    Ltrim,
    Md5,
    Network,
    Position,
    Replace,
    Right,
    Rtrim,
    SplitPart,
    Substr,
    Trim,
    Upper,
}

impl Text {
    /// Type-checks a call. Returns the type of the result, or else a description of the expected arguments.
    pub(super) fn check(self, arguments: &[Type]) -> Result<Type, &'static str> {
        use Type::{Bool, Bytes, Int, Str};

        let (signatures, result, expected): (&[&[Type]], _, _) = match self {
            Text::Hash => (&[&[Str], &[Bytes], &[Int]], Int, "one string, bytes or integer"),
            Text::Length => (&[&[Str], &[Bytes]], Int, "one text, bytes or list"),
            Text::InNetwork => (&[&[Str, Str]], Bool, "two texts"),
            Text::Left | Text::Network | Text::Right => (&[&[Str, Int]], Str, "a string and an integer"),
            Text::AsQuery | Text::Lower | Text::Upper => (&[&[Str]], Str, "one text"),
            Text::Ltrim | Text::Rtrim | Text::Trim => (&[&[Str], &[Str, Str]], Str, "one or two texts"),
            Text::Md5 => (&[&[Str], &[Bytes]], Str, "one text or bytes"),
            Text::Position => (&[&[Str, Str]], Int, "two texts"),
            Text::Replace => (&[&[Str, Str, Str]], Str, "three texts"),
            Text::SplitPart => (&[&[Str, Str, Int]], Str, "two strings and an integer"),
            Text::Substr => (&[&[Str, Int], &[Str, Int, Int]], Str, "a string and one or two integers"),
        };

        let fits = |wanted: &&[Type]| {
            wanted.len() == arguments.len()
                && arguments.iter().zip(*wanted).all(|(given, wanted)| given.fits(*wanted))
        };
        if signatures.iter().any(fits) { Ok(result) } else { Err(expected) }
    }

    /// The type that this function demands of the argument with this index, counted from 0. The fields of a
    /// connector's record have no declared types, and are converted to it.
    pub(super) fn demand(self, index: usize) -> Demand {
        match (self, index) {
            (Text::Left | Text::Network | Text::Right | Text::Substr, 1..) | (Text::SplitPart, 2) => {
                Demand::Integer
            }
            _ => Demand::Text,
        }
    }

    /// Fails if constant arguments would make the call fail on every row, as in `SPLIT_PART(x, ',', 0)`, so
    /// that the compiler can reject it.
    pub(super) fn check_constants(self, arguments: &[Node], types: &[Type]) -> Result<(), Fault> {
        if !matches!(self, Text::InNetwork | Text::Network | Text::SplitPart | Text::Substr) {
            return Ok(());
        }

        // Try the call, with a valid value in place of each argument that is not a constant.
        let values: Vec<Value<'_>> = arguments
            .iter()
            .zip(types)
            .map(|argument| match argument {
                (Node::Constant(value), _) => value.borrowed(),
                // `::` is a valid text for all these functions. As an IPv6 address, it admits every prefix
                // length.
                (_, Type::Str) => Value::Str("::".into()),
                _ => Value::Int(1),
            })
            .collect();
        let steps = StepBudget::for_row();
        self.call(&values, &RowInput::group(&[], &steps))?;
        Ok(())
    }

    /// Computes the function, which is null if an argument is.
    pub(super) fn call<'v>(
        self,
        arguments: &[Value<'v>],
        row_input: &RowInput<'_>,
    ) -> Result<Value<'v>, Fault> {
        use Value::{Bool, Bytes, Int, Str};

        let bytes: usize = arguments.iter().filter_map(Value::as_bytes).map(<[u8]>::len).sum();
        row_input.spend(self.steps(bytes))?;

        Ok(match (self, arguments) {
            (Text::AsQuery, [Str(text)]) => {
                // A model replaces only the first mark, and would read a second one as a part of the query.
                let text = text.strip_prefix(QUERY_MARK).unwrap_or(text);
                check_length(QUERY_MARK.len() + text.len())?;
                Str(format!("{QUERY_MARK}{text}").into())
            }
            (Text::Hash, [value]) if let Some(bytes) = value.as_bytes() => Int(hash(bytes)),
            (Text::Hash, [Int(number)]) => Int(hash(number.to_string().as_bytes())),
            (Text::InNetwork, [Str(address), Str(within)]) => Bool(network::contains(within, address)?),
            (Text::Left, [Str(text), Int(count)]) => slice(text, 0..offset(text, *count)),
            (Text::Length, [Str(text)]) => Int(text.chars().count() as i64),
            (Text::Length, [Bytes(bytes)]) => Int(bytes.len() as i64),
            (Text::Lower, [Str(text)]) => Str(lower(text, row_input)?.into()),
            (Text::Ltrim | Text::Rtrim | Text::Trim, [Str(text)]) => slice(text, self.trim(text, " ")),
            (Text::Ltrim | Text::Rtrim | Text::Trim, [Str(text), Str(set)]) => {
                // Each character of the text may be searched for in the whole set.
                row_input.spend_scan(text.len().saturating_mul(set.len()))?;
                slice(text, self.trim(text, set))
            }
            (Text::Md5, [value]) if let Some(bytes) = value.as_bytes() => {
                Str(format!("{:x}", md5::compute(bytes)).into())
            }
            (Text::Network, [Str(address), Int(bits)]) => Str(network::of(address, *bits)?.into()),
            (Text::Position, [Str(text), Str(part)]) => match text.find(&**part) {
                Some(start) => Int(text[..start].chars().count() as i64 + 1),
                None => Int(0),
            },
            (Text::Replace, [Str(text), Str(from), Str(to)]) => {
                Str(replace(text, from, to, row_input)?.into())
            }
            // The next arm counts back from the end by negating the count. For 0 it would keep the whole
            // text.
            (Text::Right, [Str(text), Int(0)]) => slice(text, 0..0),
            (Text::Right, [Str(text), Int(count)]) => {
                slice(text, offset(text, count.saturating_neg())..text.len())
            }
            (Text::SplitPart, [Str(text), Str(delimiter), Int(number)]) => {
                slice(text, split_part(text, delimiter, *number, row_input)?)
            }
            (Text::Substr, [Str(text), Int(start)]) => slice(text, substr(text, *start, i64::MAX)?),
            (Text::Substr, [Str(text), Int(start), Int(count)]) => slice(text, substr(text, *start, *count)?),
            (Text::Upper, [Str(text)]) => {
                Str(change_case(text, str::to_ascii_uppercase, upper_char, row_input)?.into())
            }
            _ => Value::Null,
        })
    }

    /// The steps to go through arguments of this many bytes. A step is about a nanosecond.
    fn steps(self, bytes: usize) -> usize {
        match self {
            Text::Hash | Text::Length | Text::Lower | Text::Upper => bytes / 8,
            Text::InNetwork | Text::Md5 | Text::Network => 200 + 3 * bytes,
            _ => bytes,
        }
    }

    /// The byte range that remains when the characters in `set` are trimmed from the end or ends of a text.
    fn trim(self, text: &str, set: &str) -> Range<usize> {
        let is_trimmed = |char: char| set.contains(char);
        let head = if self == Text::Ltrim { text } else { text.trim_end_matches(is_trimmed) };
        let kept = if self == Text::Rtrim { head } else { head.trim_start_matches(is_trimmed) };
        head.len() - kept.len()..head.len()
    }
}

/// The upper 63 bits of XXH3, so that `HASH(x) % 100` is never negative.
fn hash(bytes: &[u8]) -> i64 {
    (xxh3_64(bytes) >> 1) as i64
}

/// A part of a text, which borrows from the row if the text does. `bytes` must lie on character boundaries.
pub(super) fn slice<'v>(text: &Cow<'v, str>, bytes: Range<usize>) -> Value<'v> {
    Value::Str(match text {
        Cow::Borrowed(text) => Cow::Borrowed(&text[bytes]),
        Cow::Owned(text) => Cow::Owned(text[bytes].to_owned()),
    })
}

/// The byte offset after `chars` characters, clamped to the text. A negative number counts back from the end.
fn offset(text: &str, chars: i64) -> usize {
    let mut starts = text.char_indices().map(|(start, _)| start);
    let count = chars.unsigned_abs() as usize;
    if chars < 0 { starts.nth_back(count - 1).unwrap_or(0) } else { starts.nth(count).unwrap_or(text.len()) }
}

/// The byte range of `count` characters from the position `start` on.
fn substr(text: &str, start: i64, count: i64) -> Result<Range<usize>, Fault> {
    // PostgreSQL and DuckDB give negative arguments different meanings, so they are rejected.
    if start < 0 || count < 0 {
        return Err(Fault::Argument(&(
            "SUBSTR has a negative start or count",
            "RIGHT(text, n) gives the last n characters",
        )));
    }

    // Position 0 lies before the text but counts, so `SUBSTR('abc', 0, 2)` is 'a'.
    let offset_of = |position: i64| offset(text, (position - 1).max(0));
    Ok(offset_of(start)..offset_of(start.saturating_add(count)))
}

/// The number of times that `part` occurs without overlap; 0 if it is empty.
fn occurrences(text: &str, part: &str, row_input: &RowInput<'_>) -> Result<usize, Fault> {
    if part.is_empty() {
        return Ok(0);
    }

    let mut count = 0;
    for _ in text.matches(part) {
        row_input.spend(MATCH_STEPS)?;
        count += 1;
    }
    Ok(count)
}

/// The byte range of the part with this number, counted from 1, or from the end if it is negative. The range
/// is empty if there is no such part.
fn split_part(
    text: &str,
    delimiter: &str,
    number: i64,
    row_input: &RowInput<'_>,
) -> Result<Range<usize>, Fault> {
    if number == 0 {
        return Err(Fault::Argument(&(
            "SPLIT_PART is asked for part 0",
            "1 is the first part, and -1 the last",
        )));
    }

    let delimiters = occurrences(text, delimiter, row_input)?;
    let parts = delimiters as i64 + 1;
    let wanted = if number > 0 { number - 1 } else { parts + number };
    let Ok(wanted) = usize::try_from(wanted) else { return Ok(0..0) };

    // An empty delimiter would match everywhere. It has no occurrences, so `take` leaves the text in one
    // part.
    let ends = text.match_indices(delimiter).take(delimiters).map(|(end, _)| end).chain([text.len()]);
    let mut start = 0;
    for (index, end) in ends.enumerate() {
        if index == wanted {
            return Ok(start..end);
        }
        start = end + delimiter.len();
    }
    Ok(0..0)
}

fn replace(text: &str, from: &str, to: &str, row_input: &RowInput<'_>) -> Result<String, Fault> {
    // The result may be far longer than the arguments, so its length is checked before it is allocated.
    let count = occurrences(text, from, row_input)?;
    let length = (text.len() - count * from.len()).saturating_add(count.saturating_mul(to.len()));
    check_length(length)?;

    row_input.spend_scan(length)?;
    Ok(text.replacen(from, to, count))
}

pub(super) fn lower(text: &str, row_input: &RowInput<'_>) -> Result<String, Fault> {
    change_case(text, str::to_ascii_lowercase, lower_char, row_input)
}

/// Changes the case of a text: all at once with `map_ascii` if it is ASCII, and otherwise with `map_char`.
fn change_case(
    text: &str,
    map_ascii: fn(&str) -> String,
    map_char: fn(char) -> char,
    row_input: &RowInput<'_>,
) -> Result<String, Fault> {
    row_input.spend_conversion(text)?;
    let changed = if text.is_ascii() { map_ascii(text) } else { text.chars().map(map_char).collect() };

    // A character may take more bytes in its other case.
    check_length(changed.len())?;
    Ok(changed)
}

/// Unicode's simple mapping to lower case, which always gives one character. The standard library has only
/// the full mapping, which may give several. The simple one is the first of them.
pub(super) fn lower_char(char: char) -> char {
    char.to_lowercase().next().unwrap_or(char)
}

/// Unicode's simple mapping to upper case. It leaves `ß` as it is, for which the full mapping gives `SS`.
fn upper_char(char: char) -> char {
    let mut full = char.to_uppercase();
    let simple = match u32::from(char) {
        _ if full.len() == 1 => full.next(),
        // Greek letters with an iota subscript have a simple mapping, although their full one has two
        // characters.
        code @ 0x1f80..=0x1faf => char::from_u32(code | 8),
        code @ (0x1fb3 | 0x1fc3 | 0x1ff3) => char::from_u32(code + 9),
        _ => None,
    };
    simple.unwrap_or(char)
}
