//! A caching client of a schema registry with Confluent's API.

use std::{collections::HashMap, fmt};

use serde_json::Value;

use super::{
    avro::{Schema, uuid_text},
    http::{Http, escape},
};
use crate::Options;
use embergrid_api::resource::connection::KafkaConnection;
use embergrid_base::types::{Error, Result};

/// The cache is cleared when it has so many schemas.
const MAX_CACHED: usize = 256;
/// The most schemas that one may refer to, directly or not.
const MAX_REFERENCES: usize = 64;

/// The id of a writer's schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum SchemaId {
    Number(u32),
    Guid(u128),
}

impl SchemaId {
    /// The id from its header or else from the prefix of the value or key, and the Avro data.
    pub(super) fn split<'a>(header: Option<&[u8]>, value: &'a [u8]) -> Result<(Self, &'a [u8])> {
        let found = match header {
            Some(header) => Self::parse(header).map(|(id, _)| (id, value)),
            None => Self::parse(value),
        };
        found.ok_or_else(|| {
            Error::invalid("expected a schema id in the header `__value_schema_id` or in the record's prefix")
        })
    }

    /// The id at the start of a header or a prefix, and the bytes after it.
    pub(super) fn parse(bytes: &[u8]) -> Option<(Self, &[u8])> {
        match bytes.split_first()? {
            (0, rest) => {
                rest.split_first_chunk().map(|(id, rest)| (Self::Number(u32::from_be_bytes(*id)), rest))
            }
            (1, rest) => {
                rest.split_first_chunk().map(|(id, rest)| (Self::Guid(u128::from_be_bytes(*id)), rest))
            }
            _ => None,
        }
    }

    fn path(self) -> String {
        match self {
            Self::Number(_) => format!("schemas/ids/{self}"),
            Self::Guid(_) => format!("schemas/guids/{self}"),
        }
    }
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(id) => id.fmt(f),
            Self::Guid(id) => f.write_str(&uuid_text(*id)),
        }
    }
}

/// A registry, and the schemas that it has served. An unknown id is not cached, since it may be registered later.
pub(super) struct Registry {
    http: Http,
    url: String,
    schemas: HashMap<SchemaId, Result<Schema>>,
}

impl Registry {
    /// None if the connection has no registry.
    pub(super) fn new(options: &Options, connection: &KafkaConnection) -> Result<Option<Self>> {
        let Some(registry) = &connection.schema_registry else { return Ok(None) };
        let password = registry.password.as_ref().map(|secret| options.secret(secret)).transpose()?;
        let login = registry.user.as_deref().map(|user| (user, password.as_deref().unwrap_or_default()));
        let http = Http::new(options, connection.ca.as_ref(), login)?;
        Ok(Some(Registry {
            http,
            url: registry.url.trim_end_matches('/').to_owned(),
            schemas: HashMap::new(),
        }))
    }

    /// Checks that a registry answers at the URL, and accepts the login.
    pub(super) async fn ping(&self) -> Result<()> {
        self.get(&SchemaId::Number(0).path()).await.map(drop)
    }

    /// A schema that was just [loaded](Self::load). An error is the record's.
    pub(super) fn schema(&self, id: SchemaId) -> Result<&Schema> {
        let known = self
            .schemas
            .get(&id)
            .ok_or_else(|| Error::invalid(format!("the schema registry does not know the schema id {id}")))?;
        known.as_ref().map_err(|error| error.clone().within(format_args!("schema {id}")))
    }

    /// Fetches a schema with its references, unless it is cached. An error is the registry's.
    pub(super) async fn load(&mut self, id: SchemaId) -> Result<()> {
        if self.schemas.contains_key(&id) {
            return Ok(());
        }
        let (mut paths, mut texts) = (vec![id.path()], Vec::new());
        while let Some(path) = paths.get(texts.len()).filter(|_| texts.len() <= MAX_REFERENCES) {
            let Some(found) = self.get(path).await? else { return Ok(()) };
            for reference in found["references"].as_array().into_iter().flatten().take(MAX_REFERENCES) {
                let subject = escape(reference["subject"].as_str().unwrap_or_default());
                let path = format!(
                    "subjects/{subject}/versions/{}?deleted=true",
                    reference["version"].as_i64().unwrap_or(-1)
                );
                if !paths.contains(&path) {
                    paths.push(path);
                }
            }
            texts.push(found["schema"].as_str().unwrap_or_default().to_owned());
        }
        if self.schemas.len() == MAX_CACHED {
            self.schemas.clear();
        }
        self.schemas.insert(id, Schema::parse(&texts));
        Ok(())
    }

    /// None if the registry says that there is no such schema. A bare 404 is a wrong URL, which must not make dead letters.
    async fn get(&self, path: &str) -> Result<Option<Value>> {
        let hint = "check the `url`, `user` and `password` of `schema_registry`, and that the registry runs";
        let answer = self.http.request(&format!("{}/{path}", self.url), None).await;
        let (status, body) =
            answer.map_err(|error| error.within("failed to reach the schema registry").hint(hint))?;
        match body["error_code"].as_u64() {
            Some(40_400..40_500) => Ok(None),
            // A registry that has no GUIDs, or no such large ids, does not know the path. The probe tells that from a wrong URL.
            _ if status.as_u16() == 404 && path != SchemaId::Number(0).path() => {
                Box::pin(self.ping()).await.map(|()| None)
            }
            _ if status.is_success() && body["schema"].is_string() => Ok(Some(body)),
            _ => Err(Error::unavailable(format!(
                "expected a schema from the schema registry, got the status {status} without one"
            ))
            .hint(hint)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_is_in_the_header_or_in_the_prefix() {
        assert_eq!(SchemaId::split(None, &[0, 0, 0, 1, 2, 9]).unwrap(), (SchemaId::Number(258), &[9][..]));
        let (id, body) = SchemaId::split(Some(&[1; 17]), &[0, 9]).unwrap();
        assert_eq!((&*id.path(), body), ("schemas/guids/01010101-0101-0101-0101-010101010101", &[0, 9][..]));
        assert!(SchemaId::split(None, b"{}").is_err());
    }
}
