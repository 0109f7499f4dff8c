"""Results of calls."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any, Literal

import pandas as pd
import pyarrow as pa

from ._advice import in_python
from ._columns import to_pandas
from ._values import Key, Row

type EventKind = Literal["snapshot", "added", "updated", "removed"]


class StoredRow(dict[str, Any]):
    """A dict of a row's columns and scores, with the lineage of the scores.

    Attributes:
        version: The row's version, for `if_version`. Every write changes it.
        model_versions: The model version that computed each score column.
        unscored: The reason for each score column that is null.
    """

    version: int
    model_versions: dict[str, int]
    unscored: dict[str, str]


class StoredValue(bytes):
    """The value of a plain map, with its `version`."""

    version: int


#: `Any` stands for the `StoredValue` of a plain map, so that users of rows need not rule that out for a type checker.
type Stored = StoredRow | Any


@dataclass(slots=True)
class Removed:
    """The result of `remove`, which is true if there was a row.

    Attributes:
        applied: Whether there was a row.
        old: The removed row, if the user has the grant `read`.
    """

    applied: bool
    old: Stored | None

    def __bool__(self) -> bool:
        return self.applied


@dataclass(slots=True)
class Put:
    """A row that was stored.

    Attributes:
        version: The row's new version.
        scores: The value of each score column, including the outcome and the rule of a decision.
        model_versions: The model version that computed each score column.
        unscored: The reason for each score column that is null.
        too_late: Whether the row came too late to get rolling features.
        missed: Whether a read from another entity or map failed. The affected context columns are null, and `__context`
            names the failed reads.
        features: The row's rolling features, context and computed columns, if you passed `features=True`. It is None if
            another write replaced or removed the row before they were read.
    """

    version: int
    scores: dict[str, Any]
    model_versions: dict[str, int]
    unscored: dict[str, str]
    too_late: bool
    missed: bool
    features: Row | None = field(default=None, kw_only=True)


@dataclass(slots=True)
class Invoked(Put):
    """The result of an entry processor. It has scores if the row was written. `version` is 0 if there is no row now.

    Attributes:
        value: What the processor has returned.
        changed: Whether it has written or removed the row.
    """

    value: Any
    changed: bool


@dataclass(slots=True)
class Erasure:
    """The report of `Map.erase`.

    Attributes:
        counts: `rows` counts the removed rows, and `window_states` the changed window states. `copies` counts the other
            rows from which copied values were removed. `archived_rows` counts the rows of the archive's files that were
            removed or have lost copied values. `later_rows` counts the entities' rows that were written during the job,
            which are not erased.
        unreached: The places that may still have the data, each with its `kind`, its `name` and a `note` on what to do.
    """

    counts: dict[str, int]
    unreached: list[dict[str, Any]]


@dataclass(slots=True)
class Verification:
    """The report of `Map.verify`. It is complete once the job is done.

    Attributes:
        sample: The share of the entities that were compared.
        max_share: The share of a feature's values that may differ without an alert.
        failed: The names of the features that differ in more than `max_share` of their values, in the check `rows` or
            `states`.
        features: For each `feature` and `check`: the numbers of values that were `compared`, are `differing`, are
            `approximate` or were `skipped`, the differing `share`, and some `examples`.
        corrected_rows: The number of rows that were corrected, which may explain a difference.
        erasure_jobs: The ids of the map's earlier erasures, which may also explain a difference.
        recompute_jobs: The ids of the map's earlier backfills with `recompute`, which may also explain a difference.
    """

    sample: float
    max_share: float
    failed: list[str]
    features: list[dict[str, Any]]
    corrected_rows: int
    erasure_jobs: list[int]
    recompute_jobs: list[int]


@dataclass(slots=True)
class Job:
    """The state of a job at one moment. The counts cover finished partitions, and are None without the grant `read`.

    Attributes:
        kind: `score`, `backfill`, `update`, `backtest`, `rebuild`, `erasure` or `verification`.
        state: `running`, `paused`, `done`, `cancelled` or `failed`.
        total: The number of rows to process; an estimate until the job is done.
        uncounted_rows: The number of rows in which `Map.correct` changed a value that was already counted in a window.
        reason: Why it has failed, has paused by itself, or makes no progress.
        rejection: The error of one of the `rejected` rows.
        started_by: The user who has started it; None if the cluster had no users.
        erasure: The report of an erasure; None for other jobs, and without the grant `read`.
        verification: The report of a verification; None for other jobs, and without the grant `read`.
    """

    id: int
    map: str
    kind: str
    state: str
    total: int | None
    done: int | None
    rejected: int | None
    uncounted_rows: int | None
    reason: str | None
    rejection: str | None
    started_by: str | None
    erasure: Erasure | None
    verification: Verification | None


@dataclass(slots=True)
class Updated:
    """The result of `update_all`.

    Attributes:
        updated: The number of rows of the frame that were applied.
        absent: The keys that no stored row has, in the order of the frame.
        ambiguous: The keys that were given without their affinity and match several stored rows. None of these rows was
            changed.
        queued: The number of rows of the frame that are applied later, when `Map.recall` or the cluster itself has
            brought their events back from the map's archive.
    """

    updated: int
    absent: list[Key]
    ambiguous: list[Key]
    queued: int = 0


@dataclass(slots=True)
class Recalled:
    """The result of `recall`.

    Attributes:
        applied: The number of queued labels that were applied during the call.
        failed: The number of labels that have failed, now or earlier. `Map.failed_labels` lists them.
        not_found: The requested keys that are neither in memory nor in the archive.
    """

    applied: int
    failed: int
    not_found: list[Key | tuple[Key, Key]]


@dataclass(slots=True)
class Applied:
    """The result of `apply` for one resource.

    Attributes:
        resource: Its `kind`, `name`, `spec` and `status` after the change.
        diff: One line for each value of the spec that was removed (`-`) or added (`+`).
        changes: One sentence for each consequence, such as the effect on stored rows.
        token: The access token of a user that was created. It cannot be read later.
        is_dry_run: Whether this is only what would have happened.
    """

    resource: dict[str, Any]
    outcome: Literal["created", "changed", "unchanged"]
    diff: list[str]
    changes: list[str]
    token: str | None = None
    is_dry_run: bool = False

    def __post_init__(self) -> None:
        self.changes = [in_python(change) for change in self.changes]

    def __repr__(self) -> str:
        """The outcome, as the command prints it. It never shows the token."""
        outcome = f"would be {self.outcome}" if self.is_dry_run and self.outcome != "unchanged" else self.outcome
        head = f"{self.resource['kind']} {self.resource['name']}: {outcome}"
        # The diff of a new resource only repeats its spec.
        diff = [] if self.outcome == "created" else self.diff
        return "\n  ".join([head, *diff, *self.changes])


@dataclass(slots=True)
class Defined:
    """The result of `create_map` or `score_on_write`. The `changes` name each change and its effect."""

    outcome: Literal["created", "changed", "unchanged"]
    changes: list[str]


@dataclass(slots=True)
class Deployed:
    """A deployed version, with its input columns (`features`) and its output columns (`scores`)."""

    name: str
    version: int
    alias: str | None
    features: list[str]
    scores: list[str]
    #: A sentence that says whether it has a drift report.
    drift: str
    #: False if the model was the latest version already, so that none was added.
    is_new: bool


@dataclass(slots=True)
class Event:
    """A change among the rows that satisfy a condition.

    Attributes:
        kind: `snapshot` is a row that already existed. `added` is a row that now satisfies the condition, `updated` is
            a matching row that changed, and `removed` is a row that no longer matches. `overrun` means that you read
            too slowly and missed changes. A new snapshot then follows, unless `kinds` excludes it. `unavailable` means
            that one partition has been unreadable for 5 seconds. It repeats until the partition is readable again, and
            no change is lost. Other partitions are not affected.
        key: The row's key; None for `overrun` and `unavailable`.
        row: Columns and scores, or a plain map's value; None if the row is gone.
        old: The row before the change, if there was one.
        version: The row's version.
        affinity: The key's affinity, if it has one.
        cause: For `removed`: `expired` or `evicted` if Embergrid removed the row automatically, else None.
        partition: For `unavailable`: the number of the partition, as in `Grid.status(partitions=True)`.
    """

    kind: EventKind | Literal["overrun", "unavailable"]
    key: Key | None
    row: Stored | None
    old: Stored | None
    version: int
    affinity: bytes | None
    cause: Literal["expired", "evicted"] | None
    partition: int | None


class Rows:
    """The result of a query, in no order: key, columns and scores. Iterating gives dicts. Times are in UTC.

    The result may also have these columns:

    - `__affinity` holds the affinities, if the keys have any.
    - `__model.BINDING` names the model version behind a binding's scores, such as `fraud@2`.
    - `__unscored.BINDING` gives the reason if those scores are null, and is "" otherwise.
    - `__context` is `served`, `missed:NAMES` (these reads failed), `pending` (waiting for `backfill`) or `replayed`
      (computed by a backfill). Only a map with context has it.
    - `__value` holds the values of a plain map.
    """

    def __init__(self, table: pa.Table) -> None:
        self._table = table

    def to_arrow(self) -> pa.Table:
        """The rows as an Arrow table."""
        return self._table

    def to_pandas(self) -> pd.DataFrame:
        """The rows as a pandas frame.

        Integers and bools with nulls become `float64` with NaN, which scikit-learn and LightGBM take everywhere. If
        that would round an integer, the column is `Int64` instead.
        """
        return to_pandas(self._table)

    def to_polars(self) -> Any:
        """The rows as a polars frame."""
        import polars

        return polars.from_arrow(self._table)

    def __arrow_c_stream__(self, requested_schema: object = None) -> object:
        return self._table.__arrow_c_stream__(requested_schema)

    def __len__(self) -> int:
        return len(self._table)

    def __iter__(self) -> Iterator[Row]:
        yield from self._table.to_pylist()

    def __repr__(self) -> str:
        return f"{len(self):,} rows\n{to_pandas(self._table.slice(0, 5))}"
