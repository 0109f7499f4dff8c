//! The definitions that a [`MapView`](super::MapView) is compiled from. While they stay the same, later views
//! share it.

use std::sync::Arc;

use embergrid_base::row::enrichment::Section;
use embergrid_catalog::{Binding, Catalog, Map, ModelVersion};
use embergrid_types::Result;

/// Everything that compiling one map reads of a catalog.
#[derive(Debug, PartialEq)]
pub(super) struct Dependencies {
    /// The cluster, which also fixes the number of partitions.
    cluster: u64,
    /// The map, those that it looks up, and its latest map.
    maps: Vec<Arc<Map>>,
    /// The map's bindings, with their candidates.
    bindings: Vec<Arc<Binding>>,
    models: Vec<Arc<ModelVersion>>,
    /// The retired columns that hold the outcomes of decisions, according to the revision log.
    pub(super) retired_outcomes: Vec<usize>,
}

impl Dependencies {
    pub(super) fn of(catalog: &Catalog, map: &Arc<Map>) -> Result<Self> {
        // A retired lookup may name a dropped map.
        let looked_up = map.enrichment.sections.iter().filter_map(|section| match section {
            Section::Lookup(lookup) => catalog.map(&lookup.map).ok(),
            Section::Windows(_) => None,
        });
        let latest = map.latest().and_then(|latest| catalog.map(&latest.map).ok());
        let bindings = Vec::from_iter(catalog.bindings_of(map.id).cloned());
        let mut models = Vec::new();
        for binding in &bindings {
            models.extend(catalog.model_of(binding)?.cloned());
            if let Some(candidate) = &binding.candidate {
                models.extend(catalog.model_of(&candidate.binding)?.cloned());
            }
        }
        Ok(Dependencies {
            cluster: catalog.cluster,
            maps: std::iter::once(map).chain(looked_up).chain(latest).cloned().collect(),
            bindings,
            models,
            retired_outcomes: super::retired_outcomes(catalog, map),
        })
    }
}
