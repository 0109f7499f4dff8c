//! Validation of connections, sources and sinks: each spec by itself, and a connector against the type of its
//! connection.
//!
//! A connection describes an external system. A connector uses one: a source reads from it into a map, and a
//! sink writes a map's changes to it. Most checks are calls of [`expect`] (a value must have some form) or
//! [`needs`] (a key requires another setting), whose errors carry the key, so that the parser can name its
//! line.
//!
//! An error never quotes a host, a URL or the name of a secret, where a password may have been written by
//! mistake.

use embergrid_types::{Error, Result, check_name, shown_name};

use super::{
    SpecError,
    connection::{
        ConnectionSpec, FilesConnection, KafkaConnection, S3Connection, SaslMechanism, Secret, Serves,
    },
    map::Checked,
    sink::{Delivery, SinkSpec},
    source::{Encoding, KeyEncoding, Order, SourceSpec, Start, Tombstones, WriteMode},
};

/// The longest path, topic or table, in bytes.
const MAX_LOCATION_BYTES: usize = 1024;
/// The longest name of a Kafka topic, in bytes.
const MAX_TOPIC_BYTES: usize = 249;

impl ConnectionSpec {
    /// Checks ranges and combinations of keys. Kafka's `options` are checked when a node connects.
    pub fn check(&self) -> Checked<()> {
        self.check_allow_list()?;

        let holds_files = matches!(self, ConnectionSpec::Files(_) | ConnectionSpec::S3(_));
        expect(
            "serves",
            holds_files || self.serves_connectors(),
            "`sources`, `sinks` or `both`: only `files` and `s3` hold backups and archives",
        )?;

        match self {
            ConnectionSpec::Files(files) => check_files(files),
            ConnectionSpec::Kafka(kafka) => check_kafka(kafka),
            ConnectionSpec::Mqtt(mqtt) => {
                check_server(&mqtt.host, mqtt.port)?;
                expect("serves", mqtt.serves != Serves::Sinks, "`sources`: MQTT has no sinks")?;
                check_secret("password", mqtt.password.as_ref())?;
                needs("password", mqtt.password.is_some(), "`user`", mqtt.user.is_some())?;
                needs("ca", mqtt.ca.is_some(), "`tls = true`", mqtt.tls)?;
                check_certificates(mqtt.tls, [&mqtt.ca, &mqtt.cert, &mqtt.key])?;
                let expiry_ms = mqtt.session_expiry_ms().map_err(SpecError::at("session_expiry"))?;
                expect("session_expiry", expiry_ms >= 1000, "at least `1s`")
            }
            ConnectionSpec::Postgres(postgres) => {
                check_server(&postgres.host, postgres.port)?;
                expect("database", is_text(&postgres.database), "the name of a database")?;
                expect("user", is_text(&postgres.user), "the name of a role")?;
                check_secret("password", postgres.password.as_ref())?;
                needs("ca", postgres.ca.is_some(), "`tls = true`", postgres.tls)?;
                check_certificates(postgres.tls, [&postgres.ca, &postgres.cert, &postgres.key])
            }
            ConnectionSpec::S3(s3) => check_s3(s3),
        }
    }

