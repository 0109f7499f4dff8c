//! Compiles the labels, the context and the computed columns of a map.

use std::sync::Arc;

use embergrid_base::{
    row::{Schema, enrichment::Enrichment, rolling_file::Rolling},
    types::{KeyKind, MapId, Result},
};

use super::Enricher;

/// A map as far as enrichment depends on it.
#[derive(Clone, Copy, Debug)]
pub struct MapShape<'a> {
    /// Its id.
    pub id: MapId,
    /// The type of its keys; any type if none.
    pub key: Option<KeyKind>,
    /// Its schema; none for a plain map.
    pub schema: Option<&'a Arc<Schema>>,
    /// Its rolling features.
    pub rolling: Option<&'a Rolling>,
    /// Its labels, context and computed columns.
    pub enrichment: &'a Enrichment,
}

/// The schema with the columns that enrichment adds.
pub fn with_columns() {
    todo!()
}

impl Enricher {
    /// Compiles the enrichment of a map whose schema has its columns; none if it has none. `other` finds a map by its name.
    pub fn compile<'a>(
        map: MapShape<'_>,
        _partitions: u16,
        _other: &dyn Fn(&str) -> Result<MapShape<'a>>,
    ) -> Result<Option<Enricher>> {
        if map.enrichment.is_empty() { Ok(None) } else { todo!() }
    }
}
