//! Recreates an empty map under a definition that could not be applied in place, such as one with another
//! key.
//!
//! The catalog does not know whether a map has rows, and a write may arrive at any moment. So the node that
//! applies the definition first *freezes* the map, which makes its partitions reject writes, and counts its
//! rows after that. The freeze carries a random token, and the map is recreated only while it still has that
//! token. So no acknowledged write is lost (protocol rule 9).
//!
//! The new map has a new id, like any map that is deleted and created again, but keeps its bindings.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::sync::Arc;

use embergrid_base::row::{Schema, schema_file::MapFile};
use embergrid_definitions::enrich::Enricher;
use embergrid_types::{Error, ErrorDetail, MapId, Result};

use super::{Change, latest, maps};
use crate::{binding::revision_log, command::Response, map::Map, state::Catalog};

/// Freezes a map. The token of an earlier freeze is replaced, so the apply that has made it cannot succeed.
pub(super) fn freeze(catalog: &mut Catalog, map: MapId, token: u64) -> Change {
    let map = catalog.stored.maps.get_mut(&map).ok_or_else(|| Error::not_found("the map was dropped"))?;
    Arc::make_mut(map).freeze = Some(token);
    Ok((Response::Done, true))
}

/// Ends a freeze, unless it is over or another has replaced it.
pub(super) fn unfreeze(catalog: &mut Catalog, map: MapId, token: u64) -> Change {
    match catalog.stored.maps.get_mut(&map) {
        Some(map) if map.freeze == Some(token) => {
            Arc::make_mut(map).freeze = None;
            Ok((Response::Done, true))
        }
        _ => Ok((Response::Done, false)),
    }
}

/// Replaces a frozen map and its latest map by those that `file` defines. `conflict` is the reason why it
/// cannot change in place.
pub(super) fn recreate(catalog: &mut Catalog, map: &Map, mut file: MapFile, conflict: Error) -> Result<()> {
    // The latest map is recreated too. To delete it needs another grant.
    latest::check_declared(map, &file)?;
    let latest = map.latest().and_then(|latest| catalog.map(&latest.map).ok()).cloned();

    // The position of a connector belongs to the old map, and its user has to choose the new one.
    let is_replaced = |id: MapId| id == map.id || latest.as_ref().is_some_and(|latest| latest.id == id);
    if catalog.stored.connectors.iter().any(|one| is_replaced(one.map) || is_replaced(one.dead_letters)) {
        let advice = "the map is empty, so anything may change once its sources and sinks are deleted";
        let hint =
            conflict.hint.as_deref().map_or_else(|| advice.to_owned(), |hint| format!("{hint}; {advice}"));
        return Err(conflict.hint(hint));
    }

    // The bindings stay, and so do the scores that they write and the file leaves to them.
    if let (Some(old), Some(new)) = (map.schema(), &mut file.schema) {
        let written = catalog.bindings_of(map.id).flat_map(|binding| binding.spec.columns());
        let omitted = written.filter(|name| new.column(name).is_none()).filter_map(|name| old.named(name));
        *new = Schema::new(new.id(), new.columns().iter().chain(omitted).cloned().collect())?;
    }

    if let Some(latest) = &latest {
        maps::drop(catalog, &latest.name)?;
    }
    maps::drop(catalog, &map.name)?;
    maps::add(catalog, &file, None)?;

    let id = catalog.map(&map.name)?.id;
    for binding in catalog.stored.bindings.values_mut().filter(|binding| binding.map == map.id) {
        *binding = Arc::new(binding.edited(&|revision| revision.map = id));
    }
    revision_log::move_to(catalog, map.id, id);
    Ok(())
}

/// Checks that the recreated maps, which may have other keys, still suit the lookups of other maps. The error
/// does not name those, which the user may have no grant for.
pub(crate) fn check_lookups(before: &Catalog, after: &Catalog) -> Result<()> {
    let shape_of = |name: &str| Ok(after.map(name)?.shape());
    let is_recreated = |name: &str| match (before.map(name), after.map(name)) {
        (Ok(old), Ok(new)) => old.id != new.id,
        _ => false,
    };

    for map in after.maps() {
        if let Some(lookup) = map.enrichment.lookups().find(|lookup| is_recreated(&lookup.map))
            && Enricher::compile(map.shape(), after.partition_count, &shape_of).is_err()
        {
            let message = format!("map `{}` would no longer fit the lookup of another map", lookup.map);
            return Err(Error::conflict(message)
                .hint("apply every map that looks it up in the same command, to see what they need")
                .detail(ErrorDetail::LookedUp(lookup.map.clone())));
        }
    }
    Ok(())
}
