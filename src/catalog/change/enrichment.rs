//! The evolution of a map's *enrichment*: its labels (columns whose values become known after the row was
//! scored), its computed columns, and the sections of its context. A *section* is one read that a write makes
//! from another partition: either the windows of another entity, or a *lookup*, which copies columns of
//! another map's row.
//!
//! Stored rows hold the values of these definitions, so none is redefined in place: `dropping` has already
//! dropped those that a file redefines. One that a new file lacks is
//! *retired*: its column stays, and is no longer filled. One that a later file has again is *revived*
//! (protocol rules 66 to 68).
//!
//! `maps` calls this module with the `present` definitions of a map and the `requested` ones of a file.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::collections::BTreeSet;

use embergrid_base::row::{
    Kind, Schema,
    enrichment::{Computed, Enrichment, Lookup, Section, Windows},
    label::time_columns,
};
use embergrid_types::{Error, ErrorDetail, Result, SchemaId};

use super::features;
use crate::{map::Map, state::Catalog};

/// Merges the enrichment of a file into the present one: parts that the file lacks are retired, and its new
/// ones are appended. `next` is the id of the next schema, which dates the parts that are revived. `map`
/// names the map in hints.
pub(super) fn evolve(
    present: &Enrichment,
    requested: &Enrichment,
    next: SchemaId,
    map: &str,
) -> Result<Enrichment> {
    if let Some(label) = present.labels.iter().find(|label| !requested.labels.contains(label)) {
        return Err(Error::conflict(format!(
            "the column `{label}` is a label, and the file lacks that label"
        ))
        .hint(format!(
            "keep it as a label, or discard its stored values with the option `drop={map}.{label}`"
        )));
    }

    Ok(Enrichment {
        labels: union(&present.labels, &requested.labels),
        deadline_ms: requested.deadline_ms,
        sections: evolve_sections(present, requested, next, map)?,
        computed: evolve_computed(&present.computed, &requested.computed, next),
        ready: present.ready,
        horizons: present.horizons.clone(),
    })
}

/// The present names, then the new ones: a file that only lists them in another order changes nothing.
fn union(present: &[String], requested: &[String]) -> Vec<String> {
    present.iter().chain(requested.iter().filter(|name| !present.contains(name))).cloned().collect()
}

/// Evolves each present section in its place, and appends the new ones.
fn evolve_sections(
    present: &Enrichment,
    requested: &Enrichment,
    next: SchemaId,
    map: &str,
) -> Result<Vec<Section>> {
    let mut sections = Vec::new();
    for known in &present.sections {
        let evolved = match known {
            Section::Windows(known) => {
                let kept = requested.windows().find(|windows| windows.is_same_section(known));
                features::evolve_list(&known.features, kept.map_or(&[], |kept| &kept.features), next)
                    .map(|features| Section::Windows(Windows { features, ..known.clone() }))
            }
            Section::Lookup(known) => {
                let kept = requested.lookups().find(|lookup| lookup.name == known.name);
                evolve_lookup(known, kept, next, map).map(Section::Lookup)
            }
            Section::Dropped => Ok(Section::Dropped),
        };
        sections.push(evolved.map_err(|error| error.within(known))?);
    }

    let is_new = |section: &&Section| present.sections.iter().all(|known| !known.is_same_section(section));
    sections.extend(requested.sections.iter().filter(is_new).cloned());
    Ok(sections)
}

/// Evolves one lookup, which is retired if the file lacks it. A lookup loses a column only if that is
/// dropped.
fn evolve_lookup(known: &Lookup, requested: Option<&Lookup>, next: SchemaId, map: &str) -> Result<Lookup> {
    let Some(requested) = requested else { return Ok(Lookup { is_retired: true, ..known.clone() }) };
    if let Some(lost) = known.columns.iter().find(|column| !requested.columns.contains(column)) {
        return Err(Error::conflict(format!("`columns` lacks `{lost}`")).hint(format!(
            "put it back, or discard the stored copies with the option `drop={map}.{}`",
            known.copy_of(lost)
        )));
    }

    // A lookup that becomes static counts as revived too, because stored rows may now take its values.
    let is_revived = known.is_retired || (requested.is_static && !known.is_static);
    let revived_at = if is_revived { Some(next) } else { known.revived_at };
    Ok(Lookup { columns: union(&known.columns, &requested.columns), revived_at, ..requested.clone() })
}

