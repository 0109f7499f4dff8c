"""The definition of a map: its key and columns, and the columns that the grid adds to each row."""

from collections.abc import Iterable, Sequence
from dataclasses import KW_ONLY, InitVar, replace
from typing import Any, Literal, TypedDict

from .._frames import Frame, listed, wrap
from ..errors import InvalidError
from .definition import Definition, Duration
from .features import Feature
from .spec import Spec

type KeyType = Literal["i64", "str", "bytes"]


class Key(Definition):
    """The key of a map. It cannot change once the map has rows.

    Attributes:
        name: The key's column in frames and files.
        affinity: A column that is part of the key: rows with the same value there share a partition. In a map with
            `rolling`, the default is its entity.
        index: Whether rows are indexed by the affinity, so that a query finds those of one value without a scan.
    """

    name: str
    type: KeyType
    _: KW_ONLY
    affinity: str | None = None
    index: bool = False


class Column(Definition):
    """A column that clients write.

    Attributes:
        type: `bool`, `i32`, `i64`, `f32`, `f64`, `str`, `bytes`, `timestamp`, `vector<f32,N>`, `list<i64>` or
            `list<str>`.
        nullable: Whether a row may have null here.
        label: Whether its value becomes known after the row was scored. A label must be nullable, and only `Windows`
            with `on` may read it. A `bool` label adds the columns `NAME_at` and `NAME_changes`, with its times.
        stored: With False, only the models that score a write read the value, which is then discarded. Such a column
            holds `bytes` or `str`.
        min: The smallest value that clients may write.
        max: The largest value that clients may write.
    """

    name: str
    type: str
    _: KW_ONLY
    nullable: bool = False
    label: bool = False
    stored: bool = True
    min: float | None = None
    max: float | None = None


class Score(Definition):
    """A column that a binding writes. Applying the binding adds it, so it rarely needs to be declared.

    Declare the column to choose its `type`, or to use it in `Latest` or in a `Lookup` before the binding exists.
    """

    name: str
    type: str


class Computed(Definition):
    """A column that Embergrid computes from the row's other columns, including features and scores.

    Attributes:
        expr: A SQL expression. If it fails on a row, the value is null.

    Example::

        Computed("amount_to_mean", "amount / nullif(mean_7d, 0)")
    """

    name: str
    expr: str


class Latest(Definition):
    """A second map that holds the newest event of each entity. Embergrid keeps it up to date.

    Attributes:
        map: The name of that map. Its key is the entity.
        columns: The columns and scores that it copies. It always has the event time. It cannot copy window features,
            which a query reads with `JOIN windows('MAP.ENTITY')`.
        silent_after: Adds the column `silent`, which turns true after this long without an event.
        forget_after: An entity's row expires after this long without an event.
    """

    map: str
    _: KW_ONLY
    columns: Sequence[str] = ()
    silent_after: Duration | None = None
    forget_after: Duration | None = None


class Verify(Definition):
    """The schedule and the threshold of `Map.verify`, which compares served features with recomputed ones.

    Attributes:
        every: The interval between two jobs. By default none is scheduled.
        at: The time of day in UTC at which the schedule starts, such as `"02:30"`. The default is midnight.
        sample: The share of the entities that a job compares, above 0 and up to 1.
        max_share: The share of a feature's values that may differ without an alert.
    """

    _: KW_ONLY
    every: Duration | None = None
    at: str | None = None
    sample: float | None = None
    max_share: float | None = None


class Rolling(Definition):
    """Features over the earlier events of a row's entity, such as the payments of its card.

    Attributes:
        entity: The column of the entity. It is also the affinity of the key.
        time: The column of the event time: a timestamp that is not nullable.
        features: The aggregates. If you later remove a feature, stored rows keep its values, and new rows get null.
        lateness: How late an event may be, measured from the newest event of its entity. A later event gets null
            features.
        keep: The number of newest events that are kept individually for each entity. Windows over these events are
            exact.
        future: What happens to an event with a time in the future. `refuse` rejects it, and `now` replaces its time
            with the current time.

    Example::

        Rolling("card", time="time", features=[Count("count", over=["1h", "7d"])])
    """

    entity: str
    _: KW_ONLY
    time: str
    features: Sequence[Feature] = ()
    lateness: Duration | None = None
    keep: int | None = None
    future: Literal["refuse", "now"] | None = None
    latest: Latest | None = None
    verify: Verify | None = None


