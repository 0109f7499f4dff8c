//! The metadata of one map of a backup (protocol rule 104): the map, its latest map, its bindings with their
//! revisions, and their models.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use embergrid_base::row::enrichment::Section;
use embergrid_types::{BindingId, Error, MapId, Result, check_name};
use serde::{Deserialize, Serialize};

use super::Metadata;
use crate::{access::disclosure::missing, binding::Binding, map::Map, model::Model, resource::Stored};

/// The choice of one map of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MapTarget {
    /// The map's name in the backup.
    pub map: String,
    /// The map's name in the cluster.
    pub name: String,
}

impl MapTarget {
    /// The name in the cluster of the map, of its latest map, or of one of its bindings. Under another name,
    /// all have that as a prefix.
    fn rename(&self, former: &str) -> String {
        if self.map == self.name { former.to_owned() } else { format!("{}-{former}", self.name) }
    }
}

/// One map of a backup, with its names in the cluster and its ids in the backup.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MapMetadata {
    pub(crate) target: MapTarget,
    /// The map's resources.
    pub metadata: Metadata,
    /// All ids that the lineage of its rows can be resolved with.
    pub(crate) binding_ids: BTreeSet<BindingId>,
    /// The numbers of its revisions, by the name of their binding, which may have been deleted.
    pub(crate) revisions: BTreeMap<String, BTreeSet<u32>>,
}

/// The ids that a cluster has given to a map which is being restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredMap {
    /// The map's names.
    pub target: MapTarget,
    /// The ids of the map and of its latest map, by those in the backup.
    pub maps: BTreeMap<MapId, MapId>,
    /// The ids of its bindings, by those in the backup.
    pub bindings: BTreeMap<BindingId, BindingId>,
}

impl Metadata {
    /// Takes out one map. Its sources and sinks are left out: their positions belong to the time of the
    /// backup.
    ///
    /// # Errors
    /// `not_found` if there is no such map; `invalid` for a latest map, or if a new name is not valid.
    pub fn of_map(&self, target: MapTarget) -> Result<MapMetadata> {
        let all = &self.stored;
        let map = all.maps.values().find(|map| map.name == target.map);
        let map = map.ok_or_else(|| missing("map", &target.map, all.map_ids.keys()).within("the backup"))?;
        if let Some(parent) = map.latest_of.and_then(|id| all.maps.get(&id)) {
            return Err(Error::invalid(format!(
                "the map `{}` has the latest rows of `{}`",
                map.name, parent.name
            ))
            .hint("restore that map, which brings both"));
        }
        let family = all.maps.values().filter(|other| other.id == map.id || other.latest_of == Some(map.id));
        let names = family.clone().map(|one| {
            (one.name.as_str(), if one.id == map.id { target.name.clone() } else { target.rename(&one.name) })
        });
        let names = BTreeMap::from_iter(names);
        let mut stored = Stored::default();
        stored.maps.extend(family.map(|one| (one.id, Arc::new(renamed_map(one, &names)))));
        self.copy_bindings(map.id, &target, &mut stored);
        self.copy_models(&target, &mut stored);
        let revisions = BTreeMap::from_iter(
            stored.revision_logs.iter().map(|(name, log)| (name.clone(), log.keys().copied().collect())),
        );
        names.values().try_for_each(|name| check_name("map", name))?;
        stored.bindings.keys().chain(revisions.keys()).try_for_each(|name| check_name("binding", name))?;
        let logged = stored.revision_logs.values().flat_map(BTreeMap::values).map(|revision| revision.id());
        let binding_ids =
            stored.bindings.values().flat_map(|binding| ids_of(binding)).chain(logged).collect();
        Ok(MapMetadata { target, metadata: Metadata { stored, ..*self }, binding_ids, revisions })
    }

    fn copy_bindings(&self, map: MapId, target: &MapTarget, to: &mut Stored) {
        for (former, binding) in self.stored.bindings.iter().filter(|(_, binding)| binding.map == map) {
            let name = target.rename(former);
            let rename = |one: &mut Binding| (one.name, one.spec.map) = (name.clone(), target.name.clone());
            to.bindings.insert(name.clone(), Arc::new(binding.edited(&rename)));
            to.reference_shares
                .extend(self.stored.reference_shares.get(former).map(|shares| (name, shares.clone())));
        }
        for (former, revisions) in self.stored.revision_logs.iter() {
            for (number, revision) in revisions.iter().filter(|(_, revision)| revision.map() == map) {
                let log = Arc::make_mut(&mut to.revision_logs).entry(target.rename(former)).or_default();
                log.insert(*number, Arc::new(revision.with_map_name(&target.name)));
            }
        }
    }

    /// Copies the model versions of the bindings and revisions in `to`, with their aliases and reference
    /// data.
    fn copy_models(&self, target: &MapTarget, to: &mut Stored) {
        let logged =
            to.revision_logs.values().flat_map(BTreeMap::values).filter_map(|revision| revision.live_model());
        let used =
            BTreeSet::from_iter(to.bindings.values().filter_map(|binding| binding.model()).chain(logged));
        for (name, model) in &self.stored.models {
            let is_used = |version: &u32| used.contains(&(name.as_str(), *version));
            let mut part = Model::clone(model);
            part.retired.extend(model.versions.keys().filter(|version| !is_used(version)));
            part.versions.retain(|version, _| is_used(version));
            part.aliases.retain(|_, version| is_used(version));
            part.origins.retain(|version, _| is_used(version));
            part.references.retain(|version, _| is_used(version));
            for by_binding in part.references.values_mut() {
                let renamed = by_binding.iter().map(|(binding, blob)| (target.rename(binding), *blob));
                *by_binding = renamed.filter(|(binding, _)| to.bindings.contains_key(binding)).collect();
            }
            to.models.extend((!part.versions.is_empty()).then(|| (name.clone(), Arc::new(part))));
        }
    }
}

/// A map under its new name, with the new names of the maps of its family wherever it refers to them.
fn renamed_map(map: &Map, names: &BTreeMap<&str, String>) -> Map {
    let mut map = map.clone();
    let latest =
        map.rolling.iter_mut().filter_map(|rolling| rolling.latest.as_mut()).map(|latest| &mut latest.map);
    let lookups = map.enrichment.sections.iter_mut().filter_map(|section| match section {
        Section::Lookup(lookup) => Some(&mut lookup.map),
        Section::Windows(_) => None,
    });
    for name in latest.chain(lookups).chain([&mut map.name]) {
        if let Some(new) = names.get(name.as_str()) {
            name.clone_from(new);
        }
    }
    map
}

fn ids_of(binding: &Binding) -> impl Iterator<Item = BindingId> {
    let candidate = binding.candidate.iter().map(|candidate| candidate.binding.id);
    binding.former.iter().map(|former| former.id).chain(candidate).chain([binding.id])
}

impl Binding {
    /// A copy with the same edit of itself and of its candidate.
    pub(crate) fn edited(&self, edit: &dyn Fn(&mut Binding)) -> Binding {
        let mut copy = self.clone();
        edit(&mut copy);
        if let Some(candidate) = &mut copy.candidate {
            edit(Arc::make_mut(&mut Arc::make_mut(candidate).binding));
        }
        copy
    }
}

impl RestoredMap {
    /// The cluster's id for a map of the backup that it restores.
    pub(crate) fn map(&self, former: MapId) -> MapId {
        self.maps.get(&former).copied().unwrap_or_default()
    }

    /// The same for a binding.
    pub(crate) fn binding(&self, former: BindingId) -> BindingId {
        self.bindings.get(&former).copied().unwrap_or_default()
    }
}
