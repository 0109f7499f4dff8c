//! What serves the protected maps, as a value that can be compared between two catalogs.
//!
//! A protected map depends on the maps that it looks up, and a latest map on its parent, transitively. What
//! serves is the definition of all those maps, and of each of their bindings the stable revision and a
//! candidate that takes traffic, with the model versions that they resolve to.
//!
//! A map counts as a whole, also with the columns and settings that no rule reads. So a new setting is
//! covered without a change here, and `requires_approval` protects itself. Rows do not count.

use std::collections::{BTreeMap, BTreeSet};

use embergrid_api::resource::{
    Spec,
    binding::{BindingSpec, Target},
    map::MapSpec,
    rollout::Percent,
};
use embergrid_types::{Digest, MapId};
use serde::{Deserialize, Serialize};

use crate::{
    binding::{
        Binding,
        quantity::Quantity,
        rollout::{Candidate, differ_only_in_rules},
    },
    map::Map,
    model::VersionProvenance,
    state::Catalog,
};

/// The effect of a command on what serves the protected maps.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Impact {
    /// The names of the protected maps that it concerns.
    pub(crate) maps: BTreeSet<String>,
    /// The maps and bindings that differ. There is at least one.
    pub(crate) differences: Vec<Difference>,
}

/// A resource before and after a command. A side is `None` if the resource does not exist there, or no
/// protected map depends on it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Difference {
    pub(super) kind: String,
    pub(super) name: String,
    pub(super) before: Option<Serving>,
    pub(super) after: Option<Serving>,
}

/// The part of a resource that decides what serves.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Serving {
    Map(Box<ServingMap>),
    Binding(Box<ServingBinding>),
}

/// The definition of a map.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct ServingMap {
    pub(super) spec: MapSpec,
    /// The columns that it has ever dropped. The spec does not show the drop of a retired one.
    pub(super) dropped: Vec<String>,
}

/// The revisions of a binding that serve, or will without a further request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct ServingBinding {
    pub(super) stable: ServingRevision,
    pub(super) candidate: Option<ServingCandidate>,
}

/// A revision of a binding. Its number is left out, because a shadow that comes and goes uses one up.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct ServingRevision {
    pub(super) spec: BindingSpec,
    pub(super) model: Option<ServingModel>,
    pub(super) quantities: BTreeMap<String, Quantity>,
}

/// A model version. The number alone does not identify it: while a change is pending, its model could be
/// deleted, and another one deployed under the same name and number.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct ServingModel {
    pub(super) version: u32,
    pub(super) digest: Digest,
    pub(super) provenance: Option<VersionProvenance>,
}

/// A candidate that is a canary, or in a guarded rollout.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct ServingCandidate {
    pub(super) revision: ServingRevision,
    /// The share of a canary; none in a guarded rollout, all of whose steps are approved with its start.
    pub(super) percent: Option<Percent>,
    pub(super) by: Option<String>,
}

impl Impact {
    /// Compares what serves the maps that are protected in `before`. Returns `None` if that is the same.
    pub(crate) fn between(before: &Catalog, after: &Catalog) -> Option<Impact> {
        // Most commands, such as the progress of a job, change no resource.
        if before.version == after.version {
            return None;
        }

        // A map that is being restored serves nothing yet, and an abort must be able to drop it.
        let is_restored = |map: &Map| before.restoring.as_ref().is_some_and(|open| open.fills(map.id));
        let protected = || before.maps().filter(|map| map.requires_approval && !is_restored(map));
        let mut old = serving(before, protected().map(|map| map.id));
        let mut new = serving(after, protected().map(|map| map.id));

        let resources: BTreeSet<_> = old.keys().chain(new.keys()).copied().collect();
        let mut differences = Vec::new();
        for resource @ (kind, name) in resources {
            let before = old.remove(&resource);
            let after = new.remove(&resource);
            if before != after {
                differences.push(Difference { kind: kind.to_owned(), name: name.to_owned(), before, after });
            }
        }
        if differences.is_empty() {
            return None;
        }

        let changed: BTreeSet<&str> = differences.iter().flat_map(Difference::maps).collect();
        let is_concerned =
            |id: MapId| with_dependencies(before, [id]).values().any(|map| changed.contains(&*map.name));
        let maps = protected().filter(|map| is_concerned(map.id)).map(|map| map.name.clone()).collect();
        Some(Impact { maps, differences })
    }
}

