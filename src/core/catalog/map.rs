//! The definition of maps.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::WhenFull;
use crate::enrich::MapShape;
use embergrid_base::{
    row::{
        Expiry, Schema,
        enrichment::Enrichment,
        rolling_file::{Feature, Rolling},
    },
    types::{KeyKind, MapId},
};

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
    /// The type of its values.
    pub kind: MapKind,
    /// The policy for writes at the memory limit.
    pub when_full: WhenFull,
    /// Its rolling features.
    pub rolling: Option<Rolling>,
    /// Its labels, context and computed columns.
    pub enrichment: Enrichment,
    /// When its rows expire.
    pub expiry: Expiry,
    /// Whether an earlier definition had a `ttl` or a `max_idle`.
    pub had_expiry: bool,
}

/// The type of a map's values.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MapKind {
    /// Opaque bytes.
    Plain,
    /// Rows with a schema.
    Feature {
        /// All versions of the schema, oldest first, never empty. The last one can read rows of all versions.
        schemas: Vec<Arc<Schema>>,
    },
}

impl Map {
    /// The names of the rolling features that were added since an earlier state of the map, or since it was created. Retired
    /// ones are left out.
    pub fn features_added(&self, since: Option<&Map>) -> Vec<String> {
        let (MapKind::Feature { schemas }, Some(rolling)) = (&self.kind, &self.rolling) else {
            return Vec::new();
        };
        let earlier =
            since.filter(|earlier| earlier.id == self.id).and_then(|earlier| earlier.rolling.as_ref());
        let is_added = |feature: &&Feature| {
            feature.revived_at.is_some()
                || schemas.first().is_some_and(|first| first.column(&feature.name).is_none())
        };
        let later = rolling.features.iter().skip(earlier.map_or(0, |earlier| earlier.features.len()));
        later
            .filter(|feature| !feature.is_retired)
            .filter(is_added)
            .map(|feature| feature.name.clone())
            .collect()
    }

    /// The map as far as enrichment depends on it.
    pub fn shape(&self) -> MapShape<'_> {
        let (schema, rolling) = (self.schema(), self.rolling.as_ref());
        MapShape { id: self.id, key: self.key_kind, schema, rolling, enrichment: &self.enrichment }
    }

    /// Whether its settings may have removed rows, whose events a recompute would miss.
    pub fn may_have_lost_rows(&self) -> bool {
        self.had_expiry || self.expiry != Expiry::default() || self.when_full == WhenFull::Evict
    }

    /// The present schema, under which rows are written; none for a plain map.
    pub fn schema(&self) -> Option<&Arc<Schema>> {
        match &self.kind {
            MapKind::Plain => None,
            MapKind::Feature { schemas } => schemas.last(),
        }
    }
}
