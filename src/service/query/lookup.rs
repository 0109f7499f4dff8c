//! The lookups of a SQL statement: rows that are read by their keys before it runs, and whose columns become
//! its parameters. A lookup may also name the windows of an entity, whose features then count as its columns.
//!
//! The primary of a row copies only the columns that the statement uses, and no more bytes than the statement
//! has reserved. If the values are longer, it answers with their size. The statement then reserves that much,
//! and asks again.

use std::collections::BTreeSet;

use embergrid_base::row::{
    Kind, Parameter, Parameters, RowRef, Scalar, WindowsName, entity_key, parse_entity, require_affinity,
};
use embergrid_catalog::Map;
use embergrid_core::query::EntityWindows;
use embergrid_definitions::expr::StepBudget;
use embergrid_node::{budget::Reservation, runtime::Grid};
use embergrid_types::{Error, Key, KeyRef, MapId, PartitionId, Result, Timestamp, check_name, shown_name};
use futures_util::{TryFutureExt, future::try_join_all};
use serde::{Deserialize, Serialize};

use super::{
    page::altered,
    sql::RowLookup,
    windows::{PinnedWindows, is_current},
};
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
    columns: Columns,
    /// The key of the row, or of the entity's window states.
    key: Key,
    /// The most bytes of texts, bytes, vectors and lists that the answer may have.
    max_bytes: usize,
}

