"""Differential test: generated expressions give exactly what DuckDB gives for the same text.

The grammar leaves out what PostgreSQL and DuckDB compute differently, and NaN. `test_sql_duckdb.py` translates those.
"""

import random
import re

import duckdb
import pandas as pd
import pyarrow as pa

from embergrid import Column, Key

WORDS = ["", "a", "aaa", " Kim@Burner.Example ", "a,b,,c", "4000120001", "ΟΔΟΣ", "İﬁᾳé", "日本 x", "\ta_%"]
ZONES = ["UTC", "Europe/Paris", "America/New_York", "Asia/Kolkata", "Australia/Lord_Howe"]
#: A leap day, the turn of a year, and the hours in which clocks in Paris change.
TIMES = ["2024-02-29 23:59:58.25", "2021-01-01", "2024-03-31 02:30:00", "2024-10-27 02:30:00", "1969-12-31 23:59:59.75"]
#: Without spaces, which DuckDB drops and PostgreSQL keeps.
DOCUMENTS = ['{"a":[{"b":"é\\n"},2.5],"b":null}', '[1,{"a":"x","b":[]},true]', '{"a":{"b":7}}', "[]", '"a"', "null"]
COLUMNS = {
    "n": (pa.int64(), [*range(-9, 10), 15, 25, -35, 1999]),
    "x": (pa.float64(), [0.0, 0.5, 1.5, 2.5, -2.5, 19.99, 8.2, 0.29, -1.005, 1e-5]),
    "y": (pa.float32(), [0.1, 0.7, 19.99, -2.5, 1e-5]),
    "word": (pa.string(), WORDS),
    "doc": (pa.string(), DOCUMENTS),
    "tz": (pa.string(), ZONES),
    "flag": (pa.bool_(), [True, False]),
    "t": (pa.timestamp("ms", "UTC"), [pd.Timestamp(each, tz="UTC") for each in TIMES]),
}

#: `<kind>` is an expression or a leaf of that kind, and `{a|b}` a choice.
LEAVES = {
    "int": "{n|n|n|0|1|7|(-3)|25}",
    "count": "{0|1|2|3|9|abs(n)}",
    "decimal": "{0.1|0.2|0.5|1.50|2.5|(-1.005)|0.29}",
    "float": "x",
    "real": "y",
    "text": "{word|word|word|'a'|','|' é'|''}",
    "bool": "{flag|flag|TRUE|FALSE}",
    "instant": "{t|t|TIMESTAMPTZ '2024-03-01 01:00:00+02'}",
    "local": "TIMESTAMP <literal>",
    "date": "DATE <literal>",
    "literal": "'{" + "|".join(TIMES) + "}'",
    "interval": "INTERVAL {'1 day 2 hours'|'-90 minutes'|'7' DAY|'1.5 seconds'}",
    "months": "{INTERVAL '-1 year'|INTERVAL '14' MONTH|'1 month 2 days'::INTERVAL|n * INTERVAL '1 month'}",
    "json": "{doc|doc|(doc -> 'a')|(doc -> 1)|json_extract(doc, '$.a[0]')}",
    "zone": "{tz|tz|'Europe/Paris'}",
    "compare": "{=|!=|<|<=|>|>=}",
    "field": "{YEAR|QUARTER|MONTH|WEEK|DAY|HOUR|MINUTE|MILLISECOND|DOW|ISODOW|DOY}",
    "unit": "'{second|minute|hour|day|week|month|quarter|year}'",
}
OPERATIONS = {
    "int": [
        "(<int> {+|-} <int> {*|%} {3|7})",
        "{abs|-}(<int>)",
        "CAST({<decimal>|x|x * 100|y|<bool>} AS INT)",
        "CAST(round(<int>, {-1|0}) AS BIGINT)",
        "length(<text>)",
        "position(<text> IN <text>)",
        "CAST(EXTRACT(<field> FROM {<instant>|<local>}) AS BIGINT)",
        "(<date> - <date>)",
        "date_part('{dow|doy|hour}', <instant>)::BIGINT",
        "{year|month|day|hour}(<local>)::BIGINT",
        "date_diff(<unit>, <local>, <local>)::BIGINT",
    ],
    "decimal": [
        "(<decimal> {+|-} {<decimal>|n})",
        "({<decimal>|n} {*|%} {0.1|0.5|1.1})",
        "{abs|floor|ceil|round|trunc}(<decimal>)",
        "round(<decimal>, {-1|1|2})",
        "{<decimal>|n|'2.25'}::{NUMERIC(12, 1)|DECIMAL(9)}",
    ],
    "float": [
        "(<float> {+|-|*} {<float>|<int>|<decimal>|<real>})",
        "(<float> / {3|0.7|pi()})",
        "({floor|ceil|round|sign}(<int>) / 4)",
        "(EXTRACT(<field> FROM <instant>) / 4)",
        "EXTRACT(EPOCH FROM {<instant>|<local>})",
        "{abs|floor|ceil|trunc|sin|cos|tan|atan|tanh|degrees|radians}(<float>)",
        "{asin|acos|sinh|cosh|exp}(sin(<float>))",
        "{sqrt|ln|log10|cot}(abs(<float>) + 1)",
        "atan2(<float>, abs(<float>) + 1)",
        "CAST({<real>|<decimal>|<int>} AS DOUBLE PRECISION)",
    ],
    "real": ["(<real> {+|-|*} <real>)", "(<real> / y)", "coalesce(<real>, {n|0.1})", "CAST(<float> AS REAL)"],
    "text": [
        "(<text> || {<text>|<int>|<int> + 1})",
        "concat(<text>, {<text>|<int>|<date>})",
        "{lower|upper|trim|ltrim|rtrim|md5}(<text>)",
        "{trim|ltrim|rtrim}(<text>, <text>)",
        "trim({BOTH|LEADING|TRAILING} <text> FROM <text>)",
        "{left|right}(<text>, <int>)",
        "substr(<text>, <count>{|, <count>})",
        "substring(<text> {FROM <count>|FOR <count>|FROM <count> FOR <count>})",
        "split_part(<text>, {','|'@'|'aa'|'0'}, {1|2|3|-1|-2})",
        "replace(<text>, <text>, <text>)",
        "(<json> ->> {'a'|'b'|0|1|(-1)|'$.a[0].b'|'$[1].a'})",
        "strftime({<local>|<date>}, '{%Y-%m|%a %-d %b %y|%j %I:%M %p|%G-W%V-%u|%X.%g}')",
        "CAST({<int>|<decimal>|<bool>|<instant>|<local>|<date>|y|nullif(x, 0)} AS VARCHAR)",
    ],
    "bool": [
        "({|NOT }<bool> {AND|OR} <bool> {AND|OR} <bool>)",
        "(<bool> IS {|NOT }{TRUE|FALSE|NULL})",
        "(<bool> = <bool> {IN (flag, FALSE)|BETWEEN FALSE AND flag})",
        "({<int>|<decimal>|<float>} <compare> {<int>|<decimal>|<float>})",
        "(<real> <compare> {<real>|<float>|CAST(0.1 AS DOUBLE PRECISION)})",
        "({<instant>|<local>|<date>} <compare> {<instant>|<local>|<date>|<literal>})",
        "(<instant> - <instant> <compare> <interval>)",
        "(<text> <compare> <text>)",
        "(<int> IS {|NOT }DISTINCT FROM {<int>|NULL})",
        "(<int> <compare> {|+ |- }NULL)",
        "(<int> {|NOT }{IN (<int>, <int>)|BETWEEN <int> AND <int>})",
        "(<text> {|NOT }{LIKE|ILIKE} {'a%'|'%_a%'|'i___'|'%σ'})",
        r"(<text> {~|~*|!~} {'^a+$'|'\d\d'|'@[a-z]+\.'|'^[^a]*$'|'^.?.$'|'[\s,]'})",
        "CASE WHEN n != 0 THEN 7 % n > 0 END",
    ],
    "instant": [
        "(<instant> {+|-} {|n * }<interval>)",
        "(<instant> {+|-} <months>)",
        "date_trunc(<unit>, <instant>)",
        "(<local> AT TIME ZONE <zone>)",
        "CAST(CAST(<instant> AS VARCHAR) AS TIMESTAMPTZ)",
    ],
    "local": [
        "({<local>|<date>} {+|-} <interval>)",
        "({<local>|<date>} {+|-} <months>)",
        "date_trunc(<unit>, <local>)",
        "(<instant> AT TIME ZONE <zone>)",
        "CAST({<instant>|<date>} AS TIMESTAMP)",
    ],
    "date": [
        "(<date> {+|-} {7|CAST(n AS INT)})",
        "(30 + <date>)",
        "CAST({<instant>|<local>} AS DATE)",
        "date(<local>)",
        "(<instant> AT TIME ZONE <zone>)::DATE",
    ],
}
OF_ANY_KIND = ["{coalesce|nullif|least|greatest}(<same>, <same>)", "CASE WHEN <bool> THEN <same> {|ELSE <same> }END"]


