//! The view of a map under the candidate revision of one of its bindings (protocol rule 80).

use std::sync::Arc;

use embergrid_catalog::{Catalog, Map};
use embergrid_types::Result;

use super::MapView;
use crate::binding::TrafficSplit;

/// The candidate among the bindings of a map.
#[derive(Debug)]
pub struct CandidateView {
    /// The binding's name.
    pub name: Arc<str>,
    /// The candidate's revision.
    pub revision: u32,
    /// Its present [step](embergrid_catalog::Candidate::step).
    pub step: u32,
    /// The map as it would be after the promotion.
    pub view: Arc<MapView>,
    /// The rows that it serves; none in shadow.
    pub split: Option<TrafficSplit>,
}

impl CandidateView {
    pub(crate) fn compile(catalog: &Catalog, map: &Arc<Map>) -> Result<Option<CandidateView>> {
        let found = catalog.bindings_of(map.id).find_map(|stable| Some((stable, stable.candidate.as_ref()?)));
        let Some((stable, candidate)) = found else { return Ok(None) };
        Ok(Some(CandidateView {
            name: stable.name.as_str().into(),
            revision: candidate.binding.revision,
            step: candidate.step,
            view: Arc::new(MapView::compile(&catalog.with_promoted(stable, &candidate.binding), map)?),
            split: TrafficSplit::compile(candidate, map)?,
        }))
    }
}
