//! The resource kind `connection`: the address, the login and the permitted uses of an external system.
//!
//! Sources (which read into a map), sinks (which write a map's changes) and backup schedules refer to a
//! connection by name. A spec never holds a password or a key, only the name of a [`Secret`]. This file has
//! one struct for each type of system; `connector_check.rs` and `connection_scope.rs` validate them.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Declaration, Spec};

/// A connection holds the address and credentials of an external system. Sources, sinks, backups and archives
/// refer to it by name. The key `type` selects the system.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum ConnectionSpec {
    /// A directory on the nodes.
    Files(FilesConnection),
    /// An Apache Kafka cluster. Requires a build with the Cargo feature `kafka`.
    Kafka(KafkaConnection),
    /// An MQTT 5 broker.
    Mqtt(MqttConnection),
    /// A PostgreSQL database. Requires a build with the Cargo feature `postgres`.
    Postgres(PostgresConnection),
    /// A bucket in Amazon S3 or a compatible object store. Requires a build with the Cargo feature `s3`.
    S3(S3Connection),
}

impl Spec for ConnectionSpec {
    const KIND: &'static str = "connection";
    type Status = ConnectionStatus;

    /// Reads `type` first, then the other keys. The derived code would buffer the table of this tagged enum,
    /// and its errors would then lose their line numbers.
    fn from_declaration(declaration: &Declaration<'_>) -> embergrid_types::Result<Self> {
        #[derive(Deserialize)]
        #[serde(rename_all = "snake_case")]
        enum Type {
            Files,
            Kafka,
            Mqtt,
            Postgres,
            S3,
        }

        #[derive(Deserialize)]
        struct Tag {
            r#type: Type,
        }

        let tag = Some("type");
        match declaration.deserialize::<Tag>(None)?.r#type {
            Type::Files => declaration.deserialize(tag).map(ConnectionSpec::Files),
            Type::Kafka => declaration.deserialize(tag).map(ConnectionSpec::Kafka),
            Type::Mqtt => declaration.deserialize(tag).map(ConnectionSpec::Mqtt),
            Type::Postgres => declaration.deserialize(tag).map(ConnectionSpec::Postgres),
            Type::S3 => declaration.deserialize(tag).map(ConnectionSpec::S3),
        }
    }
}

/// The users of a connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConnectionStatus {
    /// The sources, sinks, backups and archived maps that use the connection.
    pub used_by: Vec<String>,
}

/// The kinds of connectors that may use a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Serves {
    /// Only sources.
    Sources,
    /// Only sinks.
    Sinks,
    /// Sources and sinks.
    #[default]
    Both,
    /// Only scheduled backups (types `files` and `s3`).
    Backups,
    /// Only the archives of maps (types `files` and `s3`).
    Archives,
}

/// A reference to a secret, whose value each node reads whenever it connects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Secret {
    /// The name of a file in `connectors.secrets_dir`, or the `NAME` of the variable `EMBERGRID_SECRET_NAME`.
    pub secret: String,
}

/// A directory that exists on one node, or on all of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FilesConnection {
    /// An absolute path inside a directory that the setting `connectors.roots` lists. The paths of sources
    /// and sinks are relative to it.
    pub directory: String,
    /// The name of the node that has the directory, if it is not shared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Whether all nodes see the same directory. Set either `shared` or `node`.
    #[serde(default)]
    pub shared: bool,
    /// Restricts the use of the connection.
    #[serde(default)]
    pub serves: Serves,
    /// The subdirectories that sources and sinks may use. By default all are allowed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paths: Option<Vec<String>>,
}

/// An Apache Kafka cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct KafkaConnection {
    /// The bootstrap brokers, each as `host:port`.
    pub brokers: Vec<String>,
    /// Whether to connect with TLS.
    #[serde(default)]
    pub tls: bool,
    /// The CA certificates to trust instead of the system's certificates, in PEM format.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<Secret>,
    /// The client certificate for mutual TLS, in PEM format.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cert: Option<Secret>,
    /// The private key of `cert`, in PEM format.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<Secret>,
    /// The SASL login.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sasl: Option<Sasl>,
    /// The schema registry, for Avro records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema_registry: Option<SchemaRegistry>,
    /// Additional librdkafka settings, such as `client.rack`. Only some settings are allowed.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub options: BTreeMap<String, String>,
    /// Restricts the use of the connection.
    #[serde(default)]
    pub serves: Serves,
    /// The topics that sources and sinks may use. A trailing `*` is a wildcard. By default all are allowed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topics: Option<Vec<String>>,
}

/// A SASL login.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Sasl {
    /// The SASL mechanism.
    pub mechanism: SaslMechanism,
    /// The user name, or the client ID for `OAUTHBEARER`.
    pub user: String,
    /// The password, or the client secret for `OAUTHBEARER`.
    pub password: Secret,
    /// For `OAUTHBEARER`: the URL of the token endpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_url: Option<String>,
    /// For `OAUTHBEARER`: the scope to request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<String>,
}