def expression(draw: random.Random, kind: str, depth: int) -> str:
    text = LEAVES[kind]
    if depth > 0 and kind in OPERATIONS:
        text = draw.choice(OPERATIONS[kind] + OF_ANY_KIND).replace("<same>", f"<{kind}>")
    text = re.sub(r"\{(.*?)\}", lambda choices: draw.choice(choices[1].split("|")), text)
    return re.sub(r"<(\w+)>", lambda inner: expression(draw, inner[1], depth - draw.randint(1, 2)), text)


def rows(count: int) -> pa.Table:
    draw = random.Random(0)
    columns = {name: pa.array(draw.choices([None, *values], k=count), kind) for name, (kind, values) in COLUMNS.items()}
    return pa.table({"id": range(count)} | columns)


def plain(column: pa.ChunkedArray) -> list:
    if pa.types.is_temporal(column.type):
        return column.cast(pa.timestamp("ms")).cast(pa.int64()).to_pylist()
    if pa.types.is_decimal(column.type):
        return [None if value is None else float(value) for value in column.to_pylist()]
    return column.to_pylist()


def test_generated_expressions_give_what_duckdb_gives(grid, name):
    table, reference = rows(60), duckdb.connect()
    reference.execute("SET TimeZone = 'UTC'")
    reference.from_arrow(table).create(name)
    single = Column("y", "f32", nullable=True)
    grid.create_map(name, sample=table, key=Key("id", "i64"), columns=[single]).put_all(table)
    for seed in range(200):
        draw = random.Random(seed)
        texts = [expression(draw, kind, draw.randint(1, 3)) for kind in [*OPERATIONS, "text", "bool"]]
        statement = f"SELECT {', '.join(f'{text} AS c{at}' for at, text in enumerate(texts))} FROM {name} ORDER BY id"
        ours, theirs = grid.sql(statement).to_arrow(), pa.table(reference.sql(statement))
        for text, column, expected in zip(texts, ours.columns, theirs.columns, strict=True):
            assert plain(column) == plain(expected), f"seed {seed}: {text}"
