//! Lets a load go on when its map gains a column.
//!
//! Nodes refuse rows that were packed under the former schema as `outdated`. The loader then adopts the new
//! schema, and packs its rows again with a null in the new column, like the rows stored before. A batch over
//! HTTP behaves the same.

use std::sync::Arc;

use embergrid_base::{
    load::LoadInput,
    row::{RowRef, Schema, added_since, with_scores, written_under},
};
use embergrid_types::SchemaId;

use crate::{Map, wire::v1::op::Verb};

/// Converts the rows of a load to a later schema. The default repacks nothing.
#[derive(Debug, Default)]
pub(super) struct Repacker {
    /// The schema under which the load began. Rows of an older one would erase a column, and stay outdated.
    opened: Option<SchemaId>,
    /// The later schema that rows are sent under.
    target: Option<Arc<Schema>>,
}

impl Repacker {
    /// With an idempotency key it repacks nothing, because a row must stay the same request. Nor does it for
    /// a stream, which might go on erasing the column indefinitely.
    pub(super) fn new(map: &Map, input: LoadInput) -> Self {
        let opened = map.description().schema.as_ref().map(|schema| schema.id());
        let may_repack = input != LoadInput::Stream && !map.has_idempotency_key();
        Repacker { opened: if may_repack { opened } else { None }, target: None }
    }

    /// Adopts the map's present schema. False if that is no newer, or a model or a rule would read a null in
    /// a new column.
    pub(super) async fn follow(&mut self, map: &Map) -> bool {
        let Some(opened) = self.opened else { return false };
        let Ok(present) = map.refresh().await else { return false };

        let sent = self.target.as_ref().map_or(opened, |schema| schema.id());
        let fits = present.schema.as_ref().is_some_and(|schema| {
            schema.id() > sent && !added_since(schema, opened).any(|at| present.model_inputs.contains(&at))
        });
        if fits {
            self.target.clone_from(&present.schema);
        }
        fits
    }

    /// The operations under the adopted schema; none before one is adopted.
    pub(super) fn repack<'a>(&self, verbs: impl Iterator<Item = &'a Verb>) -> Option<Vec<Verb>> {
        let schema = self.target.as_ref()?;
        let repack = |mut verb| {
            if let Verb::Put(put) = &mut verb
                && written_under(&put.value) == self.opened
                && RowRef::new(schema, &put.value).is_ok()
                && let Ok(row) = with_scores(schema, &put.value, &[])
            {
                put.value = row.into();
            }
            verb
        };
        Some(verbs.cloned().map(repack).collect())
    }
}
