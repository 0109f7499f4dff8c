//! Runs the requests of `../client.py` with the Rust SDK.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use bytes::Bytes;
use embergrid_client::{
    AccessToken, Client, Condition, IntoKey, Key, Map, Options, Parameter, PutOptions, Result, Row,
    RowVersion, Scalar, Sql, Subscribe, Subscription, Timestamp, Tls, TokenSource, Updated,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Number, Value as Json, json};
use tokio::io::{AsyncBufReadExt, BufReader, stdin};

/// A key, a row, or the value of a column or of a plain map.
#[derive(Default, Deserialize)]
#[serde(untagged)]
enum Value {
    #[default]
    Null,
    Bool(bool),
    Integer(Number),
    Text(String),
    Vector(Vec<Value>),
    Float {
        bits: i64,
    },
    Bytes {
        octets: Vec<u8>,
    },
    Time {
        millis: i64,
    },
    Interval {
        interval_ms: u64,
    },
    Row(BTreeMap<String, Value>),
}

/// Serializes as the field of an application's struct would.
impl Serialize for Value {
    fn serialize<S: Serializer>(&self, to: S) -> std::result::Result<S::Ok, S::Error> {
        match self {
            Value::Null => to.serialize_none(),
            Value::Bool(flag) => flag.serialize(to),
            Value::Integer(integer) => integer.serialize(to),
            Value::Text(text) => text.serialize(to),
            Value::Vector(elements) => elements.serialize(to),
            Value::Float { bits } => f64::from_bits(bits.cast_unsigned()).serialize(to),
            Value::Bytes { octets } => octets.serialize(to),
            Value::Time { millis } => Timestamp(*millis).serialize(to),
            Value::Interval { .. } => panic!("no column holds an interval"),
            Value::Row(columns) => columns.serialize(to),
        }
    }
}

impl IntoKey for &Value {
    fn into_key(self) -> Result<Key> {
        match self {
            Value::Integer(integer) => integer.as_i64().expect("a key fits i64").into_key(),
            Value::Text(text) => text.into_key(),
            other => other.bytes().expect("a key is an integer, text or bytes")[..].into_key(),
        }
    }
}

impl Value {
    fn bytes(&self) -> Option<Bytes> {
        if let Value::Bytes { octets } = self { Some(octets.clone().into()) } else { None }
    }

