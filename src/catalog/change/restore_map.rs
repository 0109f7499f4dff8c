//! Restores the metadata of one map into a running cluster (protocol rule 104).

use std::{collections::BTreeMap, sync::Arc};

use embergrid_api::resource::{Spec, binding::BindingSpec, map::MapSpec};
use embergrid_types::{BindingId, Error, MapId, Result};

use super::{bindings, check_limit, maps, take};
use crate::{
    backup::{
        Restoring,
        map::{MapMetadata, RestoredMap},
    },
    binding::{Binding, revision_log},
    limits::{MAX_MAPS, MAX_MODELS},
    map::Map,
    model::Model,
    resource::kinds,
    state::Catalog,
};

/// Adds the map with its bindings and the model versions that the cluster lacks, and opens the restore.
pub(super) fn begin(
    catalog: &mut Catalog,
    backup: u64,
    part: &MapMetadata,
    ready_series: &BTreeMap<MapId, usize>,
) -> Result<()> {
    check_names(catalog, part)?;
    let mut next = catalog.clone();
    let stored = &part.metadata.stored;
    let restored = take_ids(&mut next, part)?;
    for (name, model) in &stored.models {
        add_versions(&mut next, name, model)?;
    }
    for map in stored.maps.values() {
        add_map(&mut next, map, &restored)?;
    }
    for binding in stored.bindings.values() {
        add_binding(&mut next, binding, &restored);
    }
    next.stored.reference_shares.extend(stored.reference_shares.clone());
    maps::check(&next, &part.target.name)
        .and_then(|()| check_lookups(&next, next.map(&part.target.name)?))
        .map_err(|error| error.hint("first restore the maps that it looks up, under their own names"))?;
    let ready_series =
        ready_series.iter().filter_map(|(map, ready)| Some((*restored.maps.get(map)?, *ready))).collect();
    next.restoring = Some(Arc::new(Restoring { backup, map: Some(restored), ready_series }));
    *catalog = next;
    Ok(())
}

fn check_names(catalog: &Catalog, part: &MapMetadata) -> Result<()> {
    let maps =
        part.metadata.stored.maps.values().map(|map| &map.name).filter(|name| catalog.map(name).is_ok());
    let bindings = part.metadata.stored.bindings.keys().filter(|name| catalog.binding(name).is_ok());
    // The numbers of revisions continue over all maps that a binding's name has had.
    let revisions = part.revisions.iter().filter_map(|(name, numbers)| {
        let number = catalog.stored.revision_logs.get(name)?.keys().find(|it| numbers.contains(it))?;
        Some(format!("a revision {number} of a binding `{name}`, on another map"))
    });
    let mut taken = maps
        .map(|name| format!("a map `{name}`"))
        .chain(bindings.map(|name| format!("a binding `{name}`")))
        .chain(revisions);
    taken.next().map_or(Ok(()), |what| {
        Err(Error::conflict(format!("the cluster has {what}, and a restore replaces nothing"))
            .hint("restore the map under another name with `--as`, or first delete what has that name"))
    })
}

/// Maps and bindings get new ids. Those of schemas and jobs are compared only within one map, so rows keep
/// them, and later ones are higher.
fn take_ids(catalog: &mut Catalog, part: &MapMetadata) -> Result<RestoredMap> {
    let next = &mut catalog.next;
    let metadata = &part.metadata;
    next.schema = next.schema.max(metadata.next_schema);
    next.job = next.job.max(metadata.next_job);
    let maps = metadata.stored.maps.values().map(|map| Ok((map.id, MapId(take(&mut next.map, "map")?))));
    let maps = maps.collect::<Result<_>>()?;
    check_limit("map ids", next.map as usize - 1, MapId::MAX_MAPS as usize)?;
    let bindings =
        part.binding_ids.iter().map(|id| Ok((*id, BindingId(take(&mut next.binding, "binding")?))));
    Ok(RestoredMap { target: part.target.clone(), maps, bindings: bindings.collect::<Result<_>>()? })
}

