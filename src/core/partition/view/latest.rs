//! The compiled form of `[rolling.latest]`: the key and the row that an event has in the latest map (protocol
//! rule 101).
//!
//! A *latest map* is a read-only map with one row for each entity of its *parent* map. That row copies some
//! columns of the entity's newest event. If no event follows for `silent_after`, the row's column [`SILENT`]
//! turns true. After `forget_after`, the row is removed. Both times count from the event, and both are
//! optional.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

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
    /// The time from an event until its entity falls silent or, in a map without [`SILENT`], until its row is
    /// removed.
    pub(crate) first_expiry: Option<Ttl>,
    /// The time from the silence until the row is removed, in milliseconds.
    pub(crate) kept_silent_ms: Option<u64>,
    /// Whether the keys of the latest map are integers, and not text.
    has_integer_keys: bool,
    /// The schema of the latest map.
    schema: Arc<Schema>,
    /// For each column of the latest map, the column of the parent that it copies. `None` for [`SILENT`].
    sources: Vec<Option<usize>>,
}

impl LatestPlan {
    /// Compiles the latest map of `parent`. Returns `None` if it has no `[rolling.latest]`.
    pub(super) fn compile(catalog: &Catalog, parent: &Map) -> Result<Option<Self>> {
        let Some(latest) = parent.latest() else { return Ok(None) };
        let map = catalog.map(&latest.map)?;
        let no_schema = || Error::internal("a latest map is plain");
        let parent_schema = parent.schema().ok_or_else(no_schema)?;
        let schema = map.schema().ok_or_else(no_schema)?;

        let mut sources = Vec::new();
        for column in schema.columns() {
            let source =
                if column.name == SILENT { None } else { Some(parent_schema.require(&column.name)?) };
            sources.push(source);
        }

        let kept_silent_ms = match (latest.forget_after_ms, latest.silent_after_ms) {
            (Some(forget_ms), Some(silent_ms)) => Some(forget_ms.saturating_sub(silent_ms)),
            _ => None,
        };
        Ok(Some(LatestPlan {
            map: map.id,
            first_expiry: latest.silent_after_ms.or(latest.forget_after_ms).map(|ms| Ttl { ms }),
            kept_silent_ms,
            has_integer_keys: map.key_kind == Some(KeyKind::I64),
            sources,
            schema: schema.clone(),
        }))
    }

    /// The key of an entity's latest row. `entity` is the *affinity* of its events, the part of their keys
    /// that determines their partition. The result has the same placement hash, so the latest row is in that
    /// partition too.
    pub(crate) fn key_of(&self, entity: &[u8]) -> Option<Key> {
        let text = str::from_utf8(entity).ok()?;
        if self.has_integer_keys {
            text.parse::<i64>().ok().map(Key::from)
        } else {
            Key::new(KeyRef::Str(text), None).ok()
        }
    }

    /// The key of an entity's window state, the summary of its recent events, given the key of its latest
    /// row.
    pub(crate) fn entity_of(key: &Key) -> Option<Key> {
        entity_key(key.payload().into()).ok()?
    }

    /// The event time of a packed latest row, in milliseconds since the Unix epoch.
    pub(crate) fn time(&self, row: &[u8]) -> Option<i64> {
        RowRef::trusted(&self.schema, row).ok()?.i64(TIME)
    }

    /// The value of [`SILENT`] in a packed latest row. It is null if the map lacks that column.
    pub(crate) fn silent<'a>(&'a self, row: &'a [u8]) -> Scalar<'a> {
        let Ok(row) = RowRef::trusted(&self.schema, row) else { return Scalar::Null };
        match self.schema.column(SILENT) {
            Some(column) => row.value(column),
            None => Scalar::Null,
        }
    }

    /// A packed latest row with [`SILENT`] set to true. `None` if the map lacks that column.
    pub(crate) fn flagged(&self, row: &[u8]) -> Option<Vec<u8>> {
        with_scores(&self.schema, row, &[(self.schema.column(SILENT)?, Scalar::Bool(true))]).ok()
    }

    /// Packs the latest row of an event, with this value for [`SILENT`].
    pub(crate) fn project(&self, event: RowRef<'_>, silent: Scalar<'_>) -> Result<Vec<u8>> {
        let mut row = Editor::blank(&self.schema);
        for (column, source) in self.sources.iter().enumerate() {
            let Some(source) = *source else {
                row.set(column, silent)?;
                continue;
            };
            row.set(column, event.value(source))?;

            // A value that the event lacks, or a score whose inputs have changed, gets the missing flag. A
            // rule that reads it then falls back instead of trusting it (protocol rule 78).
            if event.lacks(source) || event.is_stale(source) {
                row.mark([column]);
            }
        }
        row.finish()
    }
}