    /// The key by which a connector names its data in this system.
    pub(super) fn location_key(&self) -> &'static str {
        match self {
            ConnectionSpec::Kafka(_) | ConnectionSpec::Mqtt(_) => "topic",
            ConnectionSpec::Postgres(_) => "table",
            ConnectionSpec::Files(_) | ConnectionSpec::S3(_) => "path",
        }
    }

    /// Checks that a source of this connection can be positioned at `start`.
    ///
    /// # Errors
    /// `invalid` for a time, unless the connection is to Kafka.
    pub fn check_start(&self, start: Start) -> Result<()> {
        match (start, self) {
            (Start::Earliest | Start::Latest, _) | (_, ConnectionSpec::Kafka(_)) => Ok(()),
            _ => Err(self.unfit("a time to start from").hint("use `earliest` or `latest`")),
        }
    }

    /// The error for something that this type of connection does not support.
    fn unfit(&self, what: &str) -> Error {
        Error::invalid(format!("a connection of the type `{}` does not support {what}", self.type_name()))
    }

    /// Rejects `key` as unsupported by this type of connection, if it `is_given`.
    fn reject_if(&self, is_given: bool, key: &str) -> Result<()> {
        if is_given { Err(self.unfit(&format!("`{key}`")).hint("leave it out")) } else { Ok(()) }
    }

    /// Checks that a connector names its data by the right one of the three keys, and that a topic is valid.
    fn check_location(&self, [topic, table, path]: [&Option<String>; 3]) -> Result<()> {
        let wanted = self.location_key();
        for (key, value) in [("topic", topic), ("table", table), ("path", path)] {
            if value.is_some() && key != wanted {
                return Err(self.unfit(&format!("`{key}`")).hint(format!("write `{wanted}` instead")));
            }
        }

        let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        match (self, topic) {
            (ConnectionSpec::Kafka(_), Some(topic))
                if topic.len() > MAX_TOPIC_BYTES || !topic.bytes().all(is_legal) =>
            {
                Err(Error::invalid(format!("`{}` cannot name a Kafka topic", shown_name(topic)))
                    .hint(format!("names are 1 to {MAX_TOPIC_BYTES} letters, digits, `.`, `_` and `-`")))
            }
            (ConnectionSpec::Mqtt(_), Some(topic)) if topic.starts_with("$share/") => Err(self
                .unfit("shared subscriptions")
                .hint("leave out `$share/GROUP/`: one node at a time reads the topic")),
            (ConnectionSpec::Mqtt(_), Some(topic)) if !is_topic_filter(topic) => Err(Error::invalid(
                format!("`{}` is not an MQTT topic filter", shown_name(topic)),
            )
            .hint("`+` matches one whole level, and `#` all remaining levels, as in `plant/+/sensors/#`")),
            _ => Ok(()),
        }
    }
}

fn is_topic_filter(topic: &str) -> bool {
    let mut levels = topic.strip_suffix("/#").unwrap_or(topic).split('/');
    topic == "#" || levels.all(|level| level == "+" || !level.contains(['+', '#']))
}

fn check_files(FilesConnection { directory, node, shared, .. }: &FilesConnection) -> Checked<()> {
    expect("directory", is_absolute(directory), "an absolute path without `..`")?;
    if node.is_some() == *shared {
        let error = Error::invalid("expected exactly one of `node` and `shared = true`")
            .hint("name the node that has the directory, or declare that all nodes see the same one");
        return Err(SpecError::at("node")(error));
    }
    Ok(())
}

fn check_kafka(kafka: &KafkaConnection) -> Checked<()> {
    expect("brokers", !kafka.brokers.is_empty(), "at least one broker")?;
    for (index, broker) in kafka.brokers.iter().enumerate() {
        let is_port = |port: &str| port.parse::<u16>().is_ok_and(|port| port > 0);
        let fits = broker.rsplit_once(':').is_some_and(|(host, port)| is_host(host) && is_port(port));
        expect(&format!("brokers.{index}"), fits, "`host:port`, without a scheme or credentials")?;
    }

    // `ca` also serves the HTTPS of the token endpoint and of the schema registry, so those need no `tls`.
    let token_url = kafka.sasl.as_ref().and_then(|sasl| sasl.token_url.as_deref());
    let may_use_https = token_url.is_some() || kafka.schema_registry.is_some();
    needs("ca", kafka.ca.is_some(), "`tls = true`", kafka.tls || may_use_https)?;
    check_certificates(kafka.tls, [&kafka.ca, &kafka.cert, &kafka.key])?;

    if let Some(sasl) = &kafka.sasl {
        const OAUTH: &str = "the mechanism `OAUTHBEARER`";
        let is_oauth = sasl.mechanism == SaslMechanism::OauthBearer;
        expect("sasl.user", is_text(&sasl.user), "a name")?;
        check_secret("sasl.password", Some(&sasl.password))?;
        needs("sasl.token_url", token_url.is_some(), OAUTH, is_oauth)?;
        needs("sasl.scope", sasl.scope.is_some(), OAUTH, is_oauth)?;
        expect("sasl.token_url", !is_oauth || token_url.is_some(), "the URL of the token endpoint")?;
        check_url("sasl.token_url", token_url)?;
    }

    if let Some(registry) = &kafka.schema_registry {
        check_url("schema_registry.url", Some(&registry.url))?;
        check_secret("schema_registry.password", registry.password.as_ref())?;
        needs("schema_registry.password", registry.password.is_some(), "`user`", registry.user.is_some())?;
    }
    Ok(())
}

