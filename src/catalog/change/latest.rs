//! Latest maps: read-only maps with the newest event of each entity of another map, their *parent* (protocol
//! rule 101).
//!
//! Users do not define a latest map directly. The table `[rolling.latest]` of the parent creates and extends
//! it, in the same command. Declaration and map exist together or not at all, so a latest map never misses an
//! event.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::sync::Arc;

use embergrid_api::resource::{Spec, map::MapSpec};
use embergrid_base::row::{
    Column, Kind, Schema, WindowsName,
    latest::{Latest, SILENT},
    rolling_file::{Aggregate, Feature},
    schema_file::MapFile,
};
use embergrid_types::{Error, KeyKind, Result, SchemaId};

use super::maps::{self, Consent};
use crate::{map::Map, state::Catalog};

/// Rejects a definition of the parent that no longer declares its latest map.
pub(super) fn check_declared(parent: &Map, file: &MapFile) -> Result<()> {
    let Some(present) = parent.latest() else { return Ok(()) };
    match file.latest() {
        None => Err(loss(present, "is missing")),
        Some(requested) if requested.map != present.map => Err(loss(present, "names another map")),
        Some(_) => Ok(()),
    }
}

/// Rejects a definition of the parent that takes anything away from its latest map, apart from the copies
/// of `dropped` columns.
pub(super) fn check_kept(parent: &Map, file: &MapFile, dropped: &[String]) -> Result<()> {
    check_declared(parent, file)?;
    let (Some(present), Some(requested)) = (parent.latest(), file.latest()) else { return Ok(()) };

    if requested.silent_after_ms.is_none() && present.silent_after_ms.is_some() {
        return Err(loss(present, "lacks `silent_after`"));
    }
    match present.columns.iter().find(|name| !requested.columns.contains(name) && !dropped.contains(name)) {
        Some(name) => Err(Error::conflict(format!("[rolling.latest] lacks the column `{name}`")).hint(format!(
            "put it back, or drop it from both maps with the option `drop={}.{name}`; to take it only out \
             of `{latest}`, first run `embergrid delete map {latest}`, which deletes the latest rows",
            parent.name,
            latest = present.map
        ))),
        None => Ok(()),
    }
}

/// The rejection of a `[rolling.latest]` that has this `fault`.
fn loss(present: &Latest, fault: &str) -> Error {
    Error::conflict(format!("[rolling.latest] {fault}")).hint(format!(
        "put it back, or first run `embergrid delete map {}`, which deletes the latest rows",
        present.map
    ))
}

/// Creates or extends the latest map of the map `name`, if that declares one. It loses its copies of the
/// columns that were `dropped` from the parent.
pub(super) fn define(catalog: &mut Catalog, name: &str, dropped: &[String]) -> Result<()> {
    let parent = catalog.map(name)?.clone();
    let Some(latest) = parent.latest() else { return Ok(()) };
    let file = file_of(&parent, latest).map_err(|error| error.within("[rolling.latest]"))?;

    let before = catalog.map(&latest.map).ok().cloned();
    match &before {
        None => maps::add(catalog, &file, Some(parent.id))?,
        Some(map) if map.latest_of == Some(parent.id) => {
            let is_copied = |name: &&String| map.schema().is_some_and(|schema| schema.column(name).is_some());
            let copies: Vec<String> = dropped.iter().filter(is_copied).cloned().collect();
            maps::evolve(catalog, map, &file, &copies)?
        }
        Some(_) => {
            return Err(Error::conflict(format!(
                "[rolling.latest] names the map `{}`, which exists",
                latest.map
            ))
            .hint("the grid creates that map: choose a name that no other map has"));
        }
    }

    if before.as_ref() != Some(catalog.map(&latest.map)?) {
        catalog.resource_versions.record(MapSpec::KIND, &latest.map, catalog.version);
    }
    Ok(())
}

/// The definition of a latest map. All its columns but the event time are nullable, so that any can be added
/// later.
fn file_of(parent: &Map, latest: &Latest) -> Result<MapFile> {
    let missing = || Error::internal("a map with rolling features has no entity");
    let schema = parent.schema().ok_or_else(missing)?;
    let entity = &schema.columns()[schema.affinity().ok_or_else(missing)?];

    let mut columns = Vec::new();
    for name in &latest.columns {
        check_not_window(parent, latest, &entity.name, name)?;

        // The first column is the event time.
        let copy = Column::new(name, copied_kind(parent, schema, name)?);
        columns.push(if columns.is_empty() { copy } else { copy.nullable() });
    }
    if latest.silent_after_ms.is_some() {
        // With `silent_after`, a further column says whether the entity has stopped sending events.
        columns.push(Column::new(SILENT, Kind::Bool).nullable());
    }

    Ok(MapFile {
        key_name: Some(entity.name.clone()),
        key_kind: Some(if entity.kind == Kind::Str { KeyKind::Str } else { KeyKind::I64 }),
        schema: Some(Schema::new(SchemaId(0), columns)?),
        ..MapFile::plain(&latest.map)
    })
}

