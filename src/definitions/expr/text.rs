//! Functions of texts. Positions count characters from 1.

use std::{borrow::Cow, ops::Range};

use xxhash_rust::xxh3::xxh3_64;

use super::{
    eval::Fault,
    network,
    node::Node,
    record::Demand,
    scope::{Source, check_length},
    steps::StepBudget,
    value::{Type, Value},
};

/// The steps for each occurrence of a searched text.
const MATCH_STEPS: usize = 20;

/// A function whose first argument is a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Text {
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
    /// The result's type for these arguments, or what the arguments should be.
    pub(super) fn check(self, arguments: &[Type]) -> Result<Type, &'static str> {
        use Type::{Bool, Bytes, Int, Str};
        let (signatures, result, expected): (&[&[Type]], _, _) = match self {
            Text::Hash => (&[&[Str], &[Bytes], &[Int]], Int, "one text, bytes or integer"),
            Text::Length => (&[&[Str], &[Bytes]], Int, "one text or bytes"),
            Text::InNetwork => (&[&[Str, Str]], Bool, "two texts"),
            Text::Left | Text::Network | Text::Right => (&[&[Str, Int]], Str, "a text and an integer"),
            Text::Lower | Text::Upper => (&[&[Str]], Str, "one text"),
            Text::Ltrim | Text::Rtrim | Text::Trim => (&[&[Str], &[Str, Str]], Str, "one or two texts"),
            Text::Md5 => (&[&[Str], &[Bytes]], Str, "one text or bytes"),
            Text::Position => (&[&[Str, Str]], Int, "two texts"),
            Text::Replace => (&[&[Str, Str, Str]], Str, "three texts"),
            Text::SplitPart => (&[&[Str, Str, Int]], Str, "two texts and an integer"),
            Text::Substr => (&[&[Str, Int], &[Str, Int, Int]], Str, "a text and one or two integers"),
        };
        let fits = |wanted: &&[Type]| {
            wanted.len() == arguments.len()
                && arguments.iter().zip(*wanted).all(|(given, wanted)| given.fits(*wanted))
        };
        if signatures.iter().any(fits) { Ok(result) } else { Err(expected) }
    }

    /// The type that a field takes as the argument with this index.
    pub(super) fn demand(self, index: usize) -> Demand {
        match (self, index) {
            (Text::Left | Text::Network | Text::Right | Text::Substr, 1..) | (Text::SplitPart, 2) => {
                Demand::Integer
            }
            _ => Demand::Text,
        }
    }

    /// Fails if constant arguments make the call fail on every row. It tries the call with valid values for
    /// the other arguments.
    pub(super) fn check_constants(self, arguments: &[Node], types: &[Type]) -> Result<(), Fault> {
        if !matches!(self, Text::InNetwork | Text::Network | Text::SplitPart | Text::Substr) {
            return Ok(());
        }
        let values = arguments.iter().zip(types).map(|argument| match argument {
            (Node::Constant(value), _) => value.borrowed(),
            // An IPv6 address admits every prefix length.
            (_, Type::Str) => Value::Str("::".into()),
            _ => Value::Int(1),
        });
        self.call(&Vec::from_iter(values), &Source::group(&[], &StepBudget::for_row())).map(drop)
    }

    /// Its value; null if an argument is.
    pub(super) fn call<'v>(self, arguments: &[Value<'v>], source: &Source<'_>) -> Result<Value<'v>, Fault> {
        use Value::{Bool, Bytes, Int, Str};
        let bytes: usize = arguments.iter().filter_map(Value::as_bytes).map(<[u8]>::len).sum();
        source.spend(self.steps(bytes))?;
        Ok(match (self, arguments) {
            (Text::Hash, [of]) if let Some(bytes) = of.as_bytes() => Int(hash(bytes)),
            (Text::Hash, [Int(number)]) => Int(hash(number.to_string().as_bytes())),
            (Text::InNetwork, [Str(address), Str(within)]) => Bool(network::contains(within, address)?),
            (Text::Left, [Str(text), Int(count)]) => slice(text, 0..offset(text, *count)),
            (Text::Length, [Str(text)]) => Int(text.chars().count() as i64),
            (Text::Length, [Bytes(bytes)]) => Int(bytes.len() as i64),
            (Text::Lower, [Str(text)]) => Str(lower(text, source)?.into()),
            (Text::Ltrim | Text::Rtrim | Text::Trim, [Str(text)]) => slice(text, self.trim(text, " ")),
            (Text::Ltrim | Text::Rtrim | Text::Trim, [Str(text), Str(set)]) => {
                source.scan(text.len().saturating_mul(set.len()))?;
                slice(text, self.trim(text, set))
            }
            (Text::Md5, [of]) if let Some(bytes) = of.as_bytes() => {
                Str(format!("{:x}", md5::compute(bytes)).into())
            }
            (Text::Network, [Str(address), Int(bits)]) => Str(network::of(address, *bits)?.into()),
            (Text::Position, [Str(text), Str(part)]) => {
                Int(text.find(&**part).map_or(0, |at| text[..at].chars().count() as i64 + 1))
            }
            (Text::Replace, [Str(text), Str(from), Str(to)]) => Str(replace(text, from, to, source)?.into()),
            (Text::Right, [Str(text), Int(0)]) => slice(text, 0..0),
            (Text::Right, [Str(text), Int(count)]) => {
                slice(text, offset(text, count.saturating_neg())..text.len())
            }
            (Text::SplitPart, [Str(text), Str(delimiter), Int(number)]) => {
                slice(text, split_part(text, delimiter, *number, source)?)
            }
            (Text::Substr, [Str(text), Int(start)]) => slice(text, substr(text, *start, i64::MAX)?),
            (Text::Substr, [Str(text), Int(start), Int(count)]) => slice(text, substr(text, *start, *count)?),
            (Text::Upper, [Str(text)]) => {
                Str(in_case(text, str::to_ascii_uppercase, upper_char, source)?.into())
            }
            _ => Value::Null,
        })
    }

    /// The steps to go through arguments of so many bytes.
    fn steps(self, bytes: usize) -> usize {
        match self {
            Text::Hash | Text::Length | Text::Lower | Text::Upper => bytes / 8,
            Text::InNetwork | Text::Md5 | Text::Network => 200 + 3 * bytes,
            _ => bytes,
        }
    }

    fn trim(self, text: &str, set: &str) -> Range<usize> {
        let is_trimmed = |char: char| set.contains(char);
        let head = if self == Text::Ltrim { text } else { text.trim_end_matches(is_trimmed) };
        let kept = if self == Text::Rtrim { head } else { head.trim_start_matches(is_trimmed) };
        head.len() - kept.len()..head.len()
    }
}

