"""The definitions of sources and sinks, which move rows between a map and a connection."""

from collections.abc import Mapping, Sequence
from dataclasses import KW_ONLY, field
from typing import Literal

from .definition import Duration
from .spec import Spec


class SourceSpec(Spec):
    """The definition of a source, which reads the records of a topic, a table or files into a map. See `Spec`.

    Attributes:
        connection: The name of the connection that it reads through.
        map: The map that it writes to.
        topic: Kafka: the topic. MQTT: the topic filter.
        table: PostgreSQL: the table, as `name` or `schema.name`.
        path: Files and S3: a glob pattern, relative to the directory or the bucket.
        publication: PostgreSQL: an existing publication that has the table. By default the source keeps its own.
        encoding: The encoding of the records. PostgreSQL has none.
        key_encoding: Kafka: the encoding of the records' keys. By default it is detected.
        envelope: The records are changes of a table in this format, and not rows.
        header: With `csv`: the names of the fields, for files that do not begin with them.
        pattern: With `text`: a regular expression whose named groups are the fields.
        descriptor: With `protobuf`: the absolute path of a descriptor set on every node.
        message: With `protobuf`: the full name of the message.
        columns: For a column or the key, an expression over the record, such as `total.value`. Other columns take the
            field of their own name.
        where: A condition on the record. Other records are dropped and counted.
        write: A record is a whole row, or sets the columns that it has in an existing row.
        set: With `write="update"`: the only columns that it sets.
        tombstones: Kafka: the effect of a record without a value.
        delete_label: In a map of events: a `bool` label that turns true when the upstream database deletes the row.
        label_delay: PostgreSQL and Debezium: dates the true labels that a snapshot finds without a time, at this long
            after their event.
        start: The position of a new source: `earliest`, `latest`, or for Kafka a time such as `2027-01-31T08:00:00Z`.
        live: Writes old records as live events, which are scored with the present lookups and windows.
        order: Whether the events of several partitions or files are merged by `time`, or each `split` is read alone.
        idle_wait: With the order `time`: how long an event waits for earlier ones from splits that are at their end.
        max_rate: The most records a second, in the whole cluster.

    Example::

        SourceSpec("payments-in", connection="kafka", topic="payments", map="payments")
    """

    KIND = "source"

    _: KW_ONLY
    connection: str
    map: str
    topic: str | None = None
    table: str | None = None
    path: str | None = None
    publication: str | None = None
    encoding: Literal["json", "csv", "text", "avro", "protobuf", "parquet"] | None = None
    key_encoding: Literal["text", "json", "avro", "long", "int"] | None = None
    envelope: Literal["debezium"] | None = None
    header: Sequence[str] | None = None
    pattern: str | None = None
    descriptor: str | None = None
    message: str | None = None
    columns: Mapping[str, str] = field(default_factory=dict)
    where: str | None = None
    write: Literal["put", "update"] | None = None
    set: Sequence[str] | None = None
    tombstones: Literal["ignore", "remove"] | None = None
    delete_label: str | None = None
    label_delay: Duration | None = None
    start: str | None = None
    live: bool = False
    order: Literal["time", "split"] | None = None
    idle_wait: Duration | None = None
    max_rate: int | None = None


class SinkSpec(Spec):
    """The definition of a sink, which writes the changes of a map to a topic, a table or Parquet files. See `Spec`.

    Attributes:
        connection: The name of the connection that it writes through.
        map: The map that it follows.
        topic: Kafka: the topic.
        table: PostgreSQL: the table, as `name` or `schema.name`. It is created if it does not exist.
        path: Files and S3: the directory of the Parquet files, relative to the connection's.
        where: A SQL condition that selects the rows. By default it writes all.
        key: The columns that identify a row in the target.
        snapshot: Whether a new sink writes the present rows first.
        updates: Whether it sends the changes of a row that satisfies the condition already.
        removals: The treatment of rows that are removed, expire, or no longer satisfy the condition.
        delivery: Kafka: the delivery guarantee.
        max_age: Parquet: the longest time for which rows wait for their file.
        on_overrun: The reaction when changes have left the retained log before the sink has read them.

    Example::

        SinkSpec("alerts", connection="kafka", map="payments", where="fraud > 0.9", topic="alerts")
    """

    KIND = "sink"

    _: KW_ONLY
    connection: str
    map: str
    topic: str | None = None
    table: str | None = None
    path: str | None = None
    where: str | None = None
    key: Sequence[str] | None = None
    snapshot: bool = False
    updates: Literal["send", "ignore"] | None = None
    removals: Literal["ignore", "delete"] | None = None
    delivery: Literal["exactly_once", "at_least_once"] | None = None
    max_age: Duration | None = None
    on_overrun: Literal["snapshot", "fail"] | None = None
