"""Differential test: generated statements give what DuckDB gives, on three nodes, also while partitions move."""

import itertools
import json
import math
import time
from bisect import bisect_left, bisect_right
from collections import defaultdict
from contextlib import ExitStack
from urllib.request import urlopen

import duckdb
import pyarrow as pa
import pytest
import statements
from three_nodes import Cluster

import embergrid
from embergrid import Column, Key

#: The same rows under each kind of key.
MAPS = {"bare": {}, "by_card": {"affinity": "card"}, "by_index": {"affinity": "card", "index": True}}


def load(grid, table: pa.Table) -> None:
    """Writes over HTTP, because a NaN in a frame is stored as null."""
    columns = [Column(name, kind, nullable=name != "card") for name, kind in statements.COLUMNS.items()]
    for name, key in MAPS.items():
        grid.create_map(name, key=Key("id", "i64", **key), columns=columns)
        for batch in table.to_batches(1000):
            body = json.dumps(batch.to_pylist(), default=lambda at: f"{at.isoformat()}Z")
            # So is a bare NaN in JSON.
            body = body.replace("NaN", '"NaN"')
            with urlopen(f"http://{grid.address}/v1/maps/{name}/rows", body.encode()) as response:
                assert response.status == 200, response.read()


def tuples(table: pa.Table) -> list[tuple]:
    def plain(column):
        return column.cast(pa.timestamp("ms")).cast(pa.int64()) if pa.types.is_timestamp(column.type) else column

    columns = (["NaN" if value != value else value for value in plain(column).to_pylist()] for column in table.columns)
    return list(zip(*columns, strict=True))


def is_close(output: statements.Term, ours, theirs) -> bool:
    if ours in (None, "NaN") or theirs in (None, "NaN"):
        return ours == theirs
    if output.fraction is None:
        return math.isclose(ours, theirs, rel_tol=1e-9, abs_tol=1e-9)
    low, high = bisect_left(theirs, ours) / len(theirs), bisect_right(theirs, ours) / len(theirs)
    return low < high and low - 0.01 <= output.fraction <= high + 0.01


def check(grid, reference, seed: int) -> None:
    """Each row must be one of DuckDB's that tie at its place. The exact columns, with the group keys, identify it."""
    statement = statements.Generator(seed).statement(list(MAPS))
    context = f"seed {seed}: {statement.ours}"
    ours, theirs = tuples(grid.sql(statement.ours).to_arrow()), tuples(pa.table(reference.sql(statement.theirs)))
    places = [row[-1] for row in theirs[statement.offset :][: statement.limit]]
    assert len(ours) == len(places), context
    is_exact = [output.is_exact for output in statement.outputs]
    unmatched = defaultdict(list)
    for *row, place in theirs:
        unmatched[(place, *itertools.compress(row, is_exact))].append(row)
    for row, place in zip(ours, places, strict=True):
        matches = unmatched[(place, *itertools.compress(row, is_exact))]
        assert matches, f"{context}: {row} does not belong at place {place}"
        for output, value, expected in zip(statement.outputs, row, matches.pop(), strict=True):
            assert output.is_exact or is_close(output, value, expected), f"{context}: {row}"


@pytest.mark.parametrize(
    ("rows", "at_rest", "moving"), [(3_000, 150, 1), pytest.param(20_000, 900, 100, marks=pytest.mark.long)]
)
def test_generated_statements_give_what_duckdb_gives(tmp_path, rows, at_rest, moving):
    table, reference, seeds = statements.rows(rows), duckdb.connect(), itertools.count()
    reference.from_arrow(table).create("reference")
    reference.execute(statements.MACROS)
    with ExitStack() as stack:
        cluster = Cluster(stack, tmp_path)
        grids = [stack.enter_context(embergrid.connect(address, timeout=120)) for address in cluster.addresses]
        load(grids[0], table)
        for seed in itertools.islice(seeds, at_rest):
            check(grids[seed % 3], reference, seed)

        # Only statements that begin during a drain count. More run while the partitions move back.
        while moving > 0:
            drain, deadline = cluster.drain(2), time.monotonic() + 300
            while drain.poll() is None:
                assert time.monotonic() < deadline
                check(grids[moving % 2], reference, next(seeds))
                moving -= 1
            assert drain.returncode == 0 and cluster.primaries(2) == 0
            cluster.restart(2)
            while cluster.primaries(2) < 7:
                assert time.monotonic() < deadline
                check(grids[0], reference, next(seeds))
    print(f"{next(seeds)} statements")