class Windows(Definition):
    """Features over the earlier events of another entity, such as a payment's merchant. The map needs `rolling`.

    Attributes:
        entity: A column or a SQL expression that returns text, an integer or bytes.
        read_by: The entity whose windows a row reads, by default `entity`. With `entity="receiver"` and
            `read_by="sender"`, a transfer gets features about the money that its sender has received.
        on: A `bool` label. The windows then count a row when this label becomes true, instead of when the row is
            written.

    Example::

        Windows("merchant", on="is_fraud", features=[Count("merchant_frauds", over="30d")])
    """

    entity: str
    _: KW_ONLY
    read_by: str | None = None
    on: str | None = None
    features: Sequence[Feature]


class Lookup(Definition):
    """Copies columns from a row of another map, like a join by key, or features from that map's windows.

    Attributes:
        name: The name of a `bool` column that says whether the row was found. With `windows`, it is true unless the
            key is null.
        map: The map to read a row from. Give either this or `windows`.
        windows: The windows to read features from, as `MAP.ENTITY`. They are read at the row's event time.
        key: The key in the other map, or the entity of its windows: a column or a SQL expression.
        columns: The columns or features to copy, each as `NAME_COLUMN`.
        static: Whether the other map's rows never change, so that a backfill may give their values to old rows.

    Example::

        Lookup("shop", map="merchants", key="merchant", columns=["country"])  # adds `shop` and `shop_country`
        Lookup("logins", windows="logins.user", key="customer", columns=["failed_1h"])
    """

    name: str
    _: KW_ONLY
    map: str | None = None
    windows: str | None = None
    key: str
    columns: Sequence[str] = ()
    static: bool = False


class Context(Definition):
    """The values that a write reads from other partitions before it is scored.

    Attributes:
        deadline: The longest wait for these reads. A read that takes longer results in nulls. In TOML, the key is
            `deadline_ms`.
    """

    _: KW_ONLY
    deadline: Duration | None = None
    windows: Sequence[Windows] = ()
    lookups: Sequence[Lookup] = ()


class Archive(Definition):
    """Keeps the events of a map as Parquet files, so that they can leave memory. No row expires before it is archived.

    Attributes:
        connection: The name of a `FilesConnection` or an `S3Connection` with `serves="archives"`.
        path: The directory of the archive within the connection. The default is the map's name.
        keep: The age at which events are deleted from the archive. By default they are kept for ever.
        max_age: How often new events and labels are written. The default is a minute, or a shorter `ttl` of the map.

    Example::

        Archive("lake", keep="400d")
    """

    connection: str
    _: KW_ONLY
    path: str | None = None
    keep: Duration | None = None
    max_age: Duration | None = None


