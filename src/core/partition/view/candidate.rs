//! The view of a map under the candidate revision of one of its bindings (protocol rule 80).
//!
//! A *binding* ties a model to a map, and a *view* is the compiled form of the map with its bindings. During
//! a rollout, a binding has a *candidate* revision beside its stable one. The map is then compiled a second
//! time, as if the candidate had been promoted. As a *canary*, the candidate serves a share of the writes,
//! which use that view throughout. As a *shadow* it serves none, and is only compared with the stable
//! revision.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::sync::Arc;

use embergrid_base::row::RowRef;
use embergrid_catalog::{Catalog, Map};
use embergrid_definitions::expr::Value;
use embergrid_types::Result;

use super::MapView;
use crate::{
    binding::{RolloutLabel, TrafficSplit},
    store::Record,
};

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
    /// Selects the rows that it serves as a canary. `None` for a shadow.
    pub split: Option<TrafficSplit>,
    /// The label that judges it and the stable revision, if its `[rollout]` names one.
    pub label: Option<RolloutLabel>,
}

impl CandidateView {
    /// Compiles the candidate of a map. Returns `None` if none of its bindings has one.
    pub(crate) fn compile(catalog: &Catalog, map: &Arc<Map>) -> Result<Option<CandidateView>> {
        let found = catalog.bindings_of(map.id).find_map(|stable| Some((stable, stable.candidate.as_ref()?)));
        let Some((stable, candidate)) = found else { return Ok(None) };

        let promoted = catalog.with_promoted(stable, &candidate.binding);
        Ok(Some(CandidateView {
            name: stable.name.as_str().into(),
            revision: candidate.binding.revision,
            step: candidate.step,
            view: Arc::new(MapView::compile(&promoted, map)?),
            split: TrafficSplit::compile(candidate, map)?,
            label: RolloutLabel::compile(catalog, map, stable, &candidate.binding)?,
        }))
    }

    /// The value of that label, if the row `new` has one and the row `old` that it replaces had none. So a
    /// row is not judged again when its label is repeated or corrected.
    pub(crate) fn arrived_label(&self, old: Option<&Record>, new: &Record) -> Option<Value<'static>> {
        let column = self.label.as_ref()?.column;
        let schema = self.view.map.schema()?;
        let label_of = |record: &Record| {
            let value = RowRef::trusted(schema, record.value()).ok()?.value(column);
            (!value.is_null() && value.is_finite()).then(|| Value::from(value).into_owned())
        };

        if old.and_then(label_of).is_some() { None } else { label_of(new) }
    }
}