/// Adds the versions that the cluster lacks. The aliases of a model that it has stay as they are.
fn add_versions(catalog: &mut Catalog, name: &str, saved: &Arc<Model>) -> Result<()> {
    let Some(model) = catalog.stored.models.get_mut(name).map(Arc::make_mut) else {
        check_limit("models", catalog.stored.models.len(), MAX_MODELS)?;
        catalog.stored.models.insert(name.to_owned(), saved.clone());
        return Ok(());
    };
    for (number, version) in &saved.versions {
        let present = model.versions.entry(*number).or_insert_with(|| version.clone());
        if (present.digest, &present.inputs, &present.outputs)
            != (version.digest, &version.inputs, &version.outputs)
        {
            return Err(Error::conflict(format!(
                "the cluster's `{name}@{number}` is another model than the backup's"
            ))
            .hint("the stored scores name that version: restore the map into a cluster without it"));
        }
        model.retired.remove(number);
    }
    for (number, origin) in &saved.origins {
        model.origins.entry(*number).or_insert_with(|| origin.clone());
    }
    for (number, by_binding) in &saved.references {
        model.references.entry(*number).or_default().extend(by_binding.clone());
    }
    Ok(())
}

fn add_map(catalog: &mut Catalog, saved: &Map, restored: &RestoredMap) -> Result<()> {
    check_limit("maps", catalog.stored.maps.len(), MAX_MAPS)?;
    let map = Map {
        id: restored.map(saved.id),
        latest_of: saved.latest_of.map(|id| restored.map(id)),
        ..saved.clone()
    };
    catalog.resource_versions.record(MapSpec::KIND, &map.name, catalog.version);
    catalog.stored.map_ids.insert(map.name.clone(), map.id);
    catalog.stored.maps.insert(map.id, Arc::new(map));
    Ok(())
}

/// A binding keeps its model version. It is pinned, as by a rollback, if its alias has moved since; and in a
/// copy under another name, whose candidate would otherwise keep that alias from moving.
fn add_binding(catalog: &mut Catalog, saved: &Binding, restored: &RestoredMap) {
    let mut binding = saved.edited(&|one| {
        (one.id, one.map) = (restored.binding(one.id), restored.map(one.map));
        one.former.iter_mut().for_each(|former| former.id = restored.binding(former.id));
    });
    if let Some(alias) = saved.alias()
        && (restored.target.map != restored.target.name
            || catalog.resolve(alias).ok().map(|model| model.version) != saved.model_version)
    {
        (binding.spec, binding.is_pinned, binding.left_alias) =
            (binding.pinned_spec(), true, Some(alias.clone()));
    }
    catalog.resource_versions.record(BindingSpec::KIND, &binding.name, catalog.version);
    catalog.stored.bindings.insert(binding.name.clone(), Arc::new(binding));
}

/// Checks that the copied columns have the types that the map's copies have: the other map may have been
/// defined again.
fn check_lookups(catalog: &Catalog, map: &Map) -> Result<()> {
    let kind = |map: &Map, column: &str| Some(map.schema()?.named(column)?.kind);
    for lookup in map.enrichment.lookups() {
        let other = catalog.map(&lookup.map)?;
        if let Some(column) =
            lookup.columns.iter().find(|name| kind(other, name) != kind(map, &lookup.copy_of(name)))
        {
            return Err(Error::conflict(format!(
                "the column `{column}` of the map `{}` has another type than in the backup",
                other.name
            )));
        }
    }
    Ok(())
}

/// Whether a command has left the restored maps and their bindings as they were, and has added no job or
/// resource that uses them.
pub(super) fn is_untouched(restored: &RestoredMap, before: &Catalog, after: &Catalog) -> bool {
    restored.maps.values().all(|id| {
        let Some(map) = before.map_by_id(*id) else { return true };
        let referrers = |catalog: &Catalog| {
            kinds().iter().map(|kind| kind.referrers(catalog, MapSpec::KIND, &map.name).len()).sum::<usize>()
        };
        after.map_by_id(*id) == Some(map)
            && before.bindings_of(*id).eq(after.bindings_of(*id))
            && referrers(before) == referrers(after)
            && after.jobs().all(|job| job.map != *id)
    })
}

/// Drops the restored maps and their bindings. Model versions stay, because other bindings may use them by
/// now.
pub(super) fn abort(catalog: &mut Catalog, restored: &RestoredMap) -> Result<()> {
    for id in restored.maps.values() {
        for binding in Vec::from_iter(catalog.bindings_of(*id).map(|binding| binding.name.clone())) {
            bindings::delete(catalog, &binding)?;
            catalog.resource_versions.remove(BindingSpec::KIND, &binding);
        }
        let Some(map) = catalog.map_by_id(*id).cloned() else { continue };
        maps::drop(catalog, &map.name)?;
        catalog.resource_versions.remove(MapSpec::KIND, &map.name);
    }
    revision_log::trim(catalog);
    Ok(())
}
