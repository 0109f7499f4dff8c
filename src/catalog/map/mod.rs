//! The definition of a map as the catalog stores it: its keys, schema, derived columns and expiry.
//!
//! Besides the columns that clients write, a map may have *derived* ones: *rolling features* (aggregates over
//! the earlier events of an entity, such as a card), *context* (values read from other partitions, each read
//! being a *section*), and computed columns. A derived column that leaves the definition is *retired*, and
//! *revived* if it returns, unless it has been *dropped* with its values. A *backfill* is the job that
//! computes added columns for the stored rows.
//!
//! Two operations on the rows of a map also keep state in the catalog. [`processor`] has the entry
//! processors, which are WebAssembly modules that change a row in place. [`purge`] tracks the removal of
//! erased rows and dropped maps from the logs and snapshots of all nodes. [`archive`] has the state of the
//! Parquet files in which a map keeps its old events.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

pub(crate) mod archive;
pub(crate) mod processor;
pub(crate) mod purge;

use std::{collections::BTreeSet, sync::Arc};

use embergrid_base::row::{
    Column, Expiry, Kind, Schema,
    enrichment::{Enrichment, Lookup, Windows},
    latest::Latest,
    rolling_file::{Feature, Rolling},
    schema_file::WhenFull,
};
use embergrid_definitions::{
    enrich::MapShape,
    expr::{Scope, Update},
};
use embergrid_types::{Digest, Error, KeyKind, MapId, Result, SchemaId, Timestamp};
use serde::{Deserialize, Serialize};

use self::archive::Archive;

/// A map of the cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Map {
    /// Its id, which is never reused: an entry for a dropped map cannot reach a new map of the same name.
    pub id: MapId,
    /// Its name.
    pub name: String,
    /// The name of the key, which is a column in files.
    pub key_name: Option<String>,
    /// The type of its keys; any type if none.
    pub key_kind: Option<KeyKind>,
    /// Whether its rows are indexed by their affinity, the part of the key that selects the partition.
    #[serde(default)]
    pub has_affinity_index: bool,
    /// The type of its values.
    pub kind: MapKind,
    /// The policy for writes at the memory limit.
    pub when_full: WhenFull,
    /// The limit of its rows and window states in the whole cluster, in bytes.
    #[serde(default)]
    pub max_memory: Option<u64>,
    /// Whether a change of how its rows are scored and decided needs a second approver.
    #[serde(default)]
    pub requires_approval: bool,
    /// Whether its spec says `events = true`. See [`is_event_map`](Self::is_event_map).
    pub events: bool,
    /// Its rolling features.
    pub rolling: Option<Rolling>,
    /// Its labels, context and computed columns.
    pub enrichment: Enrichment,
    /// The settings by which its rows expire.
    pub expiry: Expiry,
    /// Its archive, which keeps the events after they have left memory.
    pub archive: Option<Archive>,
    /// Whether an earlier definition had a `ttl` or a `max_idle`.
    pub had_expiry: bool,
    /// A fencing token that rises when an erasure has removed its rows. Partitions reject the results of jobs
    /// that know another definition of the map, so none brings an erased value back (protocol rule 95).
    pub erasures: u32,
    /// The time at which the last erasure had removed its rows. The snapshot of a table inserts no event up
    /// to then, because the table may still have the erased ones.
    pub erased_at: Option<Timestamp>,
    /// Set for a *latest map*, which holds the newest event of each entity of another map. It names that
    /// parent, whose `[rolling.latest]` defines it (protocol rule 101).
    pub latest_of: Option<MapId>,
    /// Set for a map that was restored under another name. It is the name of the original, also in a copy of
    /// a copy.
    pub copy_of: Option<String>,
    /// Set while an apply makes sure that the map is empty, so that anything may change. It is that apply's
    /// token, and the map rejects writes meanwhile.
    pub freeze: Option<u64>,
}

/// The type of a map's values.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MapKind {
    /// Opaque bytes.
    Plain,
    /// Rows with this schema, which also reads those of its earlier versions.
    Feature(Arc<Schema>),
}

impl Map {
    /// Whether its rows are events, which their first write fixes. Otherwise it is a state map, whose rows
    /// every write replaces.
    #[inline]
    pub fn is_event_map(&self) -> bool {
        self.events || self.rolling.is_some()
    }