/// A SASL mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum SaslMechanism {
    /// The password in clear text.
    #[serde(rename = "PLAIN")]
    Plain,
    /// SCRAM with SHA-256.
    #[serde(rename = "SCRAM-SHA-256")]
    ScramSha256,
    /// SCRAM with SHA-512.
    #[serde(rename = "SCRAM-SHA-512")]
    ScramSha512,
    /// OAuth 2 with client credentials.
    #[serde(rename = "OAUTHBEARER")]
    OauthBearer,
}

/// A schema registry with Confluent's HTTP API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SchemaRegistry {
    /// The URL of the registry.
    pub url: String,
    /// The user name for basic authentication.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The password of `user`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<Secret>,
}

/// An MQTT 5 broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MqttConnection {
    /// The host name or address.
    pub host: String,
    /// The port: 1883 by default, 8883 with TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// The user name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The password of `user`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<Secret>,
    /// Whether to connect with TLS.
    #[serde(default)]
    pub tls: bool,
    /// The CA certificates to trust instead of the system's certificates, in PEM format.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<Secret>,
    /// The client certificate for mutual TLS, in PEM format.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cert: Option<Secret>,
    /// The private key of `cert`, in PEM format.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<Secret>,
    /// The time for which the broker keeps messages while a source is disconnected. The default is `1h`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session_expiry: Option<String>,
    /// Restricts the use of the connection.
    #[serde(default)]
    pub serves: Serves,
    /// The topic filters that sources may use. A trailing `#` is a wildcard. By default all are allowed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topics: Option<Vec<String>>,
}

/// A PostgreSQL database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PostgresConnection {
    /// The host name or address.
    pub host: String,
    /// The port: 5432 by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// The name of the database.
    pub database: String,
    /// The role to log in as.
    pub user: String,
    /// The password of `user`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<Secret>,
    /// Whether to connect with TLS. The server's certificate and name are verified, as with
    /// `sslmode=verify-full`.
    #[serde(default)]
    pub tls: bool,
    /// The CA certificates to trust instead of the system's certificates, in PEM format.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<Secret>,
    /// The client certificate for mutual TLS, in PEM format.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cert: Option<Secret>,
    /// The private key of `cert`, in PEM format.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<Secret>,
    /// Restricts the use of the connection.
    #[serde(default)]
    pub serves: Serves,
    /// The tables that sources and sinks may use, spelled as in their `table` key. A trailing `*` is a
    /// wildcard within one schema. By default all are allowed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tables: Option<Vec<String>>,
}

impl PostgresConnection {
    /// The port, or the default one.
    pub fn port(&self) -> u16 {
        self.port.unwrap_or(5432)
    }
}

/// A bucket of S3 or of a compatible object store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct S3Connection {
    /// The name of the bucket.
    pub bucket: String,
    /// The region: `us-east-1` by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// The URL of a compatible store, such as MinIO. The default is Amazon S3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// The access key ID. If you omit it, the machine's IAM role is used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access_key_id: Option<String>,
    /// The secret access key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_access_key: Option<Secret>,
    /// Additional CA certificates to trust, in PEM format.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<Secret>,
    /// Restricts the use of the connection.
    #[serde(default)]
    pub serves: Serves,
    /// The subdirectories that sources and sinks may use. By default all are allowed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paths: Option<Vec<String>>,
}

impl ConnectionSpec {
    /// The value of `type`.
    pub fn type_name(&self) -> &'static str {
        match self {
            ConnectionSpec::Files(_) => "files",
            ConnectionSpec::Kafka(_) => "kafka",
            ConnectionSpec::Mqtt(_) => "mqtt",
            ConnectionSpec::Postgres(_) => "postgres",
            ConnectionSpec::S3(_) => "s3",
        }
    }

    /// Whether the splits of a source (the ordered parts of its input, here the partitions of a topic) are
    /// spread over the nodes, unless the source merges them.
    pub fn spreads_splits(&self) -> bool {
        matches!(self, ConnectionSpec::Kafka(_))
    }

    /// The cargo feature that a node needs for it; none if every build has it.
    pub fn feature(&self) -> Option<&'static str> {
        match self {
            ConnectionSpec::Files(_) | ConnectionSpec::Mqtt(_) => None,
            _ => Some(self.type_name()),
        }
    }
}

impl MqttConnection {
    /// The session expiry in milliseconds.
    ///
    /// # Errors
    /// `invalid` unless it is a length of time of at most a year.
    pub fn session_expiry_ms(&self) -> embergrid_types::Result<u64> {
        embergrid_base::row::duration::parse(self.session_expiry.as_deref().unwrap_or("1h"), 365)
            .map(i64::unsigned_abs)
    }
}
