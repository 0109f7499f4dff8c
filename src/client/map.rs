//! The map handle: encodes operations and decodes their results.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::RwLock;
use serde::Serialize;
use smallvec::smallvec;
use tokio::time::{Instant, sleep};

use super::{
    Client, Description, IntoKey,
    calls::Answer,
    connection::EncodedOps,
    encode::{EncodedOp, OpEncoder},
    row::{Lineage, Row},
    score::{Binding, Score, Unscored},
    unary::RETRY,
};
use crate::wire::v1::{self, op::Verb};
use embergrid_base::{
    row::{self, MAX_ROW_BYTES, Schema},
    types::{Error, Key, Result, RowVersion, SchemaId},
};

/// A map. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Map {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    client: Client,
    description: RwLock<Arc<Description>>,
}

impl Map {
    pub(super) fn new(client: Client, description: Description) -> Self {
        Map { inner: Arc::new(Inner { client, description: RwLock::new(Arc::new(description)) }) }
    }

    pub(super) fn client(&self) -> &Client {
        &self.inner.client
    }

    /// The latest known description: schema and bindings.
    pub fn description(&self) -> Arc<Description> {
        self.inner.description.read().clone()
    }

    /// The map's name.
    pub fn name(&self) -> String {
        self.description().name.clone()
    }

    /// Fetches the map's current schema and bindings.
    pub async fn refresh(&self) -> Result<Arc<Description>> {
        let before = self.description();
        let fresh = Arc::new(self.client().describe(&before.name).await?);
        if fresh.id != before.id {
            return Err(Error::not_found(format!("the map `{}` was dropped", before.name))
                .hint("a new map has its name: open it with `map` again"));
        }
        *self.inner.description.write() = fresh.clone();
        Ok(fresh)
    }

    /// Packs a struct, or a map with string keys, by the schema. Fails for a plain map.
    pub fn pack<T: Serialize + ?Sized>(&self, value: &T) -> Result<Bytes> {
        Ok(row::to_row(self.description().require_schema()?, value)?.into())
    }

    /// Packs a JSON object by the schema. Fails for a plain map.
    pub fn pack_json(&self, object: &serde_json::Map<String, serde_json::Value>) -> Result<Bytes> {
        let text = serde_json::to_vec(object).map_err(|error| Error::invalid(error.to_string()))?;
        Ok(row::read_json(self.description().require_schema()?, None, &text, |_, _| false)?.into())
    }

    /// An encoder, and the schema if keys take their affinity from the rows.
    fn encoder(&self) -> (OpEncoder, Option<Arc<Schema>>) {
        let description = self.inner.description.read();
        let schema = description.schema.as_ref().filter(|schema| schema.affinity().is_some());
        (OpEncoder::new(description.id.0), schema.cloned())
    }

    /// Encodes the operations of one call.
    pub(super) fn encode<K: IntoKey>(&self, ops: impl Iterator<Item = (K, Verb)>) -> Result<EncodedOps> {
        let mut encoder = self.encoder();
        let mut encoded = EncodedOps::with_capacity(ops.size_hint().0);
        for (key, verb) in ops {
            encoded.push(encode(&mut encoder, key, &verb)?);
        }
        Ok(encoded)
    }

    /// Sends one operation.
    pub(super) async fn call(&self, key: impl IntoKey, verb: Verb) -> Answer {
        let ops: EncodedOps = smallvec![encode(&mut self.encoder(), key, &verb)?];
        let connection = self.client().connection(&ops);
        let mut answers = connection.call(ops).await;
        answers.pop().flatten().unwrap_or_else(|| Err(Error::internal("a call ended without an answer")))
    }

    /// Sends operations together; the answers come in their order.
    pub(super) async fn call_all(&self, ops: EncodedOps) -> Vec<Answer> {
        let connection = self.client().connection(&ops);
        let answers = connection.call(ops).await;
        answers
            .into_iter()
            .map(|answer| answer.unwrap_or_else(|| Err(Error::internal("a call ended without an answer"))))
            .collect()
    }