fn check_s3(s3: &S3Connection) -> Checked<()> {
    expect(
        "bucket",
        is_host(&s3.bucket) && !s3.bucket.contains('/'),
        "the name of a bucket, without `s3://`",
    )?;
    expect("region", s3.region.as_deref().is_none_or(is_host), "a region such as `eu-west-1`")?;
    check_url("endpoint", s3.endpoint.as_deref())?;

    let has_id = s3.access_key_id.is_some();
    let has_secret = s3.secret_access_key.is_some();
    needs("access_key_id", has_id, "`secret_access_key`", has_secret)?;
    needs("secret_access_key", has_secret, "`access_key_id`", has_id)?;
    check_secret("secret_access_key", s3.secret_access_key.as_ref())?;
    check_secret("ca", s3.ca.as_ref())
}

fn check_server(host: &str, port: Option<u16>) -> Checked<()> {
    expect("host", is_host(host), "a host name or an address, without a scheme or credentials")?;
    expect("port", port != Some(0), "1 to 65,535")
}

fn check_certificates(tls: bool, [ca, cert, key]: [&Option<Secret>; 3]) -> Checked<()> {
    check_secret("ca", ca.as_ref())?;
    check_secret("cert", cert.as_ref())?;
    check_secret("key", key.as_ref())?;
    needs("cert", cert.is_some(), "`key`", key.is_some())?;
    needs("key", key.is_some(), "`cert`", cert.is_some())?;
    needs("cert", cert.is_some(), "`tls = true`", tls)
}

pub(super) fn check_secret(key: &str, secret: Option<&Secret>) -> Checked<()> {
    let is_name = |Secret { secret }: &Secret| check_name("secret", secret).is_ok();
    expect(key, secret.is_none_or(is_name), "the name of a secret: 1 to 64 letters, digits, `_` and `-`")
}

fn check_url(key: &str, url: Option<&str>) -> Checked<()> {
    let Some(url) = url else { return Ok(()) };
    expect(key, !url.contains('@'), "a URL without credentials, which belong in secrets")?;
    let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"));
    let fits = rest.is_some_and(|rest| is_text(rest) && !rest.starts_with('/') && !rest.contains(' '));
    expect(key, fits, "a URL that begins with `https://` or `http://`")
}

impl SourceSpec {
    /// Checks everything that depends on neither the connection nor the map. The catalog checks its
    /// expressions.
    pub fn check(&self) -> Checked<()> {
        check_connector(&self.connection, &self.map, [&self.topic, &self.table, &self.path])?;

        let is = |encoding| self.encoding == Some(encoding);
        for (key, is_given, encoding, setting) in [
            ("pattern", self.pattern.is_some(), Encoding::Text, "`encoding = \"text\"`"),
            ("descriptor", self.descriptor.is_some(), Encoding::Protobuf, "`encoding = \"protobuf\"`"),
            ("message", self.message.is_some(), Encoding::Protobuf, "`encoding = \"protobuf\"`"),
        ] {
            needs(key, is_given, setting, is(encoding))?;
            if is(encoding) && !is_given {
                return Err(SpecError::at("encoding")(Error::invalid(format!("{setting} needs `{key}`"))));
            }
        }

        needs("publication", self.publication.is_some(), "`table`", self.table.is_some())?;
        expect("publication", self.publication.as_deref().is_none_or(is_text), "the name of a publication")?;

        let has_trees = matches!(self.encoding.unwrap_or_default(), Encoding::Json | Encoding::Avro);
        needs("envelope", self.envelope.is_some(), "the encoding `json` or `avro`", has_trees)?;
        needs("header", self.header.is_some(), "`encoding = \"csv\"`", is(Encoding::Csv))?;
        expect("header", self.header.as_ref().is_none_or(|names| !names.is_empty()), "at least one name")?;
        expect(
            "descriptor",
            self.descriptor.as_deref().is_none_or(is_absolute),
            "an absolute path without `..`",
        )?;

        let puts = self.write == WriteMode::Put;
        let is_by_time = self.order == Order::Time;
        needs("order", !is_by_time, "`write = \"put\"`", puts)?;
        needs(
            "idle_wait",
            self.idle_wait.is_some(),
            "`write = \"put\"` and `order = \"time\"`",
            puts && is_by_time,
        )?;
        self.idle_wait_ms().map_err(SpecError::at("idle_wait"))?;

        needs("label_delay", self.label_delay.is_some(), "`table` or `envelope`", self.follows_table())?;
        let label_delay_ms = self.label_delay_ms().map_err(SpecError::at("label_delay"))?;
        expect("label_delay", label_delay_ms != Some(0), "a positive length of time")?;

        needs("delete_label", self.delete_label.is_some(), "`write = \"put\"`", puts)?;
        needs(
            "delete_label",
            self.delete_label.is_some(),
            "`table`, `envelope` or `tombstones = \"remove\"`",
            self.has_deletes(),
        )?;

        needs("set", self.set.is_some(), "`write = \"update\"`", self.write == WriteMode::Update)?;
        expect("set", self.set.as_ref().is_none_or(|names| !names.is_empty()), "at least one column")?;

        let extension =
            self.path.as_deref().and_then(|path| path.rsplit_once('.')).map(|(_, extension)| extension);
        if let Some(format @ ("parquet" | "csv")) = extension
            && self.encoding.is_none()
        {
            let error = Error::invalid("these files would be read as JSON");
            return Err(SpecError::at("path")(error.hint(format!("add `encoding = \"{format}\"`"))));
        }

        expect("max_rate", self.max_rate != Some(0), "at least 1 record per second")
    }

