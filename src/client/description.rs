//! The description of a map: schema and bindings.

use std::sync::Arc;

use super::score::Binding;
use crate::wire::{key_kind, present_schema, v1};
use embergrid_base::{
    row::{EventOrder, Expiry, Schema},
    types::{Error, KeyKind, MapId, Result},
};

/// The description of a map.
#[derive(Clone, Debug)]
pub struct Description {
    /// The map's id.
    pub id: MapId,
    /// Its name.
    pub name: String,
    /// The name of the key, if it has one.
    pub key_name: Option<String>,
    /// The kind of its keys; `None`: any.
    pub key_kind: Option<KeyKind>,
    /// The schema of new rows; `None` for a plain map.
    pub schema: Option<Arc<Schema>>,
    /// The bindings that score its rows.
    pub bindings: Vec<Arc<Binding>>,
    /// The columns that clients write and models read, by their index in the schema. A bulk write must name them all.
    pub model_inputs: Vec<usize>,
    /// When its rows expire.
    pub expiry: Expiry,
    /// The `[rolling]` section of its schema file, as TOML.
    pub rolling: Option<String>,
    /// The order in which bulk writes admit its rows, if it has that section.
    pub event_order: Option<EventOrder>,
    /// The former definitions of its bindings, which the lineage of rows may name.
    former: Vec<Arc<Binding>>,
}

/// The result of [`Client::create_map`](super::Client::create_map).
#[derive(Clone, Debug)]
pub struct Defined {
    /// The map as it is now.
    pub map: Description,
    /// What became of it.
    pub outcome: MapOutcome,
    /// If it was altered: a sentence for each change, with what holds for the rows and windows that exist.
    pub changes: Vec<String>,
}

/// What a definition has done to its map.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MapOutcome {
    /// There was no such map.
    Created,
    /// The map had another definition.
    Altered,
    /// The map had this definition.
    Unchanged,
}

impl MapOutcome {
    /// `created`, `altered` or `unchanged`.
    pub fn name(self) -> &'static str {
        match self {
            MapOutcome::Created => "created",
            MapOutcome::Altered => "altered",
            MapOutcome::Unchanged => "unchanged",
        }
    }
}

impl TryFrom<v1::MapDescription> for Defined {
    type Error = Error;

    fn try_from(mut wire: v1::MapDescription) -> Result<Self> {
        let outcome = match wire.outcome() {
            v1::MapOutcome::Created => MapOutcome::Created,
            v1::MapOutcome::Altered => MapOutcome::Altered,
            v1::MapOutcome::Unchanged => MapOutcome::Unchanged,
            v1::MapOutcome::Unspecified => {
                return Err(Error::internal("the node has not said what became of the map"));
            }
        };
        let changes = std::mem::take(&mut wire.changes);
        Ok(Defined { map: Description::new(wire)?, outcome, changes })
    }
}

impl Description {
    pub(super) fn new(wire: v1::MapDescription) -> Result<Self> {
        let schema = present_schema(&wire.schemas)?;
        let former = wire.bindings.iter().flat_map(|binding| &binding.former);
        let former = former.map(|former| Arc::new(Binding::new(former.clone()))).collect();
        Ok(Description {
            former,
            id: MapId(wire.id),
            name: wire.name,
            key_name: (!wire.key_name.is_empty()).then_some(wire.key_name),
            key_kind: key_kind(wire.key_kind)?,
            event_order: schema
                .as_ref()
                .zip(wire.event_time)
                .and_then(|(schema, time)| EventOrder::new(schema, &time)),
            schema,
            bindings: wire.bindings.into_iter().map(|binding| Arc::new(Binding::new(binding))).collect(),
            model_inputs: wire.model_inputs.into_iter().map(|column| column as usize).collect(),
            expiry: Expiry { ttl_ms: wire.ttl_ms, max_idle_ms: wire.max_idle_ms },
            rolling: wire.rolling,
        })
    }

    /// The schema. Fails for a plain map.
    pub fn require_schema(&self) -> Result<&Arc<Schema>> {
        self.schema.as_ref().ok_or_else(|| {
            Error::invalid(format!("the map `{}` is plain: its values are bytes, not rows", self.name))
                .hint("write bytes with `put_raw`, read them with `get_raw`")
        })
    }

    pub(super) fn binding(&self, id: u32) -> Option<&Arc<Binding>> {
        self.bindings.iter().chain(&self.former).find(|binding| binding.id.0 == id)
    }
}
