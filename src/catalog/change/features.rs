//! The evolution of a map's rolling features: they are added and retired, and never changed (protocol rules
//! 36 and 52).

use embergrid_base::row::{
    Schema,
    rolling_file::{Feature, MAX_FEATURES, Rolling},
};
use embergrid_types::{Error, Result, SchemaId, cold_sort_by_key};

/// The most features that a map has ever had. Each retired one takes a byte or two of every window state and
/// event.
const MAX_EVER_ADDED: usize = 4 * MAX_FEATURES;

/// The features after a file: those that it lacks are retired, and its new ones appended. `next` is the id of
/// the next schema.
pub(super) fn evolve(
    present: Option<&Rolling>,
    asked: Option<&Rolling>,
    next: SchemaId,
) -> Result<Option<Rolling>> {
    let Some(present) = present else { return Ok(asked.cloned()) };
    let none = Rolling { features: Vec::new(), ..present.clone() };
    let asked = asked.unwrap_or(&none);
    if asked.time != present.time {
        return Err(Error::conflict(format!(
            "[rolling] has the time `{}`, which cannot change",
            present.time
        ))
        .hint(super::maps::KEEP_HINT));
    }
    Ok(Some(Rolling { features: evolve_list(&present.features, &asked.features, next)?, ..asked.clone() }))
}

/// The same for the features of one entity.
pub(super) fn evolve_list(present: &[Feature], asked: &[Feature], next: SchemaId) -> Result<Vec<Feature>> {
    let mut features = present.to_vec();
    for feature in &mut features {
        feature.is_retired |= asked.iter().all(|kept| kept.name != feature.name);
    }
    for feature in asked {
        match present.iter().rfind(|known| known.name == feature.name) {
            None => features.push(feature.clone()),
            Some(known) if !known.is_defined_as(feature) => return Err(redefined(known)),
            Some(known) if known.is_retired => {
                features.push(Feature { revived_at: Some(next), ..feature.clone() })
            }
            Some(_) => {}
        }
    }
    if features.len() > MAX_EVER_ADDED {
        return Err(Error::invalid(format!(
            "it may have {MAX_EVER_ADDED} rolling features, retired ones included"
        ))
        .hint("load its rows into a new map"));
    }
    Ok(features)
}

fn redefined(known: &Feature) -> Error {
    Error::conflict(format!("the rolling feature `{}` has another definition", known.name))
        .hint("stored rows may hold its values: give the new definition a new name")
}

/// The columns of a file, with the features and scores that the grid has filled and the file lacks.
pub(super) fn with_generated_columns(asked: &Schema, present: &Schema) -> Result<Schema> {
    let omitted = present
        .columns()
        .iter()
        .filter(|column| column.is_generated() && asked.column(&column.name).is_none());
    let mut columns: Vec<_> = asked.columns().iter().chain(omitted).cloned().collect();
    cold_sort_by_key(&mut columns, |column| (column.is_score, column.is_derived));
    Schema::new(asked.id(), columns)
}
