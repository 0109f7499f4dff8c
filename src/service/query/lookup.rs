//! The lookups of a SQL statement: rows that are read by their keys before it runs, and whose columns become
//! its parameters.
//!
//! The primary of a row copies only the columns that the statement uses, and no more bytes than the statement
//! has reserved. If the values are longer, it answers with their size. The statement then reserves that much,
//! and asks again.

use std::collections::BTreeSet;

use embergrid_base::row::{Parameter, Parameters, RowRef, Scalar, require_affinity};
use embergrid_catalog::Map;
use embergrid_node::{budget::Reservation, runtime::Grid};
use embergrid_types::{Error, Key, MapId, PartitionId, Result, check_name, shown_name};
use futures_util::{TryFutureExt, future::try_join_all};
use serde::{Deserialize, Serialize};

use super::sql::RowLookup;
use crate::{
    access::Caller,
    peers::gather::{PartitionRequest, Parts, gather},
    pipeline::{check_key, no_map},
    service::{Service, no_row},
};

/// The most lookups of a statement.
const MAX_LOOKUPS: usize = 16;
/// The bytes of values that the first request for a row allows. That is enough for an embedding of 1,536
/// floats.
const SHORT_VALUES_BYTES: usize = 8 << 10;
/// The number of copies of a value in memory: first in a message and as a parameter, and later as a parameter
/// and as a constant of the plan.
const COPIES: usize = 2;
/// The name under which the value of a map without columns is looked up.
const PLAIN_VALUE: &str = "this";

/// A request for some columns of one row.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ReadColumns {
    map: MapId,
    key: Key,
    columns: Vec<String>,
    /// The most bytes of texts, bytes and vectors that the answer may have.
    max_bytes: usize,
}

/// The answer to [`ReadColumns`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum ColumnValues {
    /// A value for each column of the request.
    Found(Vec<Parameter>),
    /// The values have this many bytes, which the request does not allow.
    TooLong(usize),
    NoRow,
}

impl PartitionRequest for ReadColumns {
    const NAME: &'static str = "server.lookup";
    type Part = ColumnValues;

    async fn answer(&self, grid: &Grid, partitions: Vec<PartitionId>) -> Parts<ColumnValues> {
        partitions.into_iter().map(|partition| (partition, self.read(grid, partition))).collect()
    }
}

impl ReadColumns {
    fn read(&self, grid: &Grid, partition: PartitionId) -> Result<ColumnValues> {
        let record = grid.read(partition, self.map, &self.key);

        // The view is taken after the row, so that its schema is at least as new.
        let view = grid.newest_view();
        let map = view.maps.get(&self.map).ok_or_else(|| no_map(grid, self.map))?;
        view.check_not_restoring(self.map)?;
        let Some(record) = record? else { return Ok(ColumnValues::NoRow) };

        // Each value has the parameter that stands for it if it is null.
        let mut values = Vec::new();
        for name in &self.columns {
            values.push(match map.map.schema() {
                Some(schema) => {
                    let at = schema.require(name)?;
                    let value = RowRef::trusted(schema, record.value())?.value(at);
                    (value, Parameter::NullOf(schema.columns()[at].kind))
                }
                None => (Scalar::Bytes(record.value()), Parameter::Null),
            });
        }

        let bytes = values.iter().map(|(value, _)| content_bytes(*value)).sum();
        if bytes > self.max_bytes {
            return Ok(ColumnValues::TooLong(bytes));
        }
        let parameters =
            values.into_iter().map(|(value, null)| if value.is_null() { null } else { value.into() });
        Ok(ColumnValues::Found(parameters.collect()))
    }
}

fn content_bytes(value: Scalar<'_>) -> usize {
    match value {
        Scalar::Str(text) => text.len(),
        Scalar::Bytes(bytes) => bytes.len(),
        Scalar::Vector(vector) => vector.len() * size_of::<f32>(),
        _ => 0,
    }
}

/// The parameters that one lookup gives.
#[derive(Default)]
struct LookedUp {
    values: Vec<(String, Parameter)>,
    /// The names of those that the statement does not use.
    unused: Vec<String>,
}