    /// The features that are not retired: those of its own entity, then those of its sections.
    pub fn features(&self) -> impl Iterator<Item = &Feature> {
        let others = self.enrichment.windows().flat_map(Windows::active);
        self.rolling.iter().flat_map(Rolling::active).chain(others)
    }

    /// The lookups of other maps' windows that a replay can compute for stored rows. Without `[rolling]`
    /// there are none, because the rows have no event time.
    pub fn replayed_lookups(&self) -> impl Iterator<Item = &Lookup> {
        self.enrichment.lookups().filter(|lookup| lookup.entity.is_some() && self.rolling.is_some())
    }

    /// Whether its rows have values of windows, its own or another map's, that `job verify` can recompute.
    pub fn has_verifiable_windows(&self) -> bool {
        self.features().next().is_some() || self.replayed_lookups().next().is_some()
    }

    /// The name that it shares with its original and with all copies of that: see [`copy_of`](Self::copy_of).
    pub fn original_name(&self) -> &str {
        self.copy_of.as_deref().unwrap_or(&self.name)
    }

    /// Its `[rolling.latest]`.
    pub fn latest(&self) -> Option<&Latest> {
        self.rolling.as_ref()?.latest.as_ref()
    }

    /// Rejects a latest map as the target of a write, a job, a binding or a source, and a frozen map for the
    /// moment. The error does not name the parent, which the user may have no grant for.
    #[inline]
    pub fn check_writable(&self) -> Result<()> {
        if self.freeze.is_some() {
            let message = format!("the empty map `{}` is being redefined", self.name);
            return Err(Error::unavailable(message).hint(
                "retry; if the error persists, the change was interrupted: apply the map's definition again",
            ));
        }
        if self.latest_of.is_none() {
            return Ok(());
        }
        Err(Error::invalid(format!(
            "the map `{}` is read-only: it has the latest rows of another map",
            self.name
        ))
        .hint("write, score or erase in the map that names it under [rolling.latest]"))
    }

    /// The names of the derived columns that are neither hidden nor retired.
    pub fn active_columns(&self) -> BTreeSet<String> {
        let lookups = self.enrichment.lookups().flat_map(Lookup::column_names);
        self.backfillable_columns().chain(lookups).collect()
    }

    /// Rejects a definition that reads a retired column of this map. New rows have null there, and the map's
    /// spec lacks the column, so the definitions could not be applied to another cluster.
    pub(crate) fn check_not_retired(&self, name: &str) -> Result<()> {
        let is_derived = |column: &Column| column.is_derived && !column.is_hidden();
        let column = self.schema().and_then(|schema| schema.named(name));
        if !column.is_some_and(is_derived) || self.active_columns().contains(name) {
            return Ok(());
        }
        Err(Error::conflict(format!(
            "it reads the column `{name}`, which the definition of `{}` lacks",
            self.name
        ))
        .hint("keep that column for as long as anything reads it, or drop it together with its copies"))
    }

