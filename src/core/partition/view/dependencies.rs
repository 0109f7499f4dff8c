//! The definitions that a [`MapView`](super::MapView) is compiled from.
//!
//! A node compiles each version of the catalog into a *view*, but most changes of the catalog leave most maps
//! alone. So each compiled map remembers its [`Dependencies`], and the next version of the view shares it
//! while these compare as equal.

use std::sync::Arc;

use embergrid_base::row::enrichment::Section;
use embergrid_catalog::{Binding, Catalog, Map, ModelVersion};
use embergrid_types::Result;

/// Everything in a catalog that the compilation of one map reads. If something is missing here, a change of
/// it leaves an outdated view in use.
#[derive(Debug, PartialEq)]
pub(super) struct Dependencies {
    /// The cluster, which also fixes the number of partitions.
    cluster: u64,
    /// The map, those that it looks up, and its latest map, which has the newest event of each entity.
    maps: Vec<Arc<Map>>,
    /// The bindings that tie models to the map, with the candidate revisions that are being rolled out.
    bindings: Vec<Arc<Binding>>,
    /// The model versions that those bindings and candidates run.
    models: Vec<Arc<ModelVersion>>,
    /// The columns in which earlier revisions of bindings have stored the outcomes of decisions, and that no
    /// binding fills any more.
    pub(super) retired_outcomes: Vec<usize>,
}

impl Dependencies {
    pub(super) fn of(catalog: &Catalog, map: &Arc<Map>) -> Result<Self> {
        // A lookup of a map that is not found is no error: a retired lookup may name a dropped map.
        let looked_up = map.enrichment.sections.iter().filter_map(|section| match section {
            Section::Lookup(lookup) => catalog.map(&lookup.map).ok(),
            Section::Windows(_) | Section::Dropped => None,
        });
        let latest = map.latest().and_then(|latest| catalog.map(&latest.map).ok());

        let bindings: Vec<_> = catalog.bindings_of(map.id).cloned().collect();
        let mut models = Vec::new();
        for binding in &bindings {
            if let Some(model) = catalog.model_of(binding)? {
                models.push(model.clone());
            }
            if let Some(candidate) = &binding.candidate
                && let Some(model) = catalog.model_of(&candidate.binding)?
            {
                models.push(model.clone());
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