impl Service {
    /// Adds the parameters `NAME_COLUMN` of each lookup, as far as they are among the `used` ones. Their
    /// bytes are taken from `memory`.
    pub(super) async fn with_lookups(
        &self,
        caller: &Caller,
        mut parameters: Parameters,
        lookups: &[RowLookup],
        used: &BTreeSet<String>,
        memory: &Reservation,
    ) -> Result<Parameters> {
        if lookups.is_empty() {
            return Ok(parameters);
        }
        if lookups.len() > MAX_LOOKUPS {
            return Err(Error::invalid(format!("a statement has at most {MAX_LOOKUPS} lookups")));
        }

        let reads = Vec::from_iter(lookups.iter().map(|lookup| {
            self.look_up(caller, lookup, used, memory)
                .map_err(|error| error.within_named("lookup", &lookup.name))
        }));
        let mut unused = BTreeSet::new();
        for row in try_join_all(reads).await? {
            for (name, value) in row.values {
                if parameters.insert(name.as_str(), value).is_some() {
                    return Err(given_again(&name));
                }
            }
            for name in row.unused {
                if parameters.get(&name).is_some() || !unused.insert(name.clone()) {
                    return Err(given_again(&name));
                }
            }
        }
        parameters.check().map_err(|error| error.hint("use fewer or shorter columns of the lookups"))?;

        // A placeholder without a value makes the compilation fail. Add the unused names, so that its error
        // can suggest one of them for a misspelling.
        if used.iter().any(|name| parameters.get(name).is_none()) {
            for name in unused {
                parameters.insert(name, Parameter::Null);
            }
        }
        Ok(parameters)
    }

    async fn look_up(
        &self,
        caller: &Caller,
        RowLookup { name, map, key }: &RowLookup,
        used: &BTreeSet<String>,
        memory: &Reservation,
    ) -> Result<LookedUp> {
        check_name("lookup", name)?;
        let view = self.open_for_lookup(caller, map)?;
        check_key(&view, key)?;
        if let Some(schema) = view.map.schema() {
            require_affinity(schema, key)?;
        }

        let parameter_of = |column: &str| format!("{name}_{column}");
        let mut row = LookedUp::default();
        if let Some(column) = &view.map.key_name {
            row.values.push((parameter_of(column), Scalar::from(key.payload()).into()));
        }
        let mut columns = Vec::new();
        for column in visible_columns(&view.map) {
            let parameter = parameter_of(column);
            if used.contains(&parameter) {
                columns.push(column.to_owned());
            } else {
                row.unused.push(parameter);
            }
        }

        let mut request =
            ReadColumns { map: view.map.id, key: key.clone(), columns, max_bytes: SHORT_VALUES_BYTES };
        let values = self.read_columns(&mut request, memory).await?.ok_or_else(|| no_row(&view, key))?;
        row.values.extend(request.columns.iter().map(|column| parameter_of(column)).zip(values));
        Ok(row)
    }

    /// Asks the row's primary until the request allows enough bytes. Returns `None` if there is no such row.
    async fn read_columns(
        &self,
        request: &mut ReadColumns,
        memory: &Reservation,
    ) -> Result<Option<Vec<Parameter>>> {
        let partition = self.grid.partition_of(&request.key);
        memory.take(COPIES * request.max_bytes)?;
        loop {
            let mut answer = ColumnValues::NoRow;
            gather(&self.grid, request, [partition], |_, part| answer = part).await?;
            match answer {
                ColumnValues::Found(values) => return Ok(Some(values)),
                ColumnValues::NoRow => return Ok(None),
                ColumnValues::TooLong(bytes) => {
                    // The limit at least doubles, so a row that keeps growing takes only a few requests.
                    let max_bytes = bytes.max(2 * request.max_bytes);
                    memory.take(COPIES.saturating_mul(max_bytes - request.max_bytes))?;
                    request.max_bytes = max_bytes;
                }
            }
        }
    }
}

/// The columns of `SELECT *`, without the key.
fn visible_columns(map: &Map) -> Vec<&str> {
    let Some(schema) = map.schema() else { return vec![PLAIN_VALUE] };
    let visible = schema.columns().iter().filter(|column| !column.is_internal());
    visible.map(|column| column.name.as_str()).collect()
}

fn given_again(name: &str) -> Error {
    Error::invalid(format!("a lookup gives the parameter `{}` again", shown_name(name)))
        .hint("rename the lookup, or the other parameter")
}
