"""Maps as tables of DuckDB, with projection and predicate pushdown. Only `Grid.duckdb` imports this package.

It implements the protocol by which DuckDB's Python package reads Arrow objects. That protocol is not public, so
pyproject.toml pins the minor version. The public routes, a pyarrow dataset and a polars source, never get `>`, `>=` or
`<>` on a float, such as `fraud > 0.9`: DuckDB assumes that they prune by statistics, which leave NaN out.
"""

import warnings
from collections import Counter
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from .._frames import listed
from ..errors import DeniedError, NotFoundError

try:
    import duckdb

    from .table import Table
except ImportError as error:
    raise ImportError("`grid.duckdb()` needs DuckDB 2.0: run `pip install 'duckdb~=2.0.1'`") from error

if TYPE_CHECKING:
    from .._grid import Grid


def register_maps(grid: Grid, connection: Any, archive: bool) -> Any:
    """Creates a temporary view of each map that the user may read, in a connection or else in a new one."""
    if connection is None:
        connection = duckdb.connect()
    elif not isinstance(connection, duckdb.DuckDBPyConnection):
        raise TypeError(f"a {type(connection).__name__} is not a DuckDB connection: give one from `duckdb.connect()`")
    names = [row["name"] for row in grid.sql("SHOW TABLES").to_list()]
    if left_out := _twins(names):
        _warn_of_twins(f"the maps {listed(left_out)} are left out")
    for name in [name for name in names if name not in left_out]:
        # The map or the grant may be gone by now.
        with suppress(NotFoundError, DeniedError):
            table = Table(grid, name, archive)
            if twins := _twins(table.column_names):
                _warn_of_twins(f"the map `{name}` is left out for its columns {listed(twins)}")
            else:
                connection._register_arrow_source(name, table)
    return connection


def _twins(names: list[str]) -> list[str]:
    """The names that differ only in case. DuckDB ignores that, so one would silently stand for another."""
    counts = Counter(name.lower() for name in names)
    return [name for name in names if counts[name.lower()] > 1]


def _warn_of_twins(what: str) -> None:
    warnings.warn(f"{what}, as DuckDB cannot tell them apart: read them with `sql`", stacklevel=4)