class MapSpec(Spec):
    """The definition of a map. See `Spec`.

    Args:
        key: A `Key`, or the name of the sample's column or index that identifies a row.
        sample: Example rows, as a pandas or polars DataFrame or an Arrow table. Their columns are added to `columns`,
            with the same types. These columns are nullable, except for the entity, the affinity and the event time. The
            spec does not keep the rows.
        labels: The columns to declare as nullable labels: see `Column`.
        unstored: The columns to declare with `stored=False`.

    Attributes:
        kind: `feature` for rows with columns, or `plain` for opaque bytes. A plain map needs no `key`.
        events: Whether rows are written once, after which only their labels change. A map with `rolling` is always an
            event map.
        columns: The columns that clients write. A map without columns is a set of keys.
        computed: The columns that Embergrid computes from other columns.
        scores: The columns that bindings write. Leaving out an existing score column does not remove it. A binding adds
            the columns that it needs, but you must list those that a rolling feature or a computed column reads.
        ttl: The time after a put at which the row expires.
        max_idle: A row expires if it is neither read nor written for this long.
        max_memory: The limit of the map's rows and windows in the whole cluster, such as `"2 GiB"`.
        when_full: What happens at a memory limit. `refuse` rejects writes. `evict` removes rows that are rarely read,
            and is only for plain maps.
        requires_approval: Whether a second user must approve each change of the map and its bindings.
        archive: The place that keeps the events of an event map after the `ttl` has removed them from memory.

    Example::

        payments = MapSpec(
            "payments",
            key="id",
            sample=frame,
            labels=["is_fraud"],
            rolling=Rolling("card", time="time", features=[Mean("mean_7d", of="amount", over="7d")]),
            computed=[Computed("amount_to_mean", "amount / nullif(mean_7d, 0)")],
        )
    """

    KIND = "map"

    _: KW_ONLY
    kind: Literal["feature", "plain"] | None = None
    key: Key | str | None = None
    events: bool = False
    columns: Sequence[Column] = ()
    computed: Sequence[Computed] = ()
    scores: Sequence[Score] = ()
    ttl: Duration | None = None
    max_idle: Duration | None = None
    max_memory: str | None = None
    when_full: Literal["refuse", "evict"] | None = None
    requires_approval: bool = False
    rolling: Rolling | None = None
    context: Context | None = None
    archive: Archive | None = None
    sample: InitVar[Any] = None
    labels: InitVar[str | Sequence[str]] = ()
    unstored: InitVar[str | Sequence[str]] = ()

    def __post_init__(self, sample: Any, labels: str | Sequence[str], unstored: str | Sequence[str]) -> None:
        if isinstance(self.key, list | tuple):
            hint = "a key is one column: add one that is unique, such as a running number or the joined values"
            raise InvalidError(f"MapSpec.key is {self.key!r}", hint)

        super().__post_init__()
        rows = None if sample is None else wrap(sample)
        label_names = [labels] if isinstance(labels, str) else list(labels)
        unstored_names = [unstored] if isinstance(unstored, str) else list(unstored)

        if isinstance(self.key, str):
            if rows is None:
                hint = f'give a `sample`, or write `Key("{self.key}", "i64")`; in a file, `{{ name = .., type = .. }}`'
                raise InvalidError(f"the key `{self.key}` has no type", hint)
            object.__setattr__(self, "key", infer_key(rows, self.key))

        columns = list(self.columns)
        if rows is not None:
            columns += self._undeclared_columns(rows, label_names)
        columns = _changed(columns, "labels", label_names, label=True, nullable=True)
        columns = _changed(columns, "unstored", unstored_names, stored=False)
        object.__setattr__(self, "columns", tuple(columns))

    def _undeclared_columns(self, sample: Frame, labels: list[str]) -> list[Column]:
        # The grid adds the times of a label by itself. In the sample they may have no value yet, and so no type.
        known = {*label_times(labels), *label_types(self.columns)}
        known |= {each.name for each in self.columns} | {each.name for each in self.scores}

        required = set()
        if isinstance(self.key, Key):
            known.add(self.key.name)
            required.add(self.key.affinity)
        if self.rolling:
            required |= {self.rolling.entity, self.rolling.time}

        # The sample may be the result of a query, which has the grid's own columns.
        names = [name for name in sample.names if name not in known and not name.startswith("__")]
        return [Column(name, infer_type(sample, name), nullable=name not in required) for name in names]


class MapArguments(TypedDict, total=False):
    """The keyword arguments of `MapSpec`, for a function that passes them on."""

    kind: Literal["feature", "plain"] | None
    key: Key | str | None
    events: bool
    columns: Sequence[Column]
    computed: Sequence[Computed]
    scores: Sequence[Score]
    ttl: Duration | None
    max_idle: Duration | None
    max_memory: str | None
    when_full: Literal["refuse", "evict"] | None
    requires_approval: bool
    rolling: Rolling | None
    context: Context | None
    archive: Archive | None
    sample: Any
    labels: str | Sequence[str]
    unstored: str | Sequence[str]


def infer_key(sample: Frame, name: str) -> Key:
    """The key whose values are in the sample's column or index of this name."""
    match kind := sample.column(name, "key").kind():
        case "i64" | "str" | "bytes":
            return Key(name, kind)
    hint = 'keys are integers, texts or bytes: convert it, for example with `astype("Int64")`'
    raise InvalidError(f"the key `{name}` is {kind or 'null'} in the sample", hint)


def infer_type(sample: Frame, name: str) -> str:
    """The grid's type for a column of the sample."""
    kind = sample.column(name).kind()
    if kind is None:
        hint = "take a sample in which it has a value, or give it a type with `astype`"
        raise InvalidError(f"the column `{name}` has neither a type nor a value in the sample", hint)
    return kind


def label_times(labels: Iterable[str]) -> dict[str, str]:
    """The types of the columns in which the grid records the changes of these `bool` labels."""
    return {label + suffix: kind for label in labels for suffix, kind in [("_at", "timestamp"), ("_changes", "str")]}


def label_types(columns: Iterable[Column]) -> dict[str, str]:
    """The types of the labels among these columns, and of the time columns that the grid adds for them."""
    labels = {column.name: column.type for column in columns if column.label}
    return labels | label_times(name for name, kind in labels.items() if kind == "bool")


def _changed(columns: list[Column], argument: str, names: list[str], **changes: Any) -> list[Column]:
    """The columns, with `changes` in those that an `argument` of `MapSpec` names."""
    known = [column.name for column in columns]
    if unknown := [name for name in names if name not in known]:
        hint = f"the columns are {listed(known)}"
        raise InvalidError(f"`{argument}` names {listed(unknown)}, which is not a column", hint)
    return [replace(column, **changes) if column.name in names else column for column in columns]