    /// Checks that its keys fit the type of its connection.
    ///
    /// # Errors
    /// `invalid`, naming the key.
    pub fn check_against(&self, connection: &ConnectionSpec) -> Result<()> {
        connection.check_location([&self.topic, &self.table, &self.path])?;
        connection.check_scope(Serves::Sources, self.location())?;
        connection.check_start(self.start)?;

        let is_kafka = matches!(connection, ConnectionSpec::Kafka(_));
        connection.reject_if(!is_kafka && self.tombstones != Tombstones::Ignore, "tombstones")?;
        connection.reject_if(!is_kafka && self.key_encoding.is_some(), "key_encoding")?;
        connection.reject_if(self.table.is_some() && self.envelope.is_some(), "envelope")?;

        let has_avro = self.encoding == Some(Encoding::Avro) || self.key_encoding == Some(KeyEncoding::Avro);
        let has_messages = is_kafka || matches!(connection, ConnectionSpec::Mqtt(_));
        // Merging by time applies only to an input with several splits (ordered parts), such as the
        // partitions of a topic.
        let has_one_split = matches!(connection, ConnectionSpec::Mqtt(_) | ConnectionSpec::Postgres(_));
        connection.reject_if(has_one_split && self.order != Order::Time, "order")?;
        connection.reject_if(has_one_split && self.idle_wait.is_some(), "idle_wait")?;

        let unfit = |name: &str| Err(connection.unfit(&format!("the encoding `{name}`")));
        match (self.encoding, connection) {
            (Some(_), ConnectionSpec::Postgres(_)) => connection.reject_if(true, "encoding"),
            (_, ConnectionSpec::Kafka(kafka)) if has_avro && kafka.schema_registry.is_none() => {
                Err(Error::invalid("the encoding `avro` needs a schema registry")
                    .hint("add `schema_registry = { url = \"...\" }` to the connection"))
            }
            (Some(Encoding::Avro), _) if !is_kafka => unfit("avro"),
            (Some(Encoding::Protobuf), _) if !has_messages => unfit("protobuf"),
            (Some(Encoding::Parquet), _) if has_messages => unfit("parquet"),
            (Some(Encoding::Csv), _) if has_messages && self.header.is_none() => {
                Err(Error::invalid("messages in CSV need `header`").hint("list the names of their fields"))
            }
            _ => Ok(()),
        }
    }
}

impl SinkSpec {
    /// Checks everything that depends on neither the connection nor the map.
    pub fn check(&self) -> Checked<()> {
        check_connector(&self.connection, &self.map, [&self.topic, &self.table, &self.path])?;
        if let Some(key) = &self.key {
            let is_distinct = || key.iter().enumerate().all(|(index, name)| !key[..index].contains(name));
            expect("key", (1..=32).contains(&key.len()) && is_distinct(), "1 to 32 different columns")?;
        }

        let max_age_ms = self.max_age_ms().map_err(SpecError::at("max_age"))?;
        expect("max_age", max_age_ms > 0, "a positive length of time")
    }

