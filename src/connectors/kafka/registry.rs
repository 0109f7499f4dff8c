//! A caching client of a schema registry with Confluent's API.
//!
//! An Avro record in Kafka carries only the id of its writer's schema. This module fetches that schema and
//! those it refers to, adds the fields of the later versions in its *subject* (the registry's history of a
//! topic's schemas), and decodes the record.
//!
//! Two kinds of errors are kept apart, often as a nested `Result`. An error of the record, such as an unknown
//! schema id, makes it a dead letter. An error of the registry, such as an outage, must not: the source
//! retries.

use std::{collections::HashMap, fmt};

use embergrid_api::resource::connection::KafkaConnection;
use embergrid_net::http_client::{Http, escape};
use embergrid_row_files::logical::uuid_text;
use embergrid_types::{Error, Result};
use serde_json::Value;

use super::avro::Schema;
use crate::{
    Options,
    decode::{check_size, tree::Datum},
};

/// The cache is cleared when it has this many schemas.
const MAX_CACHED: usize = 256;
/// The most schemas that one may refer to, directly or not.
const MAX_REFERENCES: usize = 64;
/// The most versions of a subject that are searched for a writer's schema.
const MAX_VERSIONS: usize = 100;

/// The id of a writer's schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum SchemaId {
    Number(u32),
    Guid(u128),
}

impl SchemaId {
    /// Returns the schema id and the Avro data of a value or key. The id is in `header` if there is one, and
    /// otherwise in a prefix of the data.
    fn split<'a>(header: Option<&[u8]>, value: &'a [u8]) -> Result<(Self, &'a [u8])> {
        let found = match header {
            Some(header) => Self::parse(header).map(|(id, _)| (id, value)),
            None => Self::parse(value),
        };
        found.ok_or_else(|| {
            Error::invalid(
                "expected a schema id in a prefix, or in the header `__value_schema_id` or `__key_schema_id`",
            )
        })
    }

    /// Parses the id at the start of a header or a prefix, and returns it with the bytes after it. The first
    /// byte is 0 for a number, and 1 for a GUID.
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

/// A registry, and the schemas that it has served. An unknown id is not cached, since it may be registered
/// later.
pub(super) struct Registry {
    http: Http,
    url: String,
    schemas: HashMap<SchemaId, Result<Schema>>,
    /// The latest version of the subject whose defaults the cached schemas have.
    version: i64,
}

impl Registry {
    /// None if the connection has no registry.
    pub(super) fn new(options: &Options, connection: &KafkaConnection) -> Result<Option<Self>> {
        let Some(registry) = &connection.schema_registry else { return Ok(None) };
        let password = registry.password.as_ref().map(|secret| options.secret(secret)).transpose()?;
        let login = registry.user.as_deref().map(|user| (user, password.as_deref().unwrap_or_default()));
        let http = Http::new(options.optional_secret(connection.ca.as_ref())?.as_deref(), login)?;

        Ok(Some(Registry {
            http,
            url: registry.url.trim_end_matches('/').to_owned(),
            schemas: HashMap::new(),
            version: 0,
        }))
    }

    /// Checks that a registry answers at the URL, and accepts the login. It asks for the schema id 0, which
    /// no schema has, and expects the registry's own "not found".
    pub(super) async fn ping(&self) -> Result<()> {
        self.get(&SchemaId::Number(0).path()).await.map(drop)
    }