/// Rejects a copy of a window feature, which would not follow the time: an item that nobody has viewed for a
/// week would keep its views of the last hour.
fn check_not_window(parent: &Map, latest: &Latest, own_entity: &str, name: &str) -> Result<()> {
    let Some((windows, feature)) = window_feature(parent, own_entity, name) else { return Ok(()) };

    // The keys of the latest map are values of the parent's own entity. Other windows need another map.
    let is_own = windows.map == parent.name && windows.entity == own_entity;
    let rows = if is_own { latest.map.as_str() } else { "MAP" };
    Err(Error::invalid(format!(
        "the column `{name}` is a window feature, and its copy would keep the value of the entity's newest \
         event however much time passes"
    ))
    .hint(format!(
        "leave it out, and query its present value: `SELECT {feature} FROM {rows} JOIN windows('{windows}')`"
    )))
}

/// The windows that fill the column `name`, and its name there. `None` if it is no window feature, and for
/// `unseen`, which describes the event itself.
fn window_feature<'a>(parent: &'a Map, own_entity: &str, name: &'a str) -> Option<(WindowsName, &'a str)> {
    let fills = |feature: &Feature| feature.name == name && feature.aggregate != Aggregate::Unseen;
    let of_parent = |entity: &str| WindowsName { map: parent.name.clone(), entity: entity.to_owned() };

    if parent.rolling.iter().any(|rolling| rolling.active().any(fills)) {
        return Some((of_parent(own_entity), name));
    }
    if let Some(windows) = parent.enrichment.windows().find(|windows| windows.active().any(fills)) {
        return Some((of_parent(&windows.entity), name));
    }
    parent.enrichment.lookups().find_map(|lookup| {
        let feature = lookup.columns.iter().find(|feature| lookup.copy_of(feature) == name)?;
        Some((lookup.windows_name()?, feature.as_str()))
    })
}

/// The type of a column that the latest map copies from its parent. Hidden columns are rejected, and so are
/// labels, whose values become known only after the row was scored.
fn copied_kind(parent: &Map, schema: &Schema, name: &str) -> Result<Kind> {
    let column = &schema.columns()[schema.require(name)?];
    if column.is_hidden() {
        return Err(
            Error::invalid(format!("the column `{name}` is managed by Embergrid")).hint("leave it out")
        );
    }
    parent.check_not_retired(name)?;

    // A lookup of the latest map would carry the label into the features of a model, which no label may reach
    // (protocol rule 66).
    if parent.enrichment.label_of(schema, name).is_some() {
        return Err(Error::invalid(format!("the column `{name}` is a label, or the time of one"))
            .hint("only windows with `on` may read labels: leave it out"));
    }
    Ok(column.kind)
}

/// Accepts a definition of a latest map that adds nothing to it, so that the output of `embergrid get` can be
/// applied.
pub(super) fn check_restated(map: &Map, file: &MapFile, consent: Consent<'_>) -> Result<()> {
    // The file may have the map's key and some of its columns, and no other setting.
    let key_name = map.key_name.clone();
    let key_kind = map.key_kind;
    let bare = MapFile { key_name, key_kind, schema: file.schema.clone(), ..MapFile::plain(&map.name) };
    let is_present = |requested: &Column| {
        let present = map.schema().and_then(|schema| schema.named(&requested.name));
        present.is_some_and(|present| present.is_defined_as(requested))
    };
    if consent.dropped.is_empty()
        && *file == bare
        && file.schema.as_ref().is_some_and(|schema| schema.columns().iter().all(is_present))
    {
        return Ok(());
    }
    Err(Error::conflict("it is defined by [rolling.latest] of another map")
        .hint("change it there, and leave this definition out"))
}

/// Removes `[rolling.latest]` from the parent, if the dropped map is a latest map.
pub(super) fn undeclare(catalog: &mut Catalog, dropped: &Map) {
    let Some(parent) = dropped.latest_of.and_then(|id| catalog.stored.maps.get_mut(&id)) else { return };
    let parent = Arc::make_mut(parent);
    if let Some(rolling) = &mut parent.rolling {
        rolling.latest = None;
    }
    catalog.resource_versions.record(MapSpec::KIND, &parent.name, catalog.version);
}

/// Tells the user what a parent's new definition has done to its latest map. Returns `None` if it has done
/// nothing.
pub(crate) fn describe(before: Option<&Map>, after: &Map) -> Option<String> {
    // A recreated map has a new latest map too.
    let old = before.filter(|before| before.id == after.id).and_then(Map::latest);
    let new = after.latest()?;
    let effect = match old {
        None => "was created: an entity gets its row there with its next event",
        Some(old) if old == new => return None,
        Some(_) => "has changed: each of its rows follows with its entity's next event",
    };
    Some(format!("the map `{}` {effect}", new.map))
}
