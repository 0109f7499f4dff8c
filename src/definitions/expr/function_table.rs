//! The table of SQL's scalar functions: their names, their documentation and their implementations.
//!
//! The compiler looks the name of a call up in [`TABLE`], and compiles the call according to its [`Callee`].
//! To add a function, add a row here, and compute it in `function.rs`.

use embergrid_types::TimeUnit;

use super::{
    calendar::Field, json::Output, list::ListFunction, math::Math, record::Demand, text::Text,
    vector::Distance,
};

/// The implementation that a function name resolves to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Callee {
    /// The first argument that is not null.
    Coalesce,
    /// The arguments that are not null, joined as text.
    Concat,
    /// A distance between two vectors, or their dot product.
    Distance(Distance),
    /// A function of dates and times.
    Date(DateCall),
    /// The time that lies a number of these units after 1970.
    Epoch(TimeUnit),
    /// The greatest or the least argument that is not null.
    Extreme { greatest: bool },
    /// The value at a path in a JSON text.
    Json(Output),
    /// Whether a list has a value.
    ListContains,
    /// A function of two lists.
    ListPair(ListFunction),
    /// Whether the argument is missing: it should have a value that could not be had.
    Missing,
    /// The time at which the query or operation began.
    Now,
    /// Null if two arguments are equal.
    NullIf,
    /// The constant π.
    Pi,
    /// A random number for each row of a query.
    Random,
    /// A search for a regular expression.
    Regex,
    /// The part of a text that a regular expression finds.
    RegexExtract,
    /// Parses a time by a format.
    Strptime { or_null: bool },
    /// Reads constant bytes as a vector.
    ToVector,
    /// Null if the argument fails.
    Try,
    /// A function of numbers.
    Math(Math),
    /// A function of a text.
    Text(Text),
}

/// A function of dates and times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DateCall {
    /// `DATE(x)`.
    Date,
    /// `DATE_DIFF`.
    Difference,
    /// A function that extracts one part of a time, such as `YEAR`.
    Field(Field),
    /// `DATE_PART`, whose first argument names the part.
    Part,
    Strftime,
    /// `CURRENT_DATE`.
    Today,
    /// `DATE_TRUNC`.
    Truncate,
}

impl Callee {
    /// The type that this function demands of the argument with this index, counted from 0. The fields of a
    /// connector's record have no declared types, and are converted to it. `None` if the type depends on the
    /// other arguments.
    pub(super) fn demand(self, index: usize) -> Option<Demand> {
        Some(match self {
            Callee::Concat | Callee::Regex | Callee::RegexExtract | Callee::Strptime { .. } => Demand::Text,
            Callee::Json(_) => Demand::Text,
            // The third argument of `DATE_TRUNC` is the name of a time zone.
            Callee::Date(DateCall::Truncate) if index == 2 => Demand::Text,
            Callee::Date(_) => Demand::Time,
            // The second argument of `ROUND` is the number of decimals.
            Callee::Math(Math::Round) if index == 1 => Demand::Integer,
            Callee::Math(_) | Callee::Epoch(_) => Demand::Number,
            Callee::Text(function) => function.demand(index),
            Callee::Coalesce
            | Callee::Distance(_)
            | Callee::Extreme { .. }
            | Callee::ListContains
            | Callee::ListPair(_)
            | Callee::Missing
            | Callee::Now
            | Callee::NullIf
            | Callee::Pi
            | Callee::Random
            | Callee::ToVector
            | Callee::Try => return None,
        })
    }
}

/// A row of the function table.
#[derive(Debug)]
pub(super) struct Entry {
    /// The names in lower case, with the usual one first.
    pub(super) names: &'static [&'static str],
    pub(super) callee: Callee,
    /// An example of a call, for the documentation.
    pub(super) usage: &'static str,
    /// A description of the result, for the documentation.
    pub(super) gives: &'static str,
}

