//! `[rolling.latest]`, compiled: the key and the row that an event has in the latest map.

use std::sync::Arc;

use embergrid_base::row::{Editor, RowRef, Scalar, Schema, entity_key, latest::SILENT, with_scores};
use embergrid_catalog::{Catalog, Map};
use embergrid_types::{Error, Key, KeyKind, KeyRef, MapId, Result};

use crate::partition::request::Ttl;

/// The column of the event time in every latest map.
const TIME: usize = 0;

/// The projection of a map's events onto its latest map.
#[derive(Debug)]
pub(crate) struct LatestPlan {
    /// The latest map.
    pub(crate) map: MapId,
    /// The time from an event to its entity's silence or, in a map without [`SILENT`], to the removal of its
    /// row.
    pub(crate) first_expiry: Option<Ttl>,
    /// The time from the silence to that removal, in milliseconds.
    pub(crate) kept_silent_ms: Option<u64>,
    has_integer_keys: bool,
    schema: Arc<Schema>,
    /// For each column of the latest map, the one of the parent that it copies; none for [`SILENT`].
    sources: Vec<Option<usize>>,
}

impl LatestPlan {
    /// None for a map without `[rolling.latest]`.
    pub(super) fn compile(catalog: &Catalog, parent: &Map) -> Result<Option<Self>> {
        let Some(latest) = parent.latest() else { return Ok(None) };
        let map = catalog.map(&latest.map)?;
        let (from, schema) =
            parent.schema().zip(map.schema()).ok_or_else(|| Error::internal("a latest map is plain"))?;
        let source = |name: &str| (name != SILENT).then(|| from.require(name)).transpose();
        Ok(Some(LatestPlan {
            map: map.id,
            first_expiry: latest.silent_after_ms.or(latest.forget_after_ms).map(|ms| Ttl { ms }),
            kept_silent_ms: latest
                .forget_after_ms
                .zip(latest.silent_after_ms)
                .map(|(forget, silent)| forget.saturating_sub(silent)),
            has_integer_keys: map.key_kind == Some(KeyKind::I64),
            sources: schema.columns().iter().map(|column| source(&column.name)).collect::<Result<_>>()?,
            schema: schema.clone(),
        }))
    }

    /// The key of an entity's latest row, from the affinity of its events. Both have the same placement hash.
    pub(crate) fn key_of(&self, entity: &[u8]) -> Option<Key> {
        let text = str::from_utf8(entity).ok()?;
        match self.has_integer_keys {
            true => text.parse::<i64>().ok().map(Key::from),
            false => Key::new(KeyRef::Str(text), None).ok(),
        }
    }

    /// The key of the window state of the entity that has this latest row.
    pub(crate) fn entity_of(key: &Key) -> Option<Key> {
        entity_key(key.payload().into()).ok()?
    }

    /// The event time of a packed latest row, in milliseconds since the Unix epoch.
    pub(crate) fn time(&self, row: &[u8]) -> Option<i64> {
        RowRef::trusted(&self.schema, row).ok()?.i64(TIME)
    }

    /// The value of [`SILENT`] in a packed latest row; null if it has none.
    pub(crate) fn silent<'a>(&'a self, row: &'a [u8]) -> Scalar<'a> {
        let row = RowRef::trusted(&self.schema, row).ok();
        row.zip(self.schema.column(SILENT)).map_or(Scalar::Null, |(row, at)| row.value(at))
    }

    /// A packed latest row with [`SILENT`] set; none if the map lacks that column.
    pub(crate) fn flagged(&self, row: &[u8]) -> Option<Vec<u8>> {
        with_scores(&self.schema, row, &[(self.schema.column(SILENT)?, Scalar::Bool(true))]).ok()
    }

    /// Packs the latest row of an event. A value that the event lacks, or a stale score, is missing there
    /// (protocol rule 78).
    pub(crate) fn project(&self, event: RowRef<'_>, silent: Scalar<'_>) -> Result<Vec<u8>> {
        let mut row = Editor::blank(&self.schema);
        for (at, source) in self.sources.iter().enumerate() {
            row.set(at, source.map_or(silent, |source| event.value(source)))?;
            row.mark(
                source.is_some_and(|source| event.lacks(source) || event.is_stale(source)).then_some(at),
            );
        }
        row.finish()
    }
}