    /// Checks that its keys fit the type of its connection.
    ///
    /// # Errors
    /// `invalid`, naming the key.
    pub fn check_against(&self, connection: &ConnectionSpec) -> Result<()> {
        if let ConnectionSpec::Mqtt(_) = connection {
            return Err(connection
                .unfit("sinks")
                .hint("sinks write to `kafka`, `postgres`, `files` and `s3`"));
        }

        connection.check_location([&self.topic, &self.table, &self.path])?;
        connection.check_scope(Serves::Sinks, self.location())?;

        let is_kafka = matches!(connection, ConnectionSpec::Kafka(_));
        connection.reject_if(!is_kafka && self.delivery != Delivery::ExactlyOnce, "delivery")?;
        connection.reject_if(self.path.is_some() && self.key.is_some(), "key")?;
        connection.reject_if(self.path.is_none() && self.max_age.is_some(), "max_age")
    }
}

/// Checks the keys that sources and sinks share: the connection, the map, and one topic, table or path.
fn check_connector(connection: &str, map: &str, [topic, table, path]: [&Option<String>; 3]) -> Checked<()> {
    check_name("connection", connection).map_err(SpecError::at("connection"))?;
    check_name("map", map).map_err(SpecError::at("map"))?;

    let keys = [("topic", topic), ("table", table), ("path", path)];
    let mut given = keys.into_iter().filter_map(|(key, value)| Some((key, value.as_deref()?)));
    let (Some((key, location)), None) = (given.next(), given.next()) else {
        return Err(Error::invalid("expected exactly one of `topic`, `table` and `path`")
            .hint("Kafka and MQTT have topics, PostgreSQL has tables, files and S3 have paths")
            .into());
    };
    expect(key, is_text(location), "1 to 1,024 bytes without control characters")?;

    let is_reserved = table.as_deref().is_some_and(is_checkpoint_table)
        || topic.as_deref().is_some_and(is_checkpoint_topic);
    expect(key, !is_reserved, &format!("a {key} other than those in which sinks keep their checkpoints"))?;

    let stays_inside = |path: &str| !path.starts_with('/') && !has_parent_step(path);
    expect(
        "path",
        path.as_deref().is_none_or(stays_inside),
        "a path relative to the connection, without `..`",
    )
}

/// Whether a table is one of those in which PostgreSQL sinks record how far they have written.
fn is_checkpoint_table(table: &str) -> bool {
    matches!(table.rsplit('.').next(), Some("embergrid_sinks" | "embergrid_sink_marks"))
}

/// Whether a topic has the form `embergrid_CLUSTER_ID`, in which a sink of any cluster keeps its checkpoints.
/// For Kafka, names collide if they differ only in `.` and `_`.
fn is_checkpoint_topic(topic: &str) -> bool {
    let is_cluster = |text: &str| text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let parts: Vec<&str> = topic.split(['_', '.']).collect();
    matches!(parts[..], ["embergrid", cluster, _] if is_cluster(cluster))
}

/// Whether a text has 1 to 1,024 bytes, and no control characters.
pub(super) fn is_text(text: &str) -> bool {
    (1..=MAX_LOCATION_BYTES).contains(&text.len()) && !text.contains(char::is_control)
}

fn is_host(host: &str) -> bool {
    is_text(host) && !host.contains(['@', ' ', ',']) && !host.contains("://")
}

fn is_absolute(path: &str) -> bool {
    is_text(path) && path.starts_with('/') && !has_parent_step(path)
}

fn has_parent_step(path: &str) -> bool {
    path.split('/').any(|step| step == "..")
}

/// Fails with an error at `key`, which says what was `expected`, unless the value `fits`.
pub(super) fn expect(key: &str, fits: bool, expected: &str) -> Checked<()> {
    if fits {
        return Ok(());
    }
    Err(SpecError::at(key)(Error::invalid(format!("`{key}`: expected {expected}"))))
}

/// Fails with an error at `key` if that key is given without the `other` setting, on which it depends.
fn needs(key: &str, is_given: bool, other: &str, has_other: bool) -> Checked<()> {
    if !is_given || has_other {
        return Ok(());
    }
    Err(SpecError::at(key)(Error::invalid(format!("`{key}` needs {other}"))))
}
