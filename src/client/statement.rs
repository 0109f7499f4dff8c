//! A SQL statement with its parameters and lookups. A *lookup* names a stored row whose columns the node
//! turns into further parameters, which saves the client a read before the query.

use bytes::Bytes;
use embergrid_base::row::Parameter;
use embergrid_types::{Key, Result};

use super::{IntoKey, Sql};
use crate::wire::{encode_parameters, v1};

/// The argument of [`Client::sql`](super::Client::sql). You can also pass a plain string or a [`Sql`] if you
/// need no lookups.
///
/// # Examples
/// ```
/// use embergrid_client::Sql;
///
/// let similar =
///     Sql::new("SELECT id FROM tickets ORDER BY cosine_distance(embedding, :it_embedding) LIMIT :n")
///         .bind("n", 10)
///         .lookup("it", "tickets", 17);
/// ```
#[derive(Clone, Debug)]
pub struct Statement {
    sql: Sql,
    lookups: Vec<Lookup>,
}

#[derive(Clone, Debug)]
struct Lookup {
    name: String,
    map: String,
    /// An invalid key is reported when the statement is run.
    key: Result<Key>,
}

impl Statement {
    /// Gives the placeholder `:name` its value.
    #[must_use]
    pub fn bind(self, name: impl Into<String>, value: impl Into<Parameter>) -> Self {
        Statement { sql: self.sql.bind(name, value), ..self }
    }

    /// Adds a lookup: the node reads the row of `key` in `map`, and each of its columns becomes the parameter
    /// `NAME_COLUMN`.
    ///
    /// `map` may also name windows, as in `lookup("user", "clicks.user", "ann")`. `key` is then the entity,
    /// and each of its features becomes a parameter, as of the statement's `now()`.
    #[must_use]
    pub fn lookup(mut self, name: impl Into<String>, map: impl Into<String>, key: impl IntoKey) -> Self {
        self.lookups.push(Lookup { name: name.into(), map: map.into(), key: key.into_key() });
        self
    }

    pub(super) fn into_request(self) -> Result<v1::SqlRequest> {
        Ok(v1::SqlRequest {
            statement: self.sql.text,
            only_columns: false,
            parameters: encode_parameters(&self.sql.parameters)?,
            lookups: self.lookups.into_iter().map(Lookup::encode).collect::<Result<_>>()?,
        })
    }
}

impl Lookup {
    fn encode(self) -> Result<v1::RowLookup> {
        let Lookup { name, map, key } = self;
        let key = key.map_err(|error| error.within_named("lookup", &name))?;
        let payload = v1::key::Payload::Packed(Bytes::copy_from_slice(key.packed()));
        Ok(v1::RowLookup { name, map, key: Some(v1::Key { payload: Some(payload), affinity: None }) })
    }
}

impl Sql {
    /// Makes a statement with a [lookup](Statement::lookup).
    #[must_use]
    pub fn lookup(self, name: impl Into<String>, map: impl Into<String>, key: impl IntoKey) -> Statement {
        Statement::from(self).lookup(name, map, key)
    }
}

impl<T: Into<Sql>> From<T> for Statement {
    fn from(sql: T) -> Self {
        Statement { sql: sql.into(), lookups: Vec::new() }
    }
}