    /// The description, fetched again unless the cached one `suffices` to decode an answer. `schema` is the [`latest_schema`] of the
    /// answer's rows: the node that is asked may learn of it a moment after their primary.
    pub(super) async fn description_for(
        &self,
        schema: Option<SchemaId>,
        suffices: impl Fn(&Description) -> bool,
    ) -> Result<Arc<Description>> {
        let present = self.description();
        if suffices(&present) {
            return Ok(present);
        }
        let (started, mut backoff) = (Instant::now(), RETRY);
        loop {
            let fresh = self.refresh().await?;
            let is_behind = fresh.schema.as_ref().is_some_and(|fresh| Some(fresh.id()) < schema);
            if !is_behind || started.elapsed() >= self.client().options().timeout {
                return Ok(fresh);
            }
            sleep(backoff.next_delay(fastrand::u64(..))).await;
        }
    }

    pub(super) async fn row(&self, stored: v1::Stored) -> Result<Row> {
        let description =
            self.description_for(latest_schema([&stored]), |description| knows(description, &stored)).await?;
        Ok(row(&description, stored))
    }

    pub(super) async fn optional_row(&self, stored: Option<v1::Stored>) -> Result<Option<Row>> {
        match stored {
            Some(stored) => self.row(stored).await.map(Some),
            None => Ok(None),
        }
    }
}

fn encode(
    (encoder, schema): &mut (OpEncoder, Option<Arc<Schema>>),
    key: impl IntoKey,
    verb: &Verb,
) -> Result<EncodedOp> {
    let mut key = key.into_key()?;
    if let Verb::Put(put) = verb {
        let bytes = put.value.len();
        if bytes > MAX_ROW_BYTES {
            return Err(Error::invalid(format!(
                "the value has {bytes} bytes, more than the limit of {MAX_ROW_BYTES}"
            )));
        }
        if let Some(schema) = schema {
            key = row::with_affinity(key, row::RowRef::trusted(schema, &put.value)?)?;
        }
    }
    Ok(encoder.encode(key.packed(), verb))
}

/// Decodes a row. The description must [know](knows) it.
pub(super) fn row(description: &Description, stored: v1::Stored) -> Row {
    let lineage = stored.lineage.iter().map(|from| Lineage {
        binding: binding(description, from.binding),
        model_version: from.model_version,
        revision: from.revision,
        row_version: RowVersion(from.row_version),
    });
    let unscored = stored.unscored.into_iter().map(Unscored::new).collect();
    Row::new(
        RowVersion(stored.version),
        stored.value,
        lineage.collect(),
        unscored,
        description.schema.clone(),
    )
}

/// Decodes scores. The description must [know](knows_score) them.
pub(super) fn scores(description: &Description, wire: Vec<v1::Score>) -> Result<Vec<Score>> {
    if wire.is_empty() {
        return Ok(Vec::new());
    }
    let schema = description.require_schema()?;
    let named = |score: v1::Score| {
        let binding = binding(description, score.binding);
        Score::new(score, binding, schema.clone())
    };
    Ok(wire.into_iter().map(named).collect())
}

fn binding(description: &Description, id: u32) -> Arc<Binding> {
    let deleted = || Arc::new(Binding::deleted(id, &description.name));
    description.binding(id).cloned().unwrap_or_else(deleted)
}

/// The latest schema that one of the rows was written under. It means nothing for a plain map.
pub(super) fn latest_schema<'a>(rows: impl IntoIterator<Item = &'a v1::Stored>) -> Option<SchemaId> {
    rows.into_iter().filter_map(|stored| row::written_under(&stored.value)).max()
}

/// Whether a description has the schema and the bindings of a row.
pub(super) fn knows(description: &Description, stored: &v1::Stored) -> bool {
    let schema = match &description.schema {
        Some(schema) => row::RowRef::trusted(schema, &stored.value).is_ok(),
        None => true,
    };
    schema && stored.lineage.iter().all(|from| description.binding(from.binding).is_some())
}

/// Whether a description has the binding and the columns of a score.
pub(super) fn knows_score(description: &Description, score: &v1::Score) -> bool {
    let columns = description.schema.as_ref().map_or(0, |schema| schema.columns().len());
    description.binding(score.binding).is_some()
        && score.values.iter().all(|value| (value.column as usize) < columns)
}

/// Decodes a key.
pub(super) fn key(wire: Option<v1::Key>) -> Result<Key> {
    match wire.and_then(|key| key.payload) {
        Some(v1::key::Payload::Packed(packed)) => Ok(Key::from_packed(&packed)?),
        _ => Err(Error::internal("the node sent a row without its key")),
    }
}
