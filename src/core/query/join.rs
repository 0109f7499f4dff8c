//! `JOIN windows('MAP.ENTITY')`: appends to each row the features of the entity whose value is the row's key.
//!
//! The join is local. A value has the same placement hash as a key, as an affinity and as the key of a window
//! state, so a row without an affinity shares its partition with the windows of its key (protocol rule 84).
//!
//! The [`Join`] stands between a scan and its plan. It drops the rows that fail the terms of `WHERE` which
//! read no feature, and packs each of the others again, with the features that the statement reads as further
//! columns. The plan and its models see only these *joined rows*, which are never stored or sent.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::sync::Arc;

use embergrid_base::row::{Column, Editor, Kind, Schema, entity_key};
use embergrid_catalog::Map;
use embergrid_definitions::expr::{JoinedFeature, ParsedJoin, RowInput, Select, StepBudget};
use embergrid_types::{Error, KeyKind, KeyRef, Result, Timestamp, affinity_of};

use super::{EntityWindows, WindowTable, plan::in_row};
use crate::{
    filter::read_scanned,
    store::{Parts, Record},
};

/// The steps for packing one column of a joined row.
const COLUMN_STEPS: usize = 20;
/// The bytes of a row that one step copies.
const BYTES_PER_STEP: usize = 4;
/// An estimate of the memory for one column of the joined rows, or for the plan of one feature.
const COLUMN_BYTES: usize = 512;

/// The joins of a statement, compiled for one definition of each map.
#[derive(Debug)]
pub struct Join {
    select: Arc<Select>,
    /// The schema that reads the stored rows.
    stored: Arc<Schema>,
    /// The schema of the joined rows. It has the id of `stored`, for which the expressions were compiled.
    pub(super) schema: Arc<Schema>,
    /// The windows of each join, with only the features that the statement reads.
    windows: Vec<EntityWindows>,
    /// For each of `windows`, the column of each of its features in the joined rows.
    columns: Vec<Vec<usize>>,
    now: Timestamp,
}

/// The features that a statement over `map` may name. `joined` has the windows of each of its `joins`.
///
/// # Errors
/// `invalid` if the rows of the map are not stored with one of the windows.
pub(super) fn features_of<'a>(
    map: &Map,
    joins: &'a [ParsedJoin],
    joined: &'a [Arc<EntityWindows>],
) -> Result<Vec<JoinedFeature<'a>>> {
    let mut features = Vec::new();
    for (ParsedJoin { qualifier, follows_subquery, .. }, windows) in joins.iter().zip(joined) {
        check_placement(map, windows)
            .map_err(|error| error.within(format_args!("JOIN windows('{}')", windows.name)))?;
        for feature in windows.features() {
            features.push(JoinedFeature {
                qualifier,
                name: &feature.name,
                kind: feature.kind,
                follows_subquery: *follows_subquery,
            });
        }
    }
    Ok(features)
}

/// Rejects a map whose keys are not values of the entity, or do not choose the partitions of its rows.
fn check_placement(map: &Map, windows: &EntityWindows) -> Result<()> {
    let EntityWindows { name, entity_kind, .. } = windows;
    let reject = |fault: String| {
        let key_type = if *entity_kind == Kind::I32 { Kind::I64 } else { *entity_kind };
        Err(Error::invalid(format!("the map `{}` {fault}", map.name)).hint(format!(
            "query a map with columns that has one row for each `{}`: its key has the type {key_type}, and no \
             affinity",
            name.entity
        )))
    };

    let Some(schema) = map.schema() else { return reject("is plain".to_owned()) };
    if schema.affinity().is_some() {
        return reject(
            "has an affinity, so its rows are not stored with the windows of their keys".to_owned(),
        );
    }

    match (map.key_kind, entity_kind) {
        (Some(KeyKind::I64), Kind::I32 | Kind::I64)
        | (Some(KeyKind::Str), Kind::Str)
        | (Some(KeyKind::Bytes), Kind::Bytes) => Ok(()),
        (Some(_), _) => {
            reject(format!("has {} keys, but the entity is {entity_kind}", Kind::of_key(map.key_kind)))
        }
        (None, _) => reject("declares no type for its keys".to_owned()),
    }
}

