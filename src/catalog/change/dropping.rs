//! Finds the columns that an apply drops from a map, and takes them out of the map's definition.
//!
//! A column is dropped for one of three reasons:
//!
//! - The user names it.
//! - It is *derived* (a rolling feature, a column of a lookup, or a computed column), and the file gives it
//!   another definition. Such a *redefinition* is a drop followed by an add, so the stored rows get the new
//!   values from a backfill, like those of any added column.
//! - It belongs to a dropped column, as the time of a label does, or it is derived from one.
//!
//! After [`without`], whatever the file still defines under a dropped name is simply new. So the rest of a
//! map's evolution never meets two definitions of one name.

use std::collections::{BTreeMap, BTreeSet};

use embergrid_base::row::{
    Column, PROVENANCE_PREFIX, Schema,
    enrichment::{Enrichment, Section, Windows},
    rolling_file::{Feature, Rolling},
    schema_file::MapFile,
};
use embergrid_definitions::expr::{Expr, Scope};
use embergrid_types::{Error, Result};

use crate::map::Map;

/// The definition of a derived column, as far as its values depend on it.
#[derive(PartialEq)]
enum Definition<'a> {
    /// A rolling feature, with the settings of its section. One of the map's own entity has none of those.
    Feature { feature: Feature, entity: Option<&'a str>, read_by: Option<&'a str>, on: Option<&'a str> },
    /// A column that a lookup copies or, without `column`, the one that says whether it has found its row.
    Lookup { name: &'a str, map: &'a str, entity: Option<&'a str>, key: &'a str, column: Option<&'a str> },
    /// The expression of a computed column.
    Computed(&'a str),
}

impl Definition<'_> {
    /// The SQL expressions that it evaluates.
    fn expressions(&self) -> Vec<&str> {
        match self {
            Definition::Feature { feature, .. } => {
                feature.of.iter().chain(&feature.condition).map(String::as_str).collect()
            }
            Definition::Lookup { key, .. } => vec![key],
            Definition::Computed(expression) => vec![expression],
        }
    }
}

/// The columns that an apply drops from a map.
#[derive(Default)]
pub(super) struct Drops {
    /// The names of all of them.
    pub(super) columns: Vec<String>,
    /// Those among them that have another definition, and do not follow from the drop of a named column.
    pub(super) redefined: Vec<String>,
}

/// The columns that applying `file` drops from `map`, if the user has `named` these. The file's schema must
/// have its derived columns.
///
/// # Errors
/// `conflict` if a column cannot be dropped. `invalid` if the user names one that the map has never had, or
/// that the file keeps.
pub(super) fn find(map: &Map, file: &MapFile, named: &[String]) -> Result<Drops> {
    let (Some(present), Some(requested)) = (map.schema(), &file.schema) else {
        return match named.first() {
            Some(name) => Err(Error::invalid(format!("a plain map has no column `{name}` to drop"))),
            None => Ok(Drops::default()),
        };
    };
    let old = definitions(map.rolling.as_ref(), &map.enrichment);
    let new = definitions(file.rolling.as_ref(), &file.enrichment);

    let mut dropped = BTreeSet::new();
    for name in named {
        let is_kept = match (present.named(name), requested.named(name)) {
            (Some(column), Some(kept)) => kept.is_defined_as(column) && old.get(name) == new.get(name),
            _ => false,
        };

        // An apply may be repeated. The first one may have added the name again.
        if present.history().has_dropped(name) && (is_kept || present.column(name).is_none()) {
            continue;
        }

        if present.columns()[present.require(name)?].is_hidden() {
            return Err(Error::invalid(format!(
                "the column `{name}` is managed by Embergrid, and cannot be dropped"
            )));
        }
        if is_kept {
            return Err(Error::invalid(format!(
                "the column `{name}` is to be dropped, but the file still has it"
            ))
            .hint("take it out of the file, or do not drop it"));
        }
        dropped.insert(name.clone());
    }
    add_dependents(map, &old, &new, requested, &mut dropped);

    let mut redefined = Vec::new();
    for (name, definition) in &new {
        if let (Some(known), Some(column), Some(wanted)) =
            (old.get(name), present.named(name), requested.named(name))
            && (known != definition || column.lost_by(wanted).is_some())
            && dropped.insert(name.clone())
        {
            redefined.push(name.clone());
        }
    }
    add_dependents(map, &old, &new, requested, &mut dropped);

    check_sections(map, present, &dropped)?;
    Ok(Drops { columns: dropped.into_iter().collect(), redefined })
}

/// The definition of each derived column that a user has declared, by its name. Retired ones are included.
fn definitions<'a>(
    rolling: Option<&'a Rolling>,
    enrichment: &'a Enrichment,
) -> BTreeMap<String, Definition<'a>> {
    let mut features: Vec<(Option<&Windows>, _)> =
        rolling.iter().map(|rolling| (None, &rolling.features)).collect();
    for windows in enrichment.sections.iter().filter_map(Section::windows) {
        features.push((Some(windows), &windows.features));
    }

    let mut definitions = BTreeMap::new();
    for (section, features) in features {
        for feature in features.iter().filter(|feature| !feature.is_dropped()) {
            let declared = Feature { is_retired: false, revived_at: None, ..feature.clone() };
            let definition = Definition::Feature {
                feature: declared,
                entity: section.map(|windows| windows.entity.as_str()),
                read_by: section.and_then(|windows| windows.read_by.as_deref()),
                on: section.and_then(|windows| windows.on.as_deref()),
            };
            definitions.insert(feature.name.clone(), definition);
        }
    }

    for lookup in enrichment.sections.iter().filter_map(Section::lookup) {
        let definition = |column| Definition::Lookup {
            name: &lookup.name,
            map: &lookup.map,
            entity: lookup.entity.as_deref(),
            key: &lookup.key,
            column,
        };
        definitions.insert(lookup.name.clone(), definition(None));
        for column in &lookup.columns {
            definitions.insert(lookup.copy_of(column), definition(Some(column)));
        }
    }

    for computed in &enrichment.computed {
        definitions.insert(computed.name.clone(), Definition::Computed(&computed.expression));
    }
    definitions
}

