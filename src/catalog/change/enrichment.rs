//! The evolution of a map's labels, context and computed columns. Like rolling features, they are added,
//! retired and revived, and never redefined (protocol rules 66 to 68).

use std::collections::BTreeSet;

use embergrid_base::row::{
    Kind, Schema,
    enrichment::{Computed, Enrichment, Lookup, Section, Windows},
    label::time_columns,
    rolling_file::Rolling,
};
use embergrid_types::{Error, Result, SchemaId};

use super::{features, maps::KEEP_HINT};
use crate::{map::Map, state::Catalog};

const NEW_NAME_HINT: &str = "stored rows may hold its values: give the new definition a new name";

/// The enrichment after a file: parts that it lacks are retired, and its new ones appended. `next` is the id
/// of the next schema.
pub(super) fn evolve(present: &Enrichment, asked: &Enrichment, next: SchemaId) -> Result<Enrichment> {
    if let Some(label) = present.labels.iter().find(|label| !asked.labels.contains(label)) {
        return Err(
            Error::conflict(format!("the column `{label}` is a label, which cannot change")).hint(KEEP_HINT)
        );
    }
    Ok(Enrichment {
        labels: union(&present.labels, &asked.labels),
        deadline_ms: asked.deadline_ms,
        sections: sections(present, asked, next)?,
        computed: computed(&present.computed, &asked.computed, next)?,
        ready: present.ready,
        horizons: present.horizons.clone(),
    })
}

/// The present names, then the new ones: a file that only lists them in another order changes nothing.
fn union(present: &[String], asked: &[String]) -> Vec<String> {
    present.iter().chain(asked.iter().filter(|name| !present.contains(name))).cloned().collect()
}

fn sections(present: &Enrichment, asked: &Enrichment, next: SchemaId) -> Result<Vec<Section>> {
    let mut sections = Vec::new();
    for known in &present.sections {
        let evolved = match known {
            Section::Windows(known) => {
                let kept = asked.windows().find(|windows| windows.is_same_section(known));
                features::evolve_list(&known.features, kept.map_or(&[], |kept| &kept.features), next)
                    .map(|features| Section::Windows(Windows { features, ..known.clone() }))
            }
            Section::Lookup(known) => {
                lookup(known, asked.lookups().find(|lookup| lookup.name == known.name), next)
                    .map(Section::Lookup)
            }
        };
        sections.push(evolved.map_err(|error| error.within(known))?);
    }
    let is_new = |section: &&Section| present.sections.iter().all(|known| !known.is_same_section(section));
    sections.extend(asked.sections.iter().filter(is_new).cloned());
    Ok(sections)
}

fn lookup(known: &Lookup, asked: Option<&Lookup>, next: SchemaId) -> Result<Lookup> {
    let Some(asked) = asked else { return Ok(Lookup { is_retired: true, ..known.clone() }) };
    if (&asked.map, &asked.key) != (&known.map, &known.key) {
        return Err(Error::conflict("its `map` and its `key` cannot change").hint(NEW_NAME_HINT));
    }
    if let Some(lost) = known.columns.iter().find(|column| !asked.columns.contains(column)) {
        return Err(Error::conflict(format!("`columns` lacks `{lost}`"))
            .hint("a lookup can only gain columns: put it back, or give the lookup a new name"));
    }
    let is_revived = known.is_retired || (asked.is_static && !known.is_static);
    let revived_at = is_revived.then_some(next).or(known.revived_at);
    Ok(Lookup { columns: union(&known.columns, &asked.columns), revived_at, ..asked.clone() })
}

fn computed(present: &[Computed], asked: &[Computed], next: SchemaId) -> Result<Vec<Computed>> {
    let mut computed = Vec::new();
    for known in present {
        let kept = asked.iter().find(|column| column.name == known.name);
        if kept.is_some_and(|kept| kept.expression != known.expression) {
            return Err(Error::conflict(format!("the {known} has another expression")).hint(NEW_NAME_HINT));
        }
        let revived_at = (known.is_retired && kept.is_some()).then_some(next).or(known.revived_at);
        computed.push(Computed { is_retired: kept.is_none(), revived_at, ..known.clone() });
    }
    let is_new = |column: &&Computed| present.iter().all(|known| known.name != column.name);
    computed.extend(asked.iter().filter(is_new).cloned());
    Ok(computed)
}