    /// The names of the active columns that a backfill can compute: features, the columns of static lookups
    /// and of [lookups of windows](Self::replayed_lookups), and computed columns.
    pub fn backfillable_columns(&self) -> impl Iterator<Item = String> + '_ {
        self.backfillable().map(|(name, _)| name)
    }

    /// The [backfillable columns](Self::backfillable_columns) that were added since an earlier state of the
    /// map, or since it was created.
    pub fn features_added(&self, since: Option<&Map>) -> Vec<String> {
        let Some(schema) = self.schema() else { return Vec::new() };

        // A column that has been revived or redefined has the name of an old one, but a later level.
        let earlier_level = match since {
            Some(earlier) if earlier.id == self.id => earlier.newest_addition(),
            _ => schema.history().ids()[0],
        };
        let added = self.backfillable().filter(|(name, revived_at)| {
            let since = schema.named(name).map(Column::since);
            since.max(*revived_at) > Some(earlier_level)
        });
        added.map(|(name, _)| name).collect()
    }

    /// Like [`level`](Self::level), but it also counts the revivals of the features of the map's own entity.
    fn newest_addition(&self) -> SchemaId {
        let features = self.rolling.iter().flat_map(|rolling| &rolling.features);
        features.filter_map(|feature| feature.revived_at).fold(self.level(), SchemaId::max)
    }

    /// The columns that were dropped since an earlier state of the map, among them those that were redefined.
    /// Hidden ones are left out.
    pub fn dropped_since(&self, earlier: &Map) -> Vec<&str> {
        let (Some(old), Some(new)) = (earlier.schema(), self.schema()) else { return Vec::new() };
        if earlier.id != self.id {
            return Vec::new();
        }
        let dropped = new.history().dropped_since(old.id()).filter(|column| !column.is_hidden());
        dropped.map(|column| column.name.as_str()).collect()
    }

    /// The name of each backfillable column, with the schema in which it was revived if it had been retired.
    fn backfillable(&self) -> impl Iterator<Item = (String, Option<SchemaId>)> + '_ {
        let features = self.features().map(|feature| (feature.name.clone(), feature.revived_at));
        let lookups =
            self.enrichment.lookups().filter(|lookup| lookup.is_static).chain(self.replayed_lookups());
        let copies = lookups.flat_map(|lookup| lookup.column_names().map(|name| (name, lookup.revived_at)));
        let computed =
            self.enrichment.active_computed().map(|column| (column.name.clone(), column.revived_at));
        features.chain(copies).chain(computed)
    }

    /// The map's *level*: the schema in which its last column was added or revived. A row that is written now
    /// counts in all features up to this level.
    pub fn level(&self) -> SchemaId {
        self.schema().map_or(SchemaId::default(), |schema| self.enrichment.level(schema))
    }

    /// The map as far as enrichment depends on it.
    pub fn shape(&self) -> MapShape<'_> {
        let schema = self.schema();
        let rolling = self.rolling.as_ref();
        MapShape { id: self.id, key: self.key_kind, schema, rolling, enrichment: &self.enrichment }
    }

    /// The names that a condition on its rows may use.
    pub fn scope(&self) -> Scope<'_> {
        match self.schema() {
            Some(schema) => Scope::feature(schema, self.key_kind).with_key_name(self.key_name.as_deref()),
            None => Scope::plain(self.key_kind),
        }
    }

    /// Parses `SET column = expression, ..` for its present schema. `now` is the value of `now()`.
    pub fn parse_update(&self, text: &str, now: Timestamp) -> Result<Update> {
        self.schema_to_update()?;
        Update::parse(text, &self.scope().with_now(Some(now)))
    }

    /// Whether its settings may have removed rows.
    pub fn may_have_lost_rows(&self) -> bool {
        self.had_expiry || self.expiry != Expiry::default() || self.when_full == WhenFull::Evict
    }

    /// The present schema, under which rows are written; none for a plain map.
    #[inline]
    pub fn schema(&self) -> Option<&Arc<Schema>> {
        match &self.kind {
            MapKind::Plain => None,
            MapKind::Feature(schema) => Some(schema),
        }
    }

    /// Whether it has a column that is not stored, whose value only the models of a write can read.
    #[inline]
    pub fn has_unstored_column(&self) -> bool {
        self.schema().is_some_and(|schema| schema.first_unstored().is_some())
    }

    /// The column of the event time: that of the rolling features, or else the only written timestamp apart
    /// from labels.
    pub fn time_column(&self) -> Option<usize> {
        let schema = self.schema()?;
        if let Some(rolling) = &self.rolling {
            return schema.column(&rolling.time);
        }

        let is_of_label = |name: &str| self.enrichment.label_of(schema, name).is_some();
        let mut times = schema.columns().iter().filter(|column| {
            column.kind == Kind::Timestamp && !column.is_generated() && !is_of_label(&column.name)
        });
        match (times.next(), times.next()) {
            (Some(only), None) => schema.column(&only.name),
            _ => None,
        }
    }

    /// A token for all that a client must know to encode keys and rows, and to order events. It is the same
    /// on all nodes of `cluster`, and on no others.
    pub fn layout(&self, cluster: u64) -> String {
        let id = self.id.0;
        let schema = self.schema().map_or(0, |schema| schema.id().0);
        let kind = self.key_kind.map_or(u8::MAX, |kind| kind as u8);
        let key = self.key_name.as_deref().unwrap_or_default();
        let time = self.rolling.as_ref().map_or("", |rolling| &rolling.time);

        // The length of the key's name keeps it apart from the name of the time column.
        let parts = format!("{cluster} {id} {schema} {kind} {} {key}{time}", key.len());
        let mut token = Digest::of(parts.as_bytes()).to_string();
        token.truncate(16);
        token
    }

    /// The schema for an update of columns, which a plain map rejects.
    pub fn schema_to_update(&self) -> Result<&Arc<Schema>> {
        self.schema().ok_or_else(|| {
            Error::invalid(format!("the map `{}` is plain: its values have no columns to update", self.name))
        })
    }
}
