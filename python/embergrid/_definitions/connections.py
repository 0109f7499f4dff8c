"""The definitions of external systems: one class for each type of connection."""

from collections.abc import Mapping, Sequence
from dataclasses import KW_ONLY, field
from typing import Literal

from .definition import Definition, Duration
from .spec import Spec


class Secret(Definition):
    """A reference to a password, key or certificate. The nodes read the value, so no definition contains it.

    Attributes:
        secret: The name of a file in `connectors.secrets_dir`, or the `NAME` of the variable `EMBERGRID_SECRET_NAME`.
    """

    secret: str


class ConnectionSpec(Spec):
    """An external system that sources read from, and that sinks, backups or archives write to. See `Spec`.

    This is the base of `FilesConnection`, `KafkaConnection`, `MqttConnection`, `PostgresConnection` and `S3Connection`.
    In these classes, `ca` has the PEM certificates to trust, and `cert` and `key` identify the client for mutual TLS.

    Attributes:
        serves: The purposes that the connection may be used for. `both` means sources and sinks.
    """

    KIND = "connection"
    _TAG_KEY = "type"

    _: KW_ONLY
    serves: Literal["sources", "sinks", "both", "backups", "archives"] | None = None


class FilesConnection(ConnectionSpec):
    """A directory on the nodes. See `ConnectionSpec`.

    Attributes:
        directory: An absolute path under one of the nodes' `connectors.roots`.
        node: The name of the only node that has the directory.
        shared: Whether all nodes see the same directory. Give this or `node`.
        paths: The only directories below it that connectors may use. By default they may use all.
    """

    _TAG = "files"

    _: KW_ONLY
    directory: str
    node: str | None = None
    shared: bool = False
    paths: Sequence[str] | None = None


class Sasl(Definition):
    """The SASL login at a Kafka cluster.

    Attributes:
        user: The user name; with `OAUTHBEARER`, the client id.
        password: The password; with `OAUTHBEARER`, the client secret.
        token_url: With `OAUTHBEARER`: the URL of the token endpoint.
        scope: With `OAUTHBEARER`: the scope to ask for.
    """

    mechanism: Literal["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"]
    _: KW_ONLY
    user: str
    password: Secret
    token_url: str | None = None
    scope: str | None = None


class SchemaRegistry(Definition):
    """The schema registry of a Kafka cluster, for Avro records. `user` and `password` are for basic authentication."""

    url: str
    _: KW_ONLY
    user: str | None = None
    password: Secret | None = None


class KafkaConnection(ConnectionSpec):
    """An Apache Kafka cluster. See `ConnectionSpec`.

    Attributes:
        brokers: The bootstrap brokers, each as `host:port`.
        options: Further settings of librdkafka, such as `client.rack`. Only those on an allow-list are accepted.
        topics: The only topics that connectors may use. A name that ends in `*` is a prefix. By default all.
    """

    _TAG = "kafka"

    _: KW_ONLY
    brokers: Sequence[str]
    tls: bool = False
    ca: Secret | None = None
    cert: Secret | None = None
    key: Secret | None = None
    sasl: Sasl | None = None
    schema_registry: SchemaRegistry | None = None
    options: Mapping[str, str] = field(default_factory=dict)
    topics: Sequence[str] | None = None


class MqttConnection(ConnectionSpec):
    """An MQTT 5 broker. See `ConnectionSpec`.

    Attributes:
        session_expiry: The time for which the broker keeps the messages of a source that is disconnected.
        topics: The only topic filters that sources may use. By default all.
    """

    _TAG = "mqtt"

    _: KW_ONLY
    host: str
    port: int | None = None
    user: str | None = None
    password: Secret | None = None
    tls: bool = False
    ca: Secret | None = None
    cert: Secret | None = None
    key: Secret | None = None
    session_expiry: Duration | None = None
    topics: Sequence[str] | None = None


class PostgresConnection(ConnectionSpec):
    """A PostgreSQL database. See `ConnectionSpec`.

    Attributes:
        user: The role to log in as.
        tls: Whether to connect with TLS, and verify the server as `sslmode=verify-full` does.
        tables: The only tables that connectors may use. A name that ends in `*` is a prefix. By default all.
    """

    _TAG = "postgres"

    _: KW_ONLY
    host: str
    port: int | None = None
    database: str
    user: str
    password: Secret | None = None
    tls: bool = False
    ca: Secret | None = None
    cert: Secret | None = None
    key: Secret | None = None
    tables: Sequence[str] | None = None


class S3Connection(ConnectionSpec):
    """A bucket of S3 or of a compatible object store. See `ConnectionSpec`.

    Attributes:
        endpoint: The URL of a compatible store, such as MinIO.
        access_key_id: The id of an access key. Without one, the role of the machine is used.
        paths: The only directories in the bucket that connectors may use. By default all.
    """

    _TAG = "s3"

    _: KW_ONLY
    bucket: str
    region: str | None = None
    endpoint: str | None = None
    access_key_id: str | None = None
    secret_access_key: Secret | None = None
    ca: Secret | None = None
    paths: Sequence[str] | None = None
