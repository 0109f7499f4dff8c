//! Invalid expressions.

use super::value;

#[test]
fn rejections_name_position_and_nearest_name() {
    for (text, expected) in [
        ("", "the expression is empty"),
        ("   ", "the expression is empty"),
        ("small > ", "Expected: an expression, found: EOF"),
        (
            "small = null",
            "a comparison with NULL is never true at column 1 (write `IS NULL` or `IS NOT NULL`)",
        ),
        (
            "NULL <> name",
            "a comparison with NULL is never true at column 1 (write `IS NULL` or `IS NOT NULL`)",
        ),
        ("small 7", "unexpected `7` at column 7"),
        ("small > 7;", "unexpected `;` at column 10"),
        ("'open", "Unterminated string literal at column 1"),
        ("1 + smal", "there is no column `smal` at column 5 (did you mean `small`?)"),
        ("1 +\n  smal", "there is no column `smal` at line 2, column 3 (did you mean `small`?)"),
        ("sqr(small)", "there is no function `sqr` at column 1 (did you mean `sqrt`?)"),
        ("SQRT(name)", "sqrt takes one number at column 1 (SQRT(x) gives the square root)"),
        ("SQRT(1, 2)", "sqrt takes one number at column 1 (SQRT(x) gives the square root)"),
        ("POWER(2)", "power takes two numbers at column 1 (POWER(x, y) gives x to the power of y)"),
        (
            "NULLIF(2)",
            "nullif takes two values at column 1 (NULLIF(x, y) gives null if x equals y, otherwise x)",
        ),
        (
            "COALESCE()",
            "coalesce takes one value at least at column 1 (COALESCE(x, ..) gives the first argument that is not null)",
        ),
        ("name + 1", "arithmetic is not defined for text and integer at column 1"),
        ("flag + 1", "arithmetic is not defined for bool and integer at column 1"),
        ("NOT small", "NOT takes no integer at column 5"),
        ("small AND flag", "expected a condition, not integer at column 1"),
        ("flag = 1", "bool cannot be compared with integer at column 1 (compare with TRUE or FALSE)"),
        (
            "name = 5",
            "text cannot be compared with integer at column 1 (write numbers without quotes, and text in single quotes; a parameter needs the type of the other side)",
        ),
        ("embedding = embedding", "vector cannot be compared with vector at column 1"),
        (
            "at > 'May'",
            "'May' is not a timestamp at column 6 (write '2024-01-31' or '2024-01-31 12:00:00' in UTC, or '2024-01-31T12:00:00+01:00')",
        ),
        ("name LIKE gone", "the pattern of LIKE must be a literal or a parameter at column 11"),
        ("small LIKE 'x'", "LIKE takes text, not integer at column 1"),
        (
            "CAST(small AS TIME)",
            "there is no cast to TIME at column 6 (the supported types are BOOLEAN, SMALLINT, INT, BIGINT, REAL, DOUBLE, NUMERIC, VARCHAR, DATE, TIMESTAMP and TIMESTAMPTZ)",
        ),
        ("CAST(embedding AS INT)", "vector cannot be cast to INT at column 6"),
        (
            "EXTRACT(CENTURY FROM at)",
            "EXTRACT does not support CENTURY at column 22 (expected YEAR, QUARTER, MONTH, WEEK, DAY, HOUR, MINUTE, SECOND, DOW, ISODOW, DOY or EPOCH)",
        ),
        (
            "EXTRACT(HOUR FROM at AT TIME ZONE 'Paris')",
            "there is no time zone `Paris` (zones have their IANA names, as 'Europe/Paris')",
        ),
        ("EXTRACT(HOUR FROM small)", "EXTRACT takes a timestamp, not integer at column 19"),
        (
            "random() < 0.5",
            "only a SELECT can call random() at column 1 (any other expression must give the same result for the same row, also in a retry or a backfill: store a random number in a column, or use `md5` of the key)",
        ),
        ("ABS(*)", "arguments of functions are expressions"),
        (
            "SUM(DISTINCT small)",
            "aggregate functions are not supported at column 1 (they belong in SELECT, HAVING or ORDER BY of a query, and not inside of each other)",
        ),
        ("EXISTS (SELECT 1)", "subqueries are not supported at column 9"),
        ("small IN (SELECT 1)", "subqueries are not supported at column 11"),
        (
            "a.b",
            "this kind of expression is not supported at column 1 (name a column without its map; one with a dot needs double quotes)",
        ),
        ("small & 1", "the operator & is not supported at column 1"),
        ("1e999", "`1e999` is not a number in the supported range at column 1"),
        ("X'0' = blob", "X'0' is not hexadecimal at column 1"),
        ("this", "`this` is the value of a plain map at column 1 (this map has columns: name one of them)"),
    ] {
        assert_eq!(value(text), expected, "{text}");
    }
}