/// Refuses a definition that takes over the column of another one, which it would retire.
pub(super) fn check_owners(rolling: Option<&Rolling>, enrichment: &Enrichment) -> Result<()> {
    // A revived feature repeats the name of a retired one.
    let features = rolling.into_iter().flat_map(|rolling| &rolling.features);
    let features = features.chain(enrichment.features()).filter(|feature| feature.revived_at.is_none());
    let copies = enrichment.sections.iter().filter_map(Section::lookup).flat_map(Lookup::column_names);
    let computed = enrichment.computed.iter().map(|column| column.name.clone());
    let mut seen = BTreeSet::new();
    for name in features.map(|feature| feature.name.clone()).chain(copies).chain(computed) {
        if let Some(name) = seen.replace(name) {
            return Err(
                Error::conflict(format!("the column `{name}` has another definition")).hint(NEW_NAME_HINT)
            );
        }
    }
    Ok(())
}

/// Refuses a new label whose time column exists already. Nobody has checked its stored values, and each would
/// count as an event.
pub(super) fn check_new_labels(schema: &Schema, present: &Enrichment, asked: &Enrichment) -> Result<()> {
    let is_bool = |label: &&String| schema.named(label).is_none_or(|column| column.kind == Kind::Bool);
    let new = asked.labels.iter().filter(|label| !present.labels.contains(label)).filter(is_bool);
    let mut times = new.flat_map(|label| time_columns(label).map(|(time, _)| (label, time)));
    match times.find(|(_, time)| schema.column(time).is_some()) {
        Some((label, time)) => Err(Error::conflict(format!(
            "`{label}` cannot become a label, because the map already has the column `{time}`"
        ))
        .hint(
            "export the rows, and load them into a new map that declares the label: that checks their times",
        )),
        None => Ok(()),
    }
}

/// Refuses a label that the lookup of another map copies. The error does not name that map, which the user
/// may have no grant for.
pub(super) fn check_labels_not_copied(catalog: &Catalog, map: &Map) -> Result<()> {
    let Some(schema) = map.schema().filter(|_| !map.enrichment.labels.is_empty()) else { return Ok(()) };
    let lookups = catalog.maps().flat_map(|other| other.enrichment.lookups());
    let mut copied = lookups.filter(|lookup| lookup.map == map.name).flat_map(|lookup| &lookup.columns);
    match copied.find(|name| map.enrichment.label_of(schema, name).is_some()) {
        Some(name) => Err(Error::conflict(format!(
            "a lookup of another map copies the column `{name}`, which cannot be a label or the time of one"
        ))
        .hint("retire that lookup first")),
        None => Ok(()),
    }
}

/// Refuses lookups that lead back to the map: such maps could be neither created from one file nor deleted.
pub(super) fn check_no_cycle(catalog: &Catalog, map: &Map) -> Result<()> {
    let mut seen = BTreeSet::new();
    let mut open = vec![map];
    while let Some(next) = open.pop() {
        if next.latest_of == Some(map.id) {
            return Err(Error::conflict("its lookups lead to its own latest map")
                .hint("a rolling feature with `agg = \"last\"` has the values of the previous event"));
        }
        open.extend(next.latest_of.and_then(|id| catalog.map_by_id(id)).map(|parent| &**parent));
        for lookup in next.enrichment.lookups() {
            if lookup.map == map.name {
                return Err(Error::conflict(
                    "its lookups form a cycle: a map that it looks up leads back to it",
                )
                .hint("remove one of the lookups"));
            }
            if seen.insert(&lookup.map) {
                open.push(catalog.map(&lookup.map)?);
            }
        }
    }
    Ok(())
}