/// Retires or revives each present computed column, and appends the new ones.
fn evolve_computed(present: &[Computed], requested: &[Computed], next: SchemaId) -> Vec<Computed> {
    let mut computed = Vec::new();
    for known in present {
        let kept = requested.iter().find(|column| column.name == known.name);
        let is_revived = known.is_retired && kept.is_some();
        let revived_at = if is_revived { Some(next) } else { known.revived_at };
        computed.push(Computed { is_retired: kept.is_none(), revived_at, ..known.clone() });
    }

    let is_new = |column: &&Computed| present.iter().all(|known| known.name != column.name);
    computed.extend(requested.iter().filter(is_new).cloned());
    computed
}

/// Rejects a new label whose time column, which says when a boolean label changed, exists already. Nobody has
/// checked the stored values of that column, and each would count as an event.
pub(super) fn check_new_labels(
    schema: &Schema,
    dropped: &[String],
    present: &Enrichment,
    requested: &Enrichment,
) -> Result<()> {
    for label in &requested.labels {
        let is_new = !present.labels.contains(label);
        let is_bool = schema.named(label).is_none_or(|column| column.kind == Kind::Bool);
        if !is_new || !is_bool {
            continue;
        }

        for (time, _) in time_columns(label) {
            if schema.column(&time).is_some() && !dropped.contains(&time) {
                return Err(Error::conflict(format!(
                    "`{label}` cannot become a label, because the map already has the column `{time}`"
                ))
                .hint(
                    "export the rows, and load them into a new map that declares the label: that checks \
                     their times",
                ));
            }
        }
    }
    Ok(())
}

/// Rejects a label that the lookup of another map copies. The error does not name that map, which the user
/// may have no grant for.
pub(super) fn check_labels_not_copied(catalog: &Catalog, map: &Map) -> Result<()> {
    let Some(schema) = map.schema() else { return Ok(()) };
    if map.enrichment.labels.is_empty() {
        return Ok(());
    }

    let lookups = catalog.maps().flat_map(|other| other.enrichment.lookups());
    let mut copied = lookups.filter(|lookup| lookup.map == map.name).flat_map(|lookup| &lookup.columns);
    match copied.find(|name| map.enrichment.label_of(schema, name).is_some()) {
        Some(name) => Err(Error::conflict(format!(
            "a lookup of another map copies the column `{name}`, which cannot be a label or the time of one"
        ))
        .hint("retire that lookup first")
        .detail(ErrorDetail::LookedUp(map.name.clone()))),
        None => Ok(()),
    }
}

/// Rejects lookups that lead back to the map: such maps could be neither created from one file nor deleted.
pub(super) fn check_no_cycle(catalog: &Catalog, map: &Map) -> Result<()> {
    // A depth-first search over the maps that `map` depends on.
    let mut seen = BTreeSet::new();
    let mut to_visit = vec![map];
    while let Some(next) = to_visit.pop() {
        if next.latest_of == Some(map.id) {
            return Err(Error::conflict("its lookups lead to its own latest map")
                .hint("a rolling feature with `agg = \"last\"` has the values of the previous event"));
        }

        // A latest map depends on its parent, whose newest events it holds.
        if let Some(parent) = next.latest_of.and_then(|id| catalog.map_by_id(id)) {
            to_visit.push(parent);
        }
        for lookup in next.enrichment.lookups() {
            if lookup.map == map.name {
                return Err(Error::conflict(
                    "its lookups form a cycle: a map that it looks up leads back to it",
                )
                .hint("remove one of the lookups"));
            }
            if seen.insert(&lookup.map) {
                to_visit.push(catalog.map(&lookup.map)?);
            }
        }
    }
    Ok(())
}