    /// Decodes Avro data by the schema that its header or prefix names, with the defaults of `subject`. The
    /// outer error is the registry's, and the inner one the record's.
    pub(super) async fn decode<'a>(
        &'a mut self,
        header: Option<&[u8]>,
        data: &'a [u8],
        subject: Option<&str>,
    ) -> Result<Result<Datum<'a>>> {
        let (id, body) = match check_size(data).and_then(|()| SchemaId::split(header, data)) {
            Ok(parts) => parts,
            Err(error) => return Ok(Err(error)),
        };

        if !self.schemas.contains_key(&id) {
            // Boxed, since this future is made for each record, and that of a request is large.
            Box::pin(self.load(id, subject)).await?;
        }
        Ok(self.schema(id).and_then(|schema| schema.decode(body)))
    }

    /// Looks up a schema in the cache, after [`load`](Self::load) has tried to fetch it. An error is the
    /// record's.
    fn schema(&self, id: SchemaId) -> Result<&Schema> {
        let known = self
            .schemas
            .get(&id)
            .ok_or_else(|| Error::invalid(format!("the schema registry does not know the schema id {id}")))?;
        known.as_ref().map_err(|error| error.clone().within(format_args!("schema {id}")))
    }

    /// Fetches a schema into the cache, and adds the fields of later versions of `subject` to it. If the
    /// registry does not know the schema, nothing is cached. An error is the registry's.
    async fn load(&mut self, id: SchemaId, subject: Option<&str>) -> Result<()> {
        let Some(entry) = self.get(&id.path()).await? else { return Ok(()) };
        let Some(mut schema) = self.resolve(&entry).await? else { return Ok(()) };

        // Versions are added oldest first, so that a field keeps the first default that it was given.
        if let (Ok(schema), Some(subject)) = (&mut schema, subject) {
            for later in self.versions_after(&entry, subject).await?.iter().rev() {
                if let Some(Ok(later)) = self.resolve(later).await? {
                    schema.add_fields_of(&later);
                }
            }
        }

        if self.schemas.len() == MAX_CACHED {
            self.schemas.clear();
        }
        self.schemas.insert(id, schema);
        Ok(())
    }

    /// The number of a subject's latest version; none if there is no such subject, or the login may not read
    /// it.
    pub(super) async fn latest_version(&self, subject: &str) -> Result<Option<i64>> {
        let latest = self.get(&format!("subjects/{}/versions/latest", escape(subject))).await?;
        Ok(latest.and_then(|latest| latest["version"].as_i64()))
    }

    /// The versions of a subject that follow a writer's schema, newest first. Empty if that schema is not one
    /// of the subject's.
    async fn versions_after(&mut self, writer: &Value, subject: &str) -> Result<Vec<Value>> {
        let latest = self.latest_version(subject).await?.unwrap_or(0);
        if self.version != latest {
            // The cached schemas lack the fields of the new version.
            self.version = latest;
            self.schemas.clear();
        }

        let mut later = Vec::new();
        for version in (1..=latest).rev().take(MAX_VERSIONS) {
            let Some(entry) = self.get(&version_path(subject, version)).await? else { continue };
            if entry["schema"] == writer["schema"] && references(&entry) == references(writer) {
                return Ok(later);
            }
            later.push(entry);
        }
        Ok(Vec::new())
    }

    /// Parses an entry of the registry together with the schemas that it refers to. Returns `None` if one of
    /// those is unknown, and an inner error if the entry is not valid Avro.
    async fn resolve(&self, entry: &Value) -> Result<Option<Result<Schema>>> {
        if entry["schemaType"].as_str().is_some_and(|kind| kind != "AVRO") {
            let error = Error::invalid("it is not an Avro schema");
            return Ok(Some(Err(error.hint("check the source's `encoding` and `key_encoding`"))));
        }

        // Follow the references breadth first. `texts` has the entry itself, and then the schema of each path
        // that has been fetched.
        let text = |entry: &Value| entry["schema"].as_str().unwrap_or_default().to_owned();
        let mut paths = references(entry);
        let mut texts = vec![text(entry)];
        while texts.len() <= MAX_REFERENCES
            && let Some(path) = paths.get(texts.len() - 1)
        {
            let Some(found) = self.get(path).await? else { return Ok(None) };
            for path in references(&found) {
                if !paths.contains(&path) {
                    paths.push(path);
                }
            }
            texts.push(text(&found));
        }
        Ok(Some(Schema::parse(&texts)))
    }

    /// Fetches an entry. Returns `None` if the registry says that there is no such schema. A bare 404 may
    /// instead mean that the URL is wrong, which must be an error, or every record would become a dead
    /// letter.
    async fn get(&self, path: &str) -> Result<Option<Value>> {
        let hint = "check the `url`, `user` and `password` of `schema_registry`, and that the registry runs";
        let answer = self.http.request(&format!("{}/{path}", self.url), None).await;
        let (status, body) =
            answer.map_err(|error| error.within("failed to reach the schema registry").hint(hint))?;

        match body["error_code"].as_u64() {
            // These are the registry's own codes for "not found".
            Some(40_400..40_500) => Ok(None),
            // A login that may not read the subject is treated as if there were no subject.
            _ if status.as_u16() == 403 && path.ends_with("/latest") => Ok(None),
            // A registry without GUIDs, or without such large ids, does not know the path and answers with a
            // bare 404. A ping tells that from a wrong URL.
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

fn version_path(subject: &str, version: i64) -> String {
    format!("subjects/{}/versions/{version}?deleted=true", escape(subject))
}

/// The paths of the schemas that an entry refers to directly.
fn references(entry: &Value) -> Vec<String> {
    let path = |to: &Value| {
        version_path(to["subject"].as_str().unwrap_or_default(), to["version"].as_i64().unwrap_or(-1))
    };
    entry["references"].as_array().into_iter().flatten().take(MAX_REFERENCES).map(path).collect()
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