/// Every scalar function. A test checks that the reference documentation of expressions agrees with this
/// table.
pub(super) const TABLE: &[Entry] = &[
    entry(&["abs"], Callee::Math(Math::Abs), "ABS(x)", "the absolute value"),
    entry(&["acos"], Callee::Math(Math::Acos), "ACOS(x)", "the inverse cosine, in radians"),
    entry(&["acosh"], Callee::Math(Math::Acosh), "ACOSH(x)", "the inverse hyperbolic cosine"),
    entry(
        &["as_query"],
        Callee::Text(Text::AsQuery),
        "AS_QUERY(text)",
        "the text marked as a search query, so that an embedding model adds its query prompt",
    ),
    entry(&["asin"], Callee::Math(Math::Asin), "ASIN(x)", "the inverse sine, in radians"),
    entry(&["asinh"], Callee::Math(Math::Asinh), "ASINH(x)", "the inverse hyperbolic sine"),
    entry(&["atan"], Callee::Math(Math::Atan), "ATAN(x)", "the inverse tangent, in radians"),
    entry(&["atan2"], Callee::Math(Math::Atan2), "ATAN2(y, x)", "the angle of the point (x, y), in radians"),
    entry(&["atanh"], Callee::Math(Math::Atanh), "ATANH(x)", "the inverse hyperbolic tangent"),
    entry(&["ceil", "ceiling"], Callee::Math(Math::Ceil), "CEIL(x)", "x rounded up to an integer"),
    entry(&["coalesce"], Callee::Coalesce, "COALESCE(x, ..)", "the first argument that is not null"),
    entry(&["concat"], Callee::Concat, "CONCAT(x, ..)", "the arguments that are not null, joined as text"),
    entry(&["cos"], Callee::Math(Math::Cos), "COS(x)", "the cosine of an angle in radians"),
    entry(&["cosh"], Callee::Math(Math::Cosh), "COSH(x)", "the hyperbolic cosine"),
    entry(
        &["cosine_distance", "array_cosine_distance"],
        Callee::Distance(Distance::Cosine),
        "COSINE_DISTANCE(a, b)",
        "1 minus the cosine similarity of two vectors, from 0 to 2, or null if either vector is all zeros",
    ),
    entry(&["cot"], Callee::Math(Math::Cot), "COT(x)", "the cotangent of an angle in radians"),
    entry(
        &["current_date", "today"],
        Callee::Date(DateCall::Today),
        "CURRENT_DATE",
        "the date of `NOW()` in UTC",
    ),
    entry(
        &["date"],
        Callee::Date(DateCall::Date),
        "DATE(x)",
        "the date of a timestamp or of text, like `x::DATE`",
    ),
    entry(
        &["date_diff", "datediff"],
        Callee::Date(DateCall::Difference),
        "DATE_DIFF('unit', start, end)",
        "the number of unit boundaries between start and end, in UTC. The unit is second, minute, hour, day, \
         week, month, quarter or year. Weeks are counted as whole periods of seven days",
    ),
    entry(
        &["date_part"],
        Callee::Date(DateCall::Part),
        "DATE_PART('part', timestamp)",
        "the same as `EXTRACT(part FROM timestamp)`",
    ),
    entry(
        &["date_trunc"],
        Callee::Date(DateCall::Truncate),
        "DATE_TRUNC('unit', timestamp [, zone])",
        "the timestamp rounded down to a second, minute, hour, day, week (Monday), month, quarter or year. \
         The default zone is UTC",
    ),
    entry(
        &["day"],
        Callee::Date(DateCall::Field(Field::Day)),
        "DAY(timestamp)",
        "the day of the month, from 1 to 31",
    ),
    entry(&["degrees"], Callee::Math(Math::Degrees), "DEGREES(x)", "x converted from radians to degrees"),
    entry(
        &["dot", "inner_product", "array_inner_product"],
        Callee::Distance(Distance::Dot),
        "DOT(a, b)",
        "the dot product of two vectors",
    ),
    entry(
        &["epoch_ms"],
        Callee::Epoch(TimeUnit::Milliseconds),
        "EPOCH_MS(x)",
        "the timestamp for a Unix time in milliseconds. If x is a timestamp, it returns the Unix time \
         instead",
    ),
    entry(&["exp"], Callee::Math(Math::Exp), "EXP(x)", "e to the power of x"),
    entry(&["floor"], Callee::Math(Math::Floor), "FLOOR(x)", "x rounded down to an integer"),
    entry(
        &["greatest"],
        Callee::Extreme { greatest: true },
        "GREATEST(x, ..)",
        "the largest argument, ignoring nulls",
    ),
    entry(
        &["hash"],
        Callee::Text(Text::Hash),
        "HASH(x)",
        "a stable, non-negative hash (the upper 63 bits of XXH3) of text, bytes or an integer. For example, \
         `HASH(card) % 100 < 5` samples 5% of cards",
    ),
    entry(&["hour"], Callee::Date(DateCall::Field(Field::Hour)), "HOUR(timestamp)", "the hour, from 0 to 23"),
    entry(
        &["in_network"],
        Callee::Text(Text::InNetwork),
        "IN_NETWORK(address, network)",
        "whether an IP address is within a network such as '10.0.0.0/8'",
    ),
    entry(
        &["ip_network"],
        Callee::Text(Text::Network),
        "IP_NETWORK(address, bits)",
        "the network that contains an IP address. For example, `IP_NETWORK('192.0.2.7', 24)` is \
         '192.0.2.0/24'",
    ),
    entry(
        &["json_array_length"],
        Callee::Json(Output::Length),
        "JSON_ARRAY_LENGTH(text [, 'path'])",
        "the number of elements of a JSON array",
    ),
    entry(
        &["json_extract"],
        Callee::Json(Output::Json),
        "JSON_EXTRACT(text, 'path')",
        "the JSON at a path such as '$.reasons[0]'; also written `text -> 'path'`",
    ),
    entry(
        &["json_extract_string"],
        Callee::Json(Output::Text),
        "JSON_EXTRACT_STRING(text, 'path')",
        "the value at a JSON path as unquoted text; also written `text ->> 'path'`",
    ),
    entry(
        &["l2_distance", "array_distance"],
        Callee::Distance(Distance::L2),
        "L2_DISTANCE(a, b)",
        "the Euclidean distance between two vectors",
    ),
    entry(
        &["least"],
        Callee::Extreme { greatest: false },
        "LEAST(x, ..)",
        "the smallest argument, ignoring nulls",
    ),
    entry(
        &["left"],
        Callee::Text(Text::Left),
        "LEFT(text, n)",
        "the first n characters. A negative n removes characters from the end instead",
    ),
    entry(
        &["length", "len"],
        Callee::Text(Text::Length),
        "LENGTH(x)",
        "the number of characters in text, of elements in a list, or the size of a `bytes` value",
    ),
    entry(
        &["list_contains", "array_contains"],
        Callee::ListContains,
        "LIST_CONTAINS(list, x)",
        "whether x is an element of the list; also written `x IN list`",
    ),
    entry(
        &["list_has_any", "array_has_any"],
        Callee::ListPair(ListFunction::HasAny),
        "LIST_HAS_ANY(a, b)",
        "whether two lists have an element in common",
    ),
    entry(
        &["list_intersect", "array_intersect"],
        Callee::ListPair(ListFunction::Intersect),
        "LIST_INTERSECT(a, b)",
        "the elements of the list a that are also in b, in their order and without duplicates",
    ),
    entry(&["ln"], Callee::Math(Math::Ln), "LN(x)", "the natural logarithm"),
    entry(&["log10", "log"], Callee::Math(Math::Log10), "LOG10(x)", "the logarithm to base 10"),
    entry(&["log2"], Callee::Math(Math::Log2), "LOG2(x)", "the logarithm to base 2"),
    entry(&["lower"], Callee::Text(Text::Lower), "LOWER(text)", "the text in lower case"),
    entry(
        &["ltrim"],
        Callee::Text(Text::Ltrim),
        "LTRIM(text [, characters])",
        "the text with spaces, or the given characters, removed from its start",
    ),
    entry(
        &["make_timestamp"],
        Callee::Epoch(TimeUnit::Microseconds),
        "MAKE_TIMESTAMP(x)",
        "the `TIMESTAMP` for a Unix time in microseconds",
    ),
    entry(
        &["make_timestamp_ns"],
        Callee::Epoch(TimeUnit::Nanoseconds),
        "MAKE_TIMESTAMP_NS(x)",
        "the `TIMESTAMP` for a Unix time in nanoseconds",
    ),
    entry(&["md5"], Callee::Text(Text::Md5), "MD5(text)", "the MD5 hash, in hexadecimal"),
    entry(
        &["missing"],
        Callee::Missing,
        "MISSING(x)",
        "true if x is null because its value was unavailable, such as a late score. It is false for an \
         ordinary null",
    ),
    entry(
        &["month"],
        Callee::Date(DateCall::Field(Field::Month)),
        "MONTH(timestamp)",
        "the month, from 1 to 12",
    ),
    entry(
        &["now", "current_timestamp"],
        Callee::Now,
        "NOW()",
        "the time at which the query, update or job began",
    ),
    entry(&["nullif"], Callee::NullIf, "NULLIF(x, y)", "null if x equals y, otherwise x"),
    entry(&["pi"], Callee::Pi, "PI()", "the constant pi"),
    entry(&["power", "pow"], Callee::Math(Math::Power), "POWER(x, y)", "x to the power of y"),
    entry(&["radians"], Callee::Math(Math::Radians), "RADIANS(x)", "x converted from degrees to radians"),
    entry(
        &["random"],
        Callee::Random,
        "RANDOM()",
        "a [random number](queries.md#random-numbers) that is at least 0 and less than 1; only in a `SELECT`",
    ),
    entry(
        &["regexp_extract"],
        Callee::RegexExtract,
        "REGEXP_EXTRACT(text, 'pattern' [, group])",
        "the first match of a regular expression, or the given capture group of that match. It is empty if \
         nothing matches",
    ),
    entry(
        &["regexp_like", "regexp_matches"],
        Callee::Regex,
        "REGEXP_LIKE(text, 'pattern')",
        "whether a part of the text matches a regular expression",
    ),
    entry(
        &["replace"],
        Callee::Text(Text::Replace),
        "REPLACE(text, from, to)",
        "the text with every occurrence of `from` replaced by `to`",
    ),
    entry(
        &["right"],
        Callee::Text(Text::Right),
        "RIGHT(text, n)",
        "the last n characters. A negative n removes characters from the start instead",
    ),
    entry(
        &["round"],
        Callee::Math(Math::Round),
        "ROUND(x [, decimals])",
        "x rounded to the given number of decimals, with halves rounded away from zero. Negative decimals \
         round to tens, hundreds and so on",
    ),
    entry(
        &["rtrim"],
        Callee::Text(Text::Rtrim),
        "RTRIM(text [, characters])",
        "the text with spaces, or the given characters, removed from its end",
    ),
    entry(&["sign"], Callee::Math(Math::Sign), "SIGN(x)", "the sign of x: -1, 0 or 1"),
    entry(&["sin"], Callee::Math(Math::Sin), "SIN(x)", "the sine of an angle in radians"),
    entry(&["sinh"], Callee::Math(Math::Sinh), "SINH(x)", "the hyperbolic sine"),
    entry(
        &["split_part"],
        Callee::Text(Text::SplitPart),
        "SPLIT_PART(text, delimiter, n)",
        "the nth part of the split text, counting from 1, or empty text if there is none. A negative n \
         counts from the end",
    ),
    entry(&["sqrt"], Callee::Math(Math::Sqrt), "SQRT(x)", "the square root"),
    entry(
        &["strftime"],
        Callee::Date(DateCall::Strftime),
        "STRFTIME(timestamp, 'format')",
        "the timestamp formatted as text, with a format such as '%Y-%m'",
    ),
    entry(
        &["strpos"],
        Callee::Text(Text::Position),
        "STRPOS(text, part)",
        "the position of `part` in the text, counting from 1, or 0 if it is not found; also written \
         `POSITION(part IN text)`",
    ),
    entry(
        &["strptime"],
        Callee::Strptime { or_null: false },
        "STRPTIME(text, 'format')",
        "the timestamp parsed from text, with a format such as '%d/%m/%Y %H:%M:%S'",
    ),
    entry(
        &["substr", "substring"],
        Callee::Text(Text::Substr),
        "SUBSTR(text, start [, count])",
        "the substring that begins at `start`, counting from 1, with at most `count` characters",
    ),
    entry(&["tan"], Callee::Math(Math::Tan), "TAN(x)", "the tangent of an angle in radians"),
    entry(&["tanh"], Callee::Math(Math::Tanh), "TANH(x)", "the hyperbolic tangent"),
    entry(
        &["to_timestamp"],
        Callee::Epoch(TimeUnit::Seconds),
        "TO_TIMESTAMP(x)",
        "the timestamp for a Unix time in seconds",
    ),
    entry(
        &["to_vector"],
        Callee::ToVector,
        "TO_VECTOR(X'0000803f')",
        "a vector decoded from a bytes literal of little-endian `f32` values",
    ),
    entry(
        &["trim"],
        Callee::Text(Text::Trim),
        "TRIM(text [, characters])",
        "the text with spaces, or the given characters, removed from both ends",
    ),
    entry(&["trunc"], Callee::Math(Math::Trunc), "TRUNC(x)", "x without its fractional part"),
    entry(
        &["try"],
        Callee::Try,
        "TRY(x)",
        "x, or null if evaluating x raises an error. Exceeding the step limit for a row is still an error",
    ),
    entry(
        &["try_strptime"],
        Callee::Strptime { or_null: true },
        "TRY_STRPTIME(text, 'format')",
        "the same as `STRPTIME`, but null if the text does not match the format",
    ),
    entry(&["upper"], Callee::Text(Text::Upper), "UPPER(text)", "the text in upper case"),
    entry(&["year"], Callee::Date(DateCall::Field(Field::Year)), "YEAR(timestamp)", "the year"),
];

const fn entry(
    names: &'static [&'static str],
    callee: Callee,
    usage: &'static str,
    gives: &'static str,
) -> Entry {
    Entry { names, callee, usage, gives }
}

/// The names of all functions, from which an error message suggests one for a misspelt name.
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    TABLE.iter().flat_map(|entry| entry.names).copied()
}

/// The name of the function that converts a number in this unit to a timestamp, for the hints of errors.
pub fn epoch_function(unit: TimeUnit) -> &'static str {
    TABLE.iter().find(|entry| entry.callee == Callee::Epoch(unit)).map_or("", |entry| entry.names[0])
}

impl Entry {
    /// Finds the function with this name, which must be in lower case.
    pub(super) fn named(name: &str) -> Option<&'static Entry> {
        TABLE.iter().find(|entry| entry.names.contains(&name))
    }
}