    fn parameter(&self) -> Parameter {
        match self {
            Value::Null => Parameter::Null,
            Value::Bool(flag) => (*flag).into(),
            Value::Integer(integer) => integer.as_i64().expect("a parameter fits i64").into(),
            Value::Text(text) => text.as_str().into(),
            Value::Vector(elements) => Parameter::List(elements.iter().map(Value::parameter).collect()),
            Value::Float { bits } => f64::from_bits(bits.cast_unsigned()).into(),
            Value::Bytes { octets } => Parameter::Bytes(octets.clone()),
            Value::Time { millis } => Timestamp(*millis).into(),
            Value::Interval { interval_ms } => Duration::from_millis(*interval_ms).into(),
            Value::Row(_) => panic!("a row is no parameter"),
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Request {
    id: u64,
    on: u64,
    call: String,
    address: String,
    lazy: bool,
    timeout_ms: u64,
    ca: Option<PathBuf>,
    token: Option<String>,
    token_file: Option<PathBuf>,
    supplier: bool,
    name: String,
    key: Value,
    keys: Vec<Value>,
    row: Value,
    rows: Vec<(Value, Value)>,
    update: String,
    r#where: Option<String>,
    parameters: BTreeMap<String, Value>,
    if_absent: bool,
    if_present: bool,
    if_version: Option<RowVersion>,
    ttl_ms: Option<u64>,
    resume: Option<String>,
    max_outage_ms: Option<u64>,
}

#[derive(Clone)]
enum Object {
    Client(Client),
    Map(Client, Map),
    Subscription(Client, Arc<tokio::sync::Mutex<Subscription>>),
}

static OBJECTS: Mutex<BTreeMap<u64, Object>> = Mutex::new(BTreeMap::new());
static SUPPLIED: Mutex<Option<AccessToken>> = Mutex::new(None);

#[tokio::main]
#[allow(clippy::print_stdout, reason = "replies go to the standard output")]
async fn main() -> std::io::Result<()> {
    let mut lines = BufReader::new(stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let request: Request = serde_json::from_str(&line)?;
        tokio::spawn(async move {
            let reply = match request.run().await {
                Ok(result) => json!({ "id": request.id, "result": result }),
                Err(error) => {
                    json!({ "id": request.id, "error": error.class.name(), "message": error.to_string() })
                }
            };
            println!("{reply}");
        });
    }
    Ok(())
}

impl Request {
    async fn run(&self) -> Result<Json> {
        let object = OBJECTS.lock().get(&self.on).cloned();
        Ok(match (object, &*self.call) {
            (None, "connect") => self.keep(Object::Client(self.connect().await?)),
            (Some(Object::Client(_)), "supply") => {
                *SUPPLIED.lock() = self.token()?;
                Json::Null
            }
            (Some(Object::Client(client)), "map") => {
                self.keep(Object::Map(client.clone(), client.map(&self.name).await?))
            }
            (Some(Object::Client(client)), "close") => {
                client.close().await;
                Json::Null
            }
            (Some(Object::Map(client, map)), _) => self.on_map(client, map).await?,
            (Some(Object::Subscription(client, events)), "next") => {
                next(&client, &mut *events.lock().await).await?
            }
            (Some(Object::Subscription(_, events)), "token") => json!(events.lock().await.token()),
            (_, call) => panic!("unknown call {call}"),
        })
    }

    fn keep(&self, object: Object) -> Json {
        OBJECTS.lock().insert(self.id, object);
        json!({ "object": self.id })
    }

    fn token(&self) -> Result<Option<AccessToken>> {
        self.token.as_deref().map(str::parse).transpose()
    }

    async fn connect(&self) -> Result<Client> {
        let token = if self.supplier {
            *SUPPLIED.lock() = self.token()?;
            Some(TokenSource::Supplier(Arc::new(|| SUPPLIED.lock().clone().expect("a token was supplied"))))
        } else {
            self.token()?.map(TokenSource::Fixed).or(self.token_file.clone().map(TokenSource::File))
        };
        let tls = self
            .ca
            .as_ref()
            .map(|file| Tls::trusting(std::fs::read(file).expect("the file exists")))
            .transpose()?;
        let options = Options {
            token,
            tls,
            timeout: Duration::from_millis(self.timeout_ms),
            ..Options::new([&self.address])
        };
        if self.lazy { Client::new(options) } else { Client::with_options(options).await }
    }

    async fn on_map(&self, client: Client, map: Map) -> Result<Json> {
        let Request { key, keys, row, update, .. } = self;
        let rows = Vec::from_iter(self.rows.iter().map(|(key, row)| (key, row)));
        Ok(match &*self.call {
            "with_idempotency_key" => self.keep(Object::Map(client, map.with_idempotency_key(&self.name))),
            "put" => match row.bytes() {
                Some(value) => json!(map.set_raw_with(key, value, self.put_options()).await?.version),
                None => json!(map.set_with(key, row, self.put_options()).await?.version),
            },
            "put_all" => {
                let values: Option<Vec<_>> =
                    rows.iter().map(|(key, row)| Some((*key, row.bytes()?))).collect();
                let puts = match values {
                    Some(values) => map.put_all_raw(values).await?,
                    None => map.put_all(rows).await?,
                };
                each(puts, |put| json!(put.applied))
            }
            "get" => json!(map.get_raw(key).await?.map(stored)),
            "get_all" => each(map.get_all_raw(keys).await?, |row| json!(row.map(stored))),
            "remove" => match self.if_version {
                Some(version) => json!(map.remove_if(key, version).await?.applied),
                None => json!(map.remove(key).await?.applied),
            },
            "remove_all" => each(map.remove_all(keys).await?, Json::from),
            "update_all" => each(map.update_all(rows).await?, |updated| match updated {
                Updated::Applied(_) => json!(true),
                Updated::Queued => json!("queued"),
                Updated::Absent => json!("not_found"),
                Updated::Ambiguous => json!("conflict"),
            }),
            "execute" => stored(map.execute_on_key(key, self.sql(update)).await?),
            "execute_all" => each(map.execute_on_keys(keys, self.sql(update)).await?, stored),
            "query" => {
                let rows = map.query(self.sql(self.r#where.as_deref().unwrap_or_default()), None).await?;
                json!(rows.all().await?.len())
            }
            "size" => json!(map.size().await?),
            "subscribe" => {
                let from = self.resume.clone();
                let max_outage = self.max_outage_ms.map(Duration::from_millis);
                let predicate = self.r#where.as_deref().map(|text| self.sql(text));
                let events =
                    map.subscribe(Subscribe { predicate, from, max_outage, ..Subscribe::default() }).await?;
                self.keep(Object::Subscription(client, Arc::new(events.into())))
            }
            call => panic!("unknown call {call}"),
        })
    }

    fn sql(&self, text: &str) -> Sql {
        self.parameters.iter().fold(Sql::new(text), |sql, (name, value)| sql.bind(name, value.parameter()))
    }

    fn put_options(&self) -> PutOptions {
        let existence =
            self.if_absent.then_some(Condition::Absent).or(self.if_present.then_some(Condition::Present));
        PutOptions {
            condition: self.if_version.map(Condition::Version).or(existence),
            ttl: self.ttl_ms.map(Duration::from_millis),
        }
    }
}

async fn next(client: &Client, events: &mut Subscription) -> Result<Json> {
    loop {
        match events.next().await {
            Ok(event) if event.key.is_none() => {}
            Ok(event) => return Ok(json!([event.kind.name(), event.row.map(stored)])),
            Err(_) if client.is_closed() => return Ok(Json::Null),
            Err(error) => return Err(error),
        }
    }
}

fn each<T>(results: Vec<Result<T>>, encode: fn(T) -> Json) -> Json {
    results.into_iter().map(|result| result.map_or_else(|error| json!(error.class.name()), encode)).collect()
}

fn stored(row: Row) -> Json {
    let value = match row.columns() {
        Ok(columns) => columns.named_values().map(|(name, value)| (name, scalar(value))).collect(),
        Err(_) => scalar(Scalar::Bytes(row.bytes())),
    };
    json!({ "version": row.version, "value": value })
}

fn scalar(value: Scalar<'_>) -> Json {
    match value {
        Scalar::Null => Json::Null,
        Scalar::Bool(flag) => json!(flag),
        Scalar::I32(integer) => json!(integer),
        Scalar::I64(integer) => json!(integer),
        Scalar::F32(number) => scalar(Scalar::F64(number.into())),
        Scalar::F64(number) => json!({ "bits": number.to_bits().cast_signed() }),
        Scalar::Str(text) => json!(text),
        Scalar::Bytes(octets) => json!({ "octets": octets }),
        Scalar::Timestamp(time) => json!({ "millis": time.0 }),
        Scalar::Vector(vector) => vector.iter().map(|element| scalar(Scalar::F32(element))).collect(),
        Scalar::List(list) => list.iter().map(scalar).collect(),
    }
}