impl Difference {
    /// The names of the maps that the resource belongs to. A binding may move from one to another.
    pub(super) fn maps(&self) -> impl Iterator<Item = &str> {
        self.before.iter().chain(&self.after).map(|side| match side {
            Serving::Map(_) => self.name.as_str(),
            Serving::Binding(binding) => binding.stable.spec.map.as_str(),
        })
    }

    /// Whether it is a binding all of whose revisions differ only in their rules.
    pub(super) fn is_of_rules(&self) -> bool {
        let (Some(Serving::Binding(before)), Some(Serving::Binding(after))) = (&self.before, &self.after)
        else {
            return false;
        };
        let stable = &before.stable;
        let candidates = before.candidate.iter().chain(&after.candidate).map(|candidate| &candidate.revision);
        let mut others = candidates.chain([&after.stable]);

        // A candidate always names a version, so aliases are compared only between the stable revisions.
        after.stable.spec.model == stable.spec.model
            && others.all(|other| {
                other.model == stable.model
                    && other.quantities == stable.quantities
                    && differ_only_in_rules(other.pinned_spec(), stable.pinned_spec())
            })
    }
}

impl ServingRevision {
    fn of(catalog: &Catalog, binding: &Binding) -> Self {
        let model = binding.model().and_then(|(name, version)| {
            let model = catalog.models().get(name)?;
            let digest = model.versions.get(&version)?.digest;
            Some(ServingModel { version, digest, provenance: model.provenance.get(&version).cloned() })
        });
        ServingRevision { spec: binding.spec.clone(), model, quantities: binding.quantities.clone() }
    }

    /// Its spec with the number of its model version in place of an alias.
    pub(super) fn pinned_spec(&self) -> BindingSpec {
        let mut spec = self.spec.clone();
        if let (Some(reference), Some(model)) = (&mut spec.model, &self.model) {
            reference.target = Target::Version(model.version);
        }
        spec
    }
}

impl ServingCandidate {
    /// Returns `None` for a plain shadow. A guarded one counts, because its guards will promote it.
    fn of(catalog: &Catalog, candidate: &Candidate) -> Option<Self> {
        let percent = match (&candidate.plan, candidate.percent) {
            (Some(_), _) => None,
            (None, Percent::ZERO) => return None,
            (None, percent) => Some(percent),
        };
        let revision = ServingRevision::of(catalog, &candidate.binding);
        Some(ServingCandidate { revision, percent, by: candidate.by.clone() })
    }
}

/// What serves some maps, by the kind and the name of each resource.
fn serving(
    catalog: &Catalog,
    maps: impl IntoIterator<Item = MapId>,
) -> BTreeMap<(&'static str, &str), Serving> {
    let maps = with_dependencies(catalog, maps);
    let mut resources = BTreeMap::new();
    for map in maps.values() {
        let dropped = map.schema().into_iter().flat_map(|schema| schema.history().dropped());
        let serving = ServingMap { spec: map.spec(), dropped: dropped.map(str::to_owned).collect() };
        resources.insert((MapSpec::KIND, map.name.as_str()), Serving::Map(Box::new(serving)));
    }

    for binding in catalog.bindings().filter(|binding| maps.contains_key(&binding.map)) {
        let stable = ServingRevision::of(catalog, binding);
        let candidate = binding.candidate.as_ref().and_then(|one| ServingCandidate::of(catalog, one));
        let serving = Serving::Binding(Box::new(ServingBinding { stable, candidate }));
        resources.insert((BindingSpec::KIND, binding.name.as_str()), serving);
    }
    resources
}

/// Those of the maps that exist, and all maps whose values can reach their rows.
fn with_dependencies(catalog: &Catalog, maps: impl IntoIterator<Item = MapId>) -> BTreeMap<MapId, &Map> {
    let mut found = BTreeMap::new();
    let mut to_visit: Vec<MapId> = maps.into_iter().collect();
    while let Some(id) = to_visit.pop() {
        let Some(map) = catalog.map_by_id(id) else { continue };
        if found.insert(id, &**map).is_some() {
            continue;
        }

        let looked_up = map.enrichment.lookups().filter_map(|lookup| catalog.stored.map_ids.get(&lookup.map));
        to_visit.extend(looked_up);
        to_visit.extend(map.latest_of);
    }
    found
}
