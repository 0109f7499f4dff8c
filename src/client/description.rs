//! The description of a map: what the client must know to encode its rows and to decode answers. That is
//! mainly the schema and the *bindings*, which say which model scores the rows into which columns. A map
//! handle caches the description, and fetches it again when an answer refers to something newer.
//!
//! Bulk loads need more of it. A map's *context* is the values that a write reads from elsewhere: other maps,
//! or *windows* (aggregates over recent events) of other entities, such as a merchant. Old rows that are
//! loaded as *history* get their context later, from a *backfill* job.

use std::{sync::Arc, time::Duration};

use embergrid_base::row::{Schema, label::time_columns};
use embergrid_types::{Error, KeyKind, MapId, Result, SchemaId};

use super::score::Binding;
use crate::wire::{key_kind, present_schema, v1};

/// The description of a map.
#[derive(Clone, Debug)]
pub struct Description {
    /// The cluster that the map belongs to.
    pub cluster: u64,
    /// The map's id in that cluster.
    pub id: MapId,
    /// Its name.
    pub name: String,
    /// The name of the key, if it has one.
    pub key_name: Option<String>,
    /// The type of its keys. `None` accepts any type.
    pub key_kind: Option<KeyKind>,
    /// The schema of new rows; `None` for a plain map.
    pub schema: Option<Arc<Schema>>,
    /// The bindings that score or decide its rows.
    pub bindings: Vec<Arc<Binding>>,
    /// The columns that clients write and models or rules read, by their index in the schema. A bulk write
    /// must name them all.
    pub model_inputs: Vec<usize>,
    /// The column of event times, by its index in the schema, if it has rolling features.
    pub event_time: Option<usize>,
    /// The allowed lateness of its events, if it has rolling features.
    pub lateness: Option<Duration>,
    /// The label columns, whose values become known only after a row was scored.
    pub labels: Vec<String>,
    /// Whether writes read windows of other entities, or other maps. If so, rows that are loaded as history
    /// need a backfill.
    pub has_context: bool,
    /// Whether it has an archive, which keeps its events after they have left memory.
    pub has_archive: bool,
    /// Whether a backfill was replaying its rows when it was described.
    pub(super) is_replaying: bool,
    /// The labels and their times, by their index in the schema.
    pub(super) label_columns: Vec<usize>,
    /// The derived columns that a row of history may bring.
    pub(super) history_columns: Vec<usize>,
    /// The columns of the times at which context windows count a row.
    pub(super) window_times: Vec<usize>,
    /// The entities whose windows a new row reads or counts in.
    pub(super) window_columns: Vec<v1::WindowColumn>,
    entities: Vec<v1::EntityDescription>,
    /// The former definitions of its bindings, which the lineage of rows may name.
    former: Vec<Arc<Binding>>,
}

impl Description {
    pub(super) fn new(wire: v1::MapDescription) -> Result<Self> {
        let schema = present_schema(&wire.schemas)?;
        let former = wire.bindings.iter().flat_map(|binding| &binding.former);
        let former = former.map(|former| Arc::new(Binding::new(former.clone()))).collect();

        let label_names = wire
            .labels
            .iter()
            .flat_map(|label| time_columns(label).map(|(name, _)| name))
            .chain(wire.labels.iter().cloned());
        let label_columns = label_names.filter_map(|name| schema.as_ref()?.column(&name)).collect();

        Ok(Description {
            former,
            label_columns,
            cluster: wire.cluster,
            id: MapId(wire.id),
            name: wire.name,
            key_name: (!wire.key_name.is_empty()).then_some(wire.key_name),
            key_kind: key_kind(wire.key_kind)?,
            event_time: wire.event_time.and_then(|time| schema.as_ref()?.column(&time)),
            schema,
            bindings: wire.bindings.into_iter().map(|binding| Arc::new(Binding::new(binding))).collect(),
            model_inputs: indices(&wire.model_inputs),
            lateness: wire.lateness_ms.map(Duration::from_millis),
            labels: wire.labels,
            has_context: wire.has_context,
            has_archive: wire.has_archive,
            is_replaying: wire.is_replaying,
            history_columns: indices(&wire.history_columns),
            window_times: indices(&wire.window_times),
            window_columns: wire.window_columns,
            entities: wire.entities,
        })
    }

    pub(super) fn identity(&self) -> v1::MapIdentity {
        v1::MapIdentity { cluster: self.cluster, id: self.id.0 }
    }

    /// The id of the schema; none for a plain map.
    pub fn schema_id(&self) -> Option<SchemaId> {
        self.schema.as_ref().map(|schema| schema.id())
    }

    /// The schema. Fails for a plain map.
    pub fn require_schema(&self) -> Result<&Arc<Schema>> {
        self.schema.as_ref().ok_or_else(|| {
            Error::invalid(format!("the map `{}` is plain: its values are bytes, not rows", self.name))
                .hint("write bytes with `put_raw`, read them with `get_raw`")
        })
    }

    /// The bindings that have a model.
    pub fn scoring_bindings(&self) -> impl Iterator<Item = &Arc<Binding>> {
        self.bindings.iter().filter(|binding| !binding.model.is_empty())
    }

    pub(super) fn binding(&self, id: u32) -> Option<&Arc<Binding>> {
        self.bindings.iter().chain(&self.former).find(|binding| binding.id.0 == id)
    }

    /// The entities of its context windows.
    pub fn context_entities(&self) -> impl Iterator<Item = &str> {
        self.entities.iter().filter_map(|entity| entity.name.as_deref())
    }

    /// An entity of the context or, without a name, that of the rolling features.
    pub(super) fn entity(&self, name: Option<&str>) -> Option<&v1::EntityDescription> {
        self.entities.iter().find(|known| known.name.as_deref() == name)
    }
}

fn indices(columns: &[u32]) -> Vec<usize> {
    columns.iter().map(|column| *column as usize).collect()
}
