"""Random rows and `SELECT` statements, each with its translation for DuckDB.

The translation covers what `expressions.md` and `queries.md` define otherwise: NaN, integer division, and arithmetic
in 64 bits.
"""

import math
import random
from dataclasses import dataclass, replace

import pyarrow as pa

COLUMNS = {
    "card": "str",
    "word": "str",
    "n": "i32",
    "big": "i64",
    "x": "f64",
    "y": "f32",
    "flag": "bool",
    "t": "timestamp",
}
WORDS = ["", "a", "ab", "abc", "B", "b", "é", "z z", "日本"]
UNITS = ["second", "minute", "hour", "day", "week", "month", "quarter", "year"]
CARDS = 150
MACROS = """
    CREATE MACRO known(x) AS CASE WHEN isnan(x) THEN NULL ELSE x END;
"""


def rows(count: int) -> pa.Table:
    """Rows with nulls, NaN, both zeros, infinities, many ties, and times on both sides of 1970."""
    draw = random.Random(0)

    def column(kind, value):
        return pa.array([None if draw.random() < 0.1 else value() for _ in range(count)], kind)

    def number(*special):
        return draw.choice([draw.choice(special), draw.randint(-8, 8) / 4, draw.lognormvariate(0, 2)])

    def time():
        return draw.choice([draw.randint(-(10**11), 2 * 10**12), 1_709_164_800_000 + draw.randint(-99, 99) * 1_800_000])

    return pa.table(
        {
            "id": range(count),
            "card": [f"c{draw.randrange(CARDS)}" for _ in range(count)],
            "word": column(pa.string(), lambda: draw.choice(WORDS)),
            "n": column(pa.int32(), lambda: draw.randint(-5, 9)),
            "big": column(pa.int64(), lambda: draw.randint(-(10**11), 10**11)),
            "x": column(pa.float64(), lambda: number(math.nan, 0.0, -0.0)),
            "y": column(pa.float32(), lambda: number(math.nan, math.inf, -math.inf)),
            "flag": column(pa.bool_(), lambda: draw.random() < 0.3),
            "t": column(pa.timestamp("ms"), time),
        }
    )


@dataclass(frozen=True)
class Term:
    ours: str
    theirs: str
    kind: str = ""
    #: Whether rounding cannot make the two differ.
    is_exact: bool = True
    #: The fraction of a quantile. DuckDB then gives all values, sorted.
    fraction: float | None = None

    def known(self) -> Term:
        """The term where NaN counts as null."""
        return replace(self, theirs=f"known({self.theirs})") if self.kind == "float" else self


@dataclass(frozen=True)
class Statement:
    ours: str
    #: Has no limit or offset, and gives the rank of each row as a last column: ties have the same.
    theirs: str
    outputs: list[Term]
    limit: int | None
    offset: int


def term(ours: str, *operands: Term, theirs: str | None = None) -> Term:
    return Term(
        ours.format(*(one.ours for one in operands)), (theirs or ours).format(*(one.theirs for one in operands))
    )


def listed(terms: list[Term]) -> Term:
    return term(", ".join(["{}"] * len(terms)), *terms)