fn hash(bytes: &[u8]) -> i64 {
    (xxh3_64(bytes) >> 1) as i64
}

/// A part of a text, which borrows from the row if the text does.
pub(super) fn slice<'v>(text: &Cow<'v, str>, bytes: Range<usize>) -> Value<'v> {
    Value::Str(match text {
        Cow::Borrowed(text) => Cow::Borrowed(&text[bytes]),
        Cow::Owned(text) => Cow::Owned(text[bytes].to_owned()),
    })
}

/// The byte offset after so many characters. A negative number counts from the end.
fn offset(text: &str, chars: i64) -> usize {
    let mut starts = text.char_indices().map(|(at, _)| at);
    let count = chars.unsigned_abs() as usize;
    if chars < 0 { starts.nth_back(count - 1).unwrap_or(0) } else { starts.nth(count).unwrap_or(text.len()) }
}

fn substr(text: &str, start: i64, count: i64) -> Result<Range<usize>, Fault> {
    // PostgreSQL and DuckDB give these different meanings.
    if start < 0 || count < 0 {
        return Err(Fault::Argument(&(
            "SUBSTR has a negative start or count",
            "RIGHT(text, n) gives the last n characters",
        )));
    }
    let before = |position: i64| offset(text, (position - 1).max(0));
    Ok(before(start)..before(start.saturating_add(count)))
}

/// The number of times that `part` occurs without overlap; 0 if it is empty.
fn occurrences(text: &str, part: &str, source: &Source<'_>) -> Result<usize, Fault> {
    if part.is_empty() {
        return Ok(0);
    }
    text.matches(part).try_fold(0, |count, _| source.spend(MATCH_STEPS).map(|()| count + 1))
}

fn split_part(text: &str, delimiter: &str, number: i64, source: &Source<'_>) -> Result<Range<usize>, Fault> {
    if number == 0 {
        return Err(Fault::Argument(&(
            "SPLIT_PART is asked for part 0",
            "1 is the first part, and -1 the last",
        )));
    }
    let delimiters = occurrences(text, delimiter, source)?;
    let index = if number > 0 { number - 1 } else { delimiters as i64 + 1 + number };
    let ends = text.match_indices(delimiter).take(delimiters).map(|(at, _)| at).chain([text.len()]);
    let mut parts = ends.scan(0, |start, end| Some(std::mem::replace(start, end + delimiter.len())..end));
    Ok(usize::try_from(index).ok().and_then(|index| parts.nth(index)).unwrap_or(0..0))
}

fn replace(text: &str, from: &str, to: &str, source: &Source<'_>) -> Result<String, Fault> {
    let count = occurrences(text, from, source)?;
    let length = (text.len() - count * from.len()).saturating_add(count.saturating_mul(to.len()));
    check_length(length)?;
    source.scan(length)?;
    Ok(text.replacen(from, to, count))
}

pub(super) fn lower(text: &str, source: &Source<'_>) -> Result<String, Fault> {
    in_case(text, str::to_ascii_lowercase, lower_char, source)
}

fn in_case(
    text: &str,
    of_ascii: fn(&str) -> String,
    of_char: fn(char) -> char,
    source: &Source<'_>,
) -> Result<String, Fault> {
    source.convert(text)?;
    let changed = if text.is_ascii() { of_ascii(text) } else { text.chars().map(of_char).collect() };
    check_length(changed.len()).map(|()| changed)
}

/// Unicode's simple case mapping, which gives one character. The standard library has only the full one.
pub(super) fn lower_char(char: char) -> char {
    char.to_lowercase().next().unwrap_or(char)
}

/// The counterpart of [`lower_char`].
fn upper_char(char: char) -> char {
    let mut full = char.to_uppercase();
    let simple = match u32::from(char) {
        _ if full.len() == 1 => full.next(),
        // Greek letters with an iota subscript.
        code @ 0x1f80..=0x1faf => char::from_u32(code | 8),
        code @ (0x1fb3 | 0x1fc3 | 0x1ff3) => char::from_u32(code + 9),
        _ => None,
    };
    simple.unwrap_or(char)
}