/// The values that a request reads.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum Columns {
    OfRow { map: MapId, names: Vec<String> },
    OfWindows { windows: PinnedWindows, now: Timestamp },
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
        match &self.columns {
            Columns::OfRow { map, names } => self.read_row(grid, partition, *map, names),
            Columns::OfWindows { windows, now } => self.read_windows(grid, partition, windows, *now),
        }
    }

    fn read_row(
        &self,
        grid: &Grid,
        partition: PartitionId,
        id: MapId,
        names: &[String],
    ) -> Result<ColumnValues> {
        let record = grid.read(partition, id, &self.key);

        // The view is taken after the row, so that its schema is at least as new.
        let view = grid.newest_view();
        let map = view.maps.get(&id).ok_or_else(|| no_map(grid, id))?;
        view.check_not_restoring(id)?;
        let Some(record) = record? else { return Ok(ColumnValues::NoRow) };

        // Each value has the parameter that stands for it if it is null.
        let mut values = Vec::new();
        for name in names {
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

    fn read_windows(
        &self,
        grid: &Grid,
        partition: PartitionId,
        pinned: &PinnedWindows,
        now: Timestamp,
    ) -> Result<ColumnValues> {
        let windows = pinned.find(&grid.newest_view())?;
        let tables = grid.window_tables(&windows, partition)?;

        let mut values: Vec<_> = windows.features().map(|feature| Parameter::NullOf(feature.kind)).collect();
        let mut bytes = 0;
        windows.read(&tables, &self.key, now, &StepBudget::for_row(), |index, value| {
            bytes += content_bytes(value);
            if bytes <= self.max_bytes && !value.is_null() {
                values[index] = value.into();
            }
            Ok(())
        })?;

        if !is_current(&windows, &grid.newest_view()) {
            return Err(altered());
        }
        Ok(if bytes > self.max_bytes { ColumnValues::TooLong(bytes) } else { ColumnValues::Found(values) })
    }
}

fn content_bytes(value: Scalar<'_>) -> usize {
    match value {
        Scalar::Str(text) => text.len(),
        Scalar::Bytes(bytes) => bytes.len(),
        Scalar::Vector(vector) => vector.len() * size_of::<f32>(),
        // Each element becomes a parameter of its own.
        Scalar::List(list) => list.len() * size_of::<Parameter>() + list.as_bytes().len(),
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
    /// Adds the parameters `NAME_COLUMN` of each lookup, as far as they are among the `used` ones. Windows
    /// are read as of `now`. The bytes of the values are taken from `memory`.
    pub(super) async fn with_lookups(
        &self,
        caller: &Caller,
        mut parameters: Parameters,
        lookups: &[RowLookup],
        used: &BTreeSet<String>,
        now: Timestamp,
        memory: &Reservation,
    ) -> Result<Parameters> {
        if lookups.is_empty() {
            return Ok(parameters);
        }
        if lookups.len() > MAX_LOOKUPS {
            return Err(Error::invalid(format!("a statement has at most {MAX_LOOKUPS} lookups")));
        }

        let reads = Vec::from_iter(lookups.iter().map(|lookup| {
            self.look_up(caller, lookup, used, now, memory)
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
        lookup: &RowLookup,
        used: &BTreeSet<String>,
        now: Timestamp,
        memory: &Reservation,
    ) -> Result<LookedUp> {
        check_name("lookup", &lookup.name)?;
        if WindowsName::is_meant_by(&lookup.map) {
            self.look_up_windows(caller, lookup, used, now, memory).await
        } else {
            self.look_up_row(caller, lookup, used, memory).await
        }
    }

    async fn look_up_windows(
        &self,
        caller: &Caller,
        RowLookup { name, map, key }: &RowLookup,
        used: &BTreeSet<String>,
        now: Timestamp,
        memory: &Reservation,
    ) -> Result<LookedUp> {
        let all = self.open_windows(caller, &map.parse()?)?;
        let entity = entity_of(&all, key)?;

        let parameter_of = |feature: &str| format!("{name}_{feature}");
        let (names, unused): (Vec<_>, Vec<_>) = all
            .features()
            .map(|feature| parameter_of(&feature.name))
            .partition(|parameter| used.contains(parameter));
        let windows = PinnedWindows::new(&all.only(|feature| used.contains(&parameter_of(&feature.name))));

        // An entity without events has empty windows, so something is always found.
        let values = self.read_columns(Columns::OfWindows { windows, now }, entity, memory).await?;
        Ok(LookedUp { values: names.into_iter().zip(values.unwrap_or_default()).collect(), unused })
    }

    async fn look_up_row(
        &self,
        caller: &Caller,
        RowLookup { name, map, key }: &RowLookup,
        used: &BTreeSet<String>,
        memory: &Reservation,
    ) -> Result<LookedUp> {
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

        let parameters: Vec<String> = columns.iter().map(|column| parameter_of(column)).collect();
        let columns = Columns::OfRow { map: view.map.id, names: columns };
        let values =
            self.read_columns(columns, key.clone(), memory).await?.ok_or_else(|| no_row(&view, key))?;
        row.values.extend(parameters.into_iter().zip(values));
        Ok(row)
    }

    /// Asks the row's primary until the request allows enough bytes. Returns `None` if there is no such row.
    async fn read_columns(
        &self,
        columns: Columns,
        key: Key,
        memory: &Reservation,
    ) -> Result<Option<Vec<Parameter>>> {
        let partition = self.grid.partition_of(&key);
        let mut request = ReadColumns { columns, key, max_bytes: SHORT_VALUES_BYTES };
        memory.take(COPIES * request.max_bytes)?;
        loop {
            let mut answer = ColumnValues::NoRow;
            gather(&self.grid, &request, [partition], |_, part| answer = part).await?;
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

/// The key of the window states that a lookup reads. Its `key` is a value of the entity's type, or the text
/// of one, for clients that do not know that type.
fn entity_of(windows: &EntityWindows, key: &Key) -> Result<Key> {
    let EntityWindows { name, entity_kind, .. } = windows;
    if key.affinity().is_some() {
        return Err(Error::invalid("an entity has no affinity").hint("give only its value"));
    }

    let entity = match (key.payload(), entity_kind) {
        (KeyRef::Str(text), _) => {
            entity_key(Scalar::Bytes(&parse_entity(&name.entity, *entity_kind, text)?))?
        }
        (value @ KeyRef::I64(_), Kind::I32 | Kind::I64) | (value @ KeyRef::Bytes(_), Kind::Bytes) => {
            entity_key(value.into())?
        }
        _ => None,
    };
    entity.ok_or_else(|| {
        Error::invalid(format!("{key} is not a valid value of `{}`, which is {entity_kind}", name.entity))
    })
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