class Generator:
    def __init__(self, seed: int) -> None:
        self.draw = random.Random(seed)
        self.pick = self.draw.choice
        #: The name that may qualify columns.
        self.table = ""

    def value(self, kind: str | None = None, depth: int = 2) -> Term:
        kind = kind or self.pick(["int", "float", "str", "bool", "time"])
        if depth == 0 or self.draw.random() < 0.35:
            return replace(self.column(kind), kind=kind)
        a, b = self.value(kind, depth - 1), self.value(kind, depth - 1)
        choices = [
            term("coalesce({}, {})", a.known(), b.known()),
            term("CASE WHEN {} THEN {} ELSE {} END", self.value("bool", depth - 1), a, b),
            *self.operations(kind, a, b, depth - 1),
        ]
        return replace(self.pick(choices), kind=kind)

    def column(self, kind: str) -> Term:
        names = {
            "int": ["n", "n", "id", "big"],
            "float": ["x", "y"],
            "str": ["word", "card"],
            "bool": ["flag"],
            "time": ["t"],
        }
        name = self.pick(names[kind])
        ours = self.pick([name, name, f"{self.table}.{name}"])
        return term(ours, theirs={"n": "n::BIGINT", "y": "y::DOUBLE"}.get(name, name))

    def operations(self, kind: str, a: Term, b: Term, depth: int) -> list[Term]:
        small = self.draw.randint(2, 7)
        match kind:
            case "int":
                return [
                    term(self.pick(["({} + {})", "({} - {})", "abs({})", "least({}, {})", "nullif({}, {})"]), a, b),
                    term(f"({{}} {self.pick('%*')} {small})", a),
                    term("({} / nullif({}, 0))", a, b, theirs="({} // nullif({}, 0))"),
                    term("length({})", self.value("str", depth)),
                    term(
                        f"EXTRACT({self.pick(['YEAR', 'MONTH', 'DOW', 'HOUR'])} FROM {{}})::BIGINT",
                        self.value("time", depth),
                    ),
                ]
            case "float":
                return [
                    term(f"({{}}::DOUBLE {self.pick('+-*')} {{}})", a, b),
                    term(self.pick(["abs({})", "floor({})", "(- {})", f"({{}} / {small})", "({} * n)"]), a),
                ]
            case "str":
                return [term("({} || {})", a, b), term("upper({})", a)]
            case "time":
                truncated = term(f"date_trunc('{self.pick(UNITS)}', {{}})", a)
                shifted = term(f"({{}} {self.pick('+-')} INTERVAL '{small} {self.pick(['hours', 'months'])}')", a)
                return [truncated, truncated, shifted]
        other = self.value(depth=depth)
        return [
            term(self.pick(["({} AND {})", "({} OR {})", "(NOT {})", "({} IS NOT TRUE)"]), a, b),
            term(self.pick(["({} IS NULL)", "({} IS NOT NULL)"]), other.known()),
            term(self.pick(["(word LIKE 'a%')", "(n BETWEEN -1 AND 4)", "(n NOT IN (1, 2))"])),
            self.comparison(other, self.value(other.kind, depth)),
            self.comparison(other, self.constant(other.kind)),
            term("({} IS DISTINCT FROM {})", other.known(), self.value(other.kind, depth).known()),
        ]

    def constant(self, kind: str) -> Term:
        number = self.draw.randint(-2, 20)
        texts = {
            "int": f"{number}",
            "float": f"{number / 4}e0",
            "str": f"'{self.pick(WORDS)}'",
            "bool": "TRUE",
            "time": "DATE '2024-02-29'",
        }
        return term(texts[kind])

    def comparison(self, a: Term, b: Term) -> Term:
        operator = self.pick(["=", "<>", "<", "<=", ">", ">="])
        return term(f"({{}} {operator} {{}})", a.known(), b.known())

    def condition(self) -> Term:
        card, other = (f"'c{self.draw.randrange(CARDS + 5)}'" for _ in range(2))
        keys = ", ".join(map(str, self.draw.choices(range(500), k=200)))
        lookups = [
            f"card = {card}",
            f"card IN ({card}, {other})",
            f"id IN ({keys})",
            f"card = {card} AND id IN ({keys})",
        ]
        lookup, general = term(self.pick(lookups)), self.value("bool")
        return self.pick(
            [general, general, general, lookup, term(f"{{}} {self.pick(['AND', 'OR'])} {{}}", lookup, general)]
        )

    def filter(self) -> Term:
        return self.pick([term(""), term(""), term(" FILTER (WHERE {})", self.value("bool", 1))])

    def quantifier(self) -> str:
        return self.pick(["", "", "ALL ", "DISTINCT "])

    def exact_aggregate(self) -> Term:
        of, number = self.value(depth=1).known(), self.value(self.pick(["int", "float", "time"]), 1).known()
        text, each = self.value("str", 1), self.quantifier()
        direction, fraction = self.pick(["", " DESC"]), self.pick([0, 0.25, 0.5, 0.75, 1])
        # `id` breaks the ties of `arg_max` and `string_agg`.
        kind, call = self.pick(
            [
                (of.kind, term(f"{self.pick(['min', 'max'])}({each}{{}})", of)),
                (of.kind, term(f"{self.pick(['arg_min', 'arg_max', 'max_by'])}({{}}, nullif(id, 7))", of)),
                ("int", term("count(*)")),
                ("int", term(f"count({each}{{}})", of)),
                ("int", term(f"sum({each}{{}})", self.value("int", 1))),
                ("int", term("count_if({})", self.value("bool", 1))),
                ("bool", term(self.pick(["bool_and({})", "bool_or({})"]), self.value("bool", 1))),
                (number.kind, term(f"quantile_disc({each}{{}}, {fraction})", number)),
                (number.kind, term(f"percentile_disc({fraction}) WITHIN GROUP (ORDER BY {{}}{direction})", number)),
                ("str", term(f"string_agg({{}}, '; ' ORDER BY {{}}{direction}, id)", text, of)),
                ("str", term(f"string_agg(DISTINCT {{0}}, '' ORDER BY {{0}}{direction})", text)),
            ]
        )
        return replace(term("{}{}", call, self.filter()), kind=kind)

    def aggregate(self) -> Term:
        of = self.value(self.pick(["int", "float", "float"]), 1).known()
        fraction = self.pick([0, 0.01, 0.25, 0.5, 0.9, 0.99, 1])
        values = "list_sort(list({0}) FILTER (WHERE {0} IS NOT NULL))"
        quantile = replace(term(f"approx_quantile({{}}, {fraction})", of, theirs=values), fraction=fraction)
        rounded = term(self.pick([f"sum({self.quantifier()}{{}})", "avg({})", "avg({}) * 2 + count(*)"]), of)
        # DuckDB rejects the variance of infinities.
        finite = self.pick([self.column("int"), replace(term("x"), kind="float").known()])
        name = self.pick(["avg", "median", "stddev", "stddev_pop", "variance", "var_pop"])
        calls = [f"{name}({self.quantifier()}{{}})", f"percentile_cont({fraction}) WITHIN GROUP (ORDER BY {{}} DESC)"]
        statistic = term(self.pick([calls[0], *calls]) + "{}", finite, self.filter())
        return self.pick([self.exact_aggregate(), replace(self.pick([quantile, rounded, statistic]), is_exact=False)])

    def several(self, make, least: int, most: int) -> list[Term]:
        return [make() for _ in range(self.draw.randint(least, most))]

    def reference(self, to: Term, outputs: list[Term]) -> Term:
        """The term itself, its alias or its position."""
        names = [f"c{outputs.index(to)}", f"{outputs.index(to) + 1}"] if to in outputs else []
        return replace(to, ours=self.pick([to.ours, *names]))

    def order(self, terms: list[Term], outputs: list[Term]) -> list[Term]:
        chosen = self.draw.sample(terms, self.draw.randint(0, min(3, len(terms))))
        directions = ["", " ASC", " DESC", " NULLS FIRST", " DESC NULLS FIRST", " DESC NULLS LAST"]
        return [term("{}" + self.pick(directions), self.reference(one, outputs).known()) for one in chosen]

    def subquery(self, name: str) -> Term:
        """Some rows of a map. The columns have the names and the kinds of the map's, but four are computed."""
        self.table = name
        kinds = {"word": "str", "big": "int", "flag": "bool", "t": "time"}
        computed = listed([term(f"{{}} AS {column}", self.value(kind, 1)) for column, kind in kinds.items()])
        source = term(f"FROM {name} WHERE {{}}", self.condition(), theirs="FROM reference WHERE {}")
        order = f"ORDER BY sorted{self.pick(['', ' DESC', ' NULLS FIRST'])}, id"
        window = f"LIMIT {self.pick([0, 5, 200, 2000])} OFFSET {self.pick([0, 0, 3])}"
        text = f"(SELECT id, card, n, x, y, {{}}, {{}} AS sorted {{}} {order} {window})"
        return term(text, computed, self.value().known(), source)

    def statement(self, maps: list[str]) -> Statement:
        name, alias = self.pick(maps), self.pick(["", " p", " AS p"])
        if alias and self.draw.random() < 0.4:
            source = term(f"FROM {{}}{alias}", self.subquery(name))
        else:
            source = term(f"FROM {name}{alias}", theirs="FROM reference")
        self.table = "p" if alias else name
        if self.draw.random() < 0.6:
            source = term("{} WHERE {}", source, self.condition())
        if self.draw.random() < 0.35:
            outputs = self.several(self.value, 1, 4)
            return self.finish(outputs, source, self.order([*outputs, self.value()], outputs))
        keys = self.several(lambda: self.value().known(), 0, 2)
        is_distinct, hidden = self.draw.random() < 0.15, self.exact_aggregate()
        outputs = self.several(self.exact_aggregate, 1, 2) if is_distinct else keys + self.several(self.aggregate, 1, 4)
        if keys:
            source = term("{} GROUP BY {}", source, listed([self.reference(key, outputs) for key in keys]))
        if self.draw.random() < 0.3:
            source = term("{} HAVING {}", source, self.comparison(hidden, self.constant(hidden.kind)))
        sortable = outputs if is_distinct else [hidden, *(one for one in outputs if one.is_exact)]
        return self.finish(outputs, source, self.order(sortable, outputs), is_distinct)

    def finish(self, outputs: list[Term], source: Term, order: list[Term], is_distinct: bool = False) -> Statement:
        select = "SELECT DISTINCT" if is_distinct else self.pick(["SELECT", "SELECT", "SELECT ALL"])
        columns = listed([term(f"{{}} AS c{at}", one) for at, one in enumerate(outputs)])
        order_by = term("ORDER BY {}", listed(order)) if order else term("")
        limit = self.pick([None, None, self.draw.randint(0, 20), self.draw.randint(0, 3000)])
        offset = self.pick([0, 0, 0, self.draw.randint(1, 20)])
        window = ("" if limit is None else f" LIMIT {limit}") + (f" OFFSET {offset}" if offset else "")
        ours = f"{select} {columns.ours} {source.ours} {order_by.ours}{window}"
        theirs = f"{select} {columns.theirs}, rank() OVER ({order_by.theirs}) AS place {source.theirs} ORDER BY place"
        return Statement(ours, theirs, outputs, limit, offset)