impl Join {
    /// Compiles the joins of a statement that was compiled with the [features of](features_of) `joined`.
    ///
    /// # Errors
    /// `invalid` if the joined rows would have too many columns.
    pub(super) fn new(
        select: &Arc<Select>,
        stored: &Arc<Schema>,
        joined: &[Arc<EntityWindows>],
        now: Timestamp,
    ) -> Result<Join> {
        let stored_columns = stored.columns().len();
        let mut added = Vec::new();
        let mut windows = Vec::new();
        let mut columns = Vec::new();

        // The statement numbers the features of all its joins in one sequence.
        let mut numbers = 0..;
        for all in joined {
            let mut used = Vec::new();
            let mut filled = Vec::new();
            for (feature, number) in all.features().zip(&mut numbers) {
                if let Some(place) = select.joined.iter().position(|read| *read == number) {
                    used.push(feature.column);
                    filled.push(stored_columns + place);
                    added.push((place, feature.kind));
                }
            }
            windows.push(all.only(|feature| used.contains(&feature.column)));
            columns.push(filled);
        }

        // Two joins may have features of the same name. Nothing reads these columns by name.
        added.sort_by_key(|(place, _)| *place);
        let added =
            added.iter().map(|(place, kind)| Column::derived(format!("joined feature {place}"), *kind));
        let schema = Schema::new(stored.id(), stored.columns().iter().cloned().chain(added).collect())
            .map_err(|error| error.within("with the joined features"))?;

        Ok(Join {
            select: select.clone(),
            stored: stored.clone(),
            schema: schema.into(),
            windows,
            columns,
            now,
        })
    }

    /// The windows of each join, with only the features that the statement reads.
    pub fn windows(&self) -> &[EntityWindows] {
        &self.windows
    }

    /// An estimate of its memory, in bytes.
    pub fn bytes(&self) -> usize {
        COLUMN_BYTES * (self.schema.columns().len() + self.select.joined.len())
    }

    /// The joined row of a stored one, or `None` if the stored columns already fail `WHERE`. `tables` has the
    /// row's partition of the tables of each of the [windows](Self::windows).
    ///
    /// # Errors
    /// `invalid`, with the row's key, if the condition fails, the key has an affinity or the joined row is
    /// too long. `unavailable` if the row has a later schema than the join.
    pub fn apply(
        &self,
        tables: &[Vec<WindowTable>],
        record: &Record,
        steps: &StepBudget,
    ) -> Result<Option<Record>> {
        let key = KeyRef::from_packed(record.key())?;
        let row = read_scanned(&self.stored, record)?;

        let join = || -> Result<Option<Record>> {
            if let Some(filter) = &self.select.filter
                && !filter.matches(&RowInput::row(row, key, steps))?
            {
                return Ok(None);
            }

            // A client may give any key an affinity. The windows are then in another partition, and would
            // seem to be empty.
            if affinity_of(record.key()).is_some() {
                return Err(Error::invalid("its key has an affinity, so it is not stored with its windows")
                    .hint("write the row without an affinity"));
            }
            let entity = entity_key(key.into())?.ok_or_else(|| Error::internal("its key is no entity"))?;

            steps.spend((COLUMN_STEPS * self.schema.columns().len() + record.size() / BYTES_PER_STEP) as u64);
            let mut joined = Editor::repack(&self.schema, row)?;
            for ((windows, columns), tables) in self.windows.iter().zip(&self.columns).zip(tables) {
                windows.read(tables, &entity, self.now, steps, |index, value| {
                    joined.set(columns[index], value)
                })?;
            }

            // The rest of the record stays, because `__model` reads which versions have scored the row.
            let value = joined.finish()?;
            Ok(Some(Record::new(&Parts { value: &value, ..record.parts() })))
        };
        join().map_err(|error| in_row(key, error))
    }
}