/// Adds the columns that have to go with the `dropped` ones, until there are no more.
fn add_dependents(
    map: &Map,
    old: &BTreeMap<String, Definition<'_>>,
    new: &BTreeMap<String, Definition<'_>>,
    requested: &Schema,
    dropped: &mut BTreeSet<String>,
) {
    let Some(present) = map.schema() else { return };
    if dropped.is_empty() {
        return;
    }

    // For each column, the columns that it cannot outlive.
    let mut needs: Vec<(&String, Vec<&str>)> = Vec::new();
    for Column { name, .. } in present.columns() {
        let mut needed = Vec::new();
        needed.extend(name.strip_prefix(PROVENANCE_PREFIX));
        needed.extend(map.enrichment.label_of(present, name));
        if let Some(Definition::Lookup { name: lookup, .. }) = old.get(name) {
            needed.push(lookup);
        }

        // If a column that it reads is dropped and added again, its stored values were computed from the old
        // one. A column that the file omits is only retired, and keeps its values.
        for expression in new.get(name).into_iter().flat_map(Definition::expressions) {
            needed.extend(inputs(expression, map, requested));
        }
        needs.push((name, needed));
    }

    while let Some(index) =
        needs.iter().position(|(_, needed)| needed.iter().any(|name| dropped.contains(*name)))
    {
        let (name, _) = needs.swap_remove(index);
        dropped.insert(name.clone());
    }
}

/// The names of the columns that an expression reads. The name of a column needs no quotes, as in the key of
/// a lookup. An invalid expression reads none, and is rejected when the map is compiled.
fn inputs<'s>(expression: &str, map: &Map, schema: &'s Schema) -> Vec<&'s str> {
    if let Some(column) = schema.named(expression) {
        return vec![&column.name];
    }
    match Expr::parse(expression, &Scope::feature(schema, map.key_kind)) {
        Ok(parsed) => parsed.columns().map(|index| schema.columns()[index].name.as_str()).collect(),
        Err(_) => Vec::new(),
    }
}

/// Rejects dropping a column by which windows name their entity or their label, even if they are retired. An
/// erasure finds their stored states by it.
fn check_sections(map: &Map, schema: &Schema, dropped: &BTreeSet<String>) -> Result<()> {
    for section in &map.enrichment.sections {
        let Some(windows) = section.windows() else { continue };
        let texts = windows.entity_names().chain(windows.on.as_deref());
        if let Some(name) =
            texts.flat_map(|text| inputs(text, map, schema)).find(|name| dropped.contains(*name))
        {
            return Err(Error::conflict(format!(
                "the column `{name}` cannot be dropped, because the {section} have counted events by it"
            ))
            .hint("keep it, with `nullable = true` if writers no longer send it"));
        }
    }
    Ok(())
}

/// The map without the definitions of the `dropped` columns. Its schema still has them.
pub(super) fn without(map: &Map, dropped: &[String]) -> Map {
    let mut map = map.clone();
    let Some(schema) = map.schema().cloned() else { return map };

    // A feature keeps its place, because stored window states are laid out by the list.
    let drop_features = |features: &mut Vec<Feature>| {
        for feature in features.iter_mut().filter(|feature| dropped.contains(&feature.name)) {
            feature.dropped_level = feature.level(&schema);
            feature.is_retired = true;
        }
    };
    if let Some(rolling) = &mut map.rolling {
        drop_features(&mut rolling.features);
    }

    let enrichment = &mut map.enrichment;
    for section in &mut enrichment.sections {
        match section {
            Section::Windows(Windows { features, .. }) => drop_features(features),
            Section::Lookup(lookup) if dropped.contains(&lookup.name) => *section = Section::Dropped,
            Section::Lookup(lookup) => {
                let kept = lookup.columns.iter().filter(|column| !dropped.contains(&lookup.copy_of(column)));
                lookup.columns = kept.cloned().collect();
            }
            Section::Dropped => {}
        }
    }
    enrichment.computed.retain(|computed| !dropped.contains(&computed.name));
    enrichment.labels.retain(|label| !dropped.contains(label));
    enrichment.horizons.retain(|feature, _| !dropped.contains(feature));
    map
}
