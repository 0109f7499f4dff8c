//! Bindings. Only names and score columns are checked here. The rest was checked before the command was
//! proposed, by compiling the binding.

use std::sync::Arc;

use super::{Change, jobs, listing, take};
use crate::catalog::{Binding, BindingFile, Catalog, MAX_BINDINGS_OF_A_MAP, Map, Response};
use embergrid_base::types::{BindingId, Error, Result};

pub(super) fn apply(catalog: &mut Catalog, file: &BindingFile) -> Change {
    file.check()?;
    let place = format!("binding `{}`", file.name);
    let map = catalog.map(&file.map).map_err(|error| error.within(&place))?;
    let version = catalog.resolve(&file.model).map_err(|error| error.within(&place))?;
    if let Some(present) = catalog.bindings.get(&file.name)
        && present.file == *file
        && present.map == map.id
    {
        return Ok((Response::Binding { id: present.id, changed: false }, false));
    }
    check_outputs(map, file).map_err(|error| error.within(&place))?;
    check_owner(catalog, map, file).map_err(|error| error.within(&place))?;
    let before = catalog.bindings.get(&file.name).filter(|before| before.map == map.id);
    let quantities =
        file.quantities(version, before.map(Arc::as_ref)).map_err(|error| error.within(&place))?;
    let (map, version) = (map.id, version.clone());
    let binding = match before {
        // Under the same id, the scores that rows have remain the binding's own (protocol rule 57).
        Some(present) if present.has_meaning_of(file, &quantities) => {
            Binding { file: file.clone(), ..Binding::clone(present) }.with_version(&version)
        }
        _ => {
            let former = before.map(|before| before.replaced()).unwrap_or_default();
            let id = BindingId(take(&mut catalog.next.binding, "binding")?);
            Binding { former, ..Binding::new(id, file.clone(), map, quantities, &version) }
        }
    };
    let id = binding.id;
    take_columns(catalog, &binding);
    let before = catalog.bindings.insert(file.name.clone(), Arc::new(binding));
    if let Some(before) = before {
        jobs::fail(catalog, |job| job.binding() == Some(before.id), "the binding was defined anew");
    }
    Ok((Response::Binding { id, changed: true }, true))
}

/// Takes the columns of a binding from the former definitions of the others, so that a column has one owner.
fn take_columns(catalog: &mut Catalog, binding: &Binding) {
    let others = catalog.bindings.values_mut().filter(|other| {
        other.map == binding.map && other.file.name != binding.file.name && !other.former.is_empty()
    });
    for former in others.flat_map(|other| &mut Arc::make_mut(other).former) {
        former.columns.retain(|column| !binding.file.outputs.contains_key(column));
    }
}

/// Checks that the binding writes to score columns.
fn check_outputs(map: &Map, file: &BindingFile) -> Result<()> {
    let schema = map.schema().ok_or_else(|| {
        Error::invalid(format!("the map `{}` is plain: it has no columns to score", map.name))
            .hint("create the map with a schema")
    })?;
    for column in file.outputs.keys() {
        if !schema.columns()[schema.require(column)?].is_score {
            let scores: Vec<_> = schema.columns().iter().filter(|column| column.is_score).collect();
            return Err(Error::invalid(format!("the column `{column}` is not a score")).hint(
                match scores[..] {
                    [] => format!("declare it under `scores` in the schema of `{}`", map.name),
                    _ => {
                        format!("the scores are {}", listing(scores.iter().map(|score| score.name.as_str())))
                    }
                },
            ));
        }
    }
    Ok(())
}

/// Checks that no other binding writes to the same score columns.
fn check_owner(catalog: &Catalog, map: &Map, file: &BindingFile) -> Result<()> {
    let others = || catalog.bindings_of(map.id).filter(|other| other.file.name != file.name);
    for other in others() {
        if let Some(column) = file.outputs.keys().find(|column| other.file.outputs.contains_key(*column)) {
            return Err(Error::conflict(format!(
                "the score column `{column}` is written by the binding `{}`",
                other.file.name
            ))
            .hint(
                "a score column belongs to one binding: delete that one, or declare another score column",
            ));
        }
    }
    match others().count() {
        count if count < MAX_BINDINGS_OF_A_MAP => Ok(()),
        count => {
            Err(Error::conflict(format!("the map `{}` has {count} bindings already, the limit", map.name)))
        }
    }
}

pub(super) fn delete(catalog: &mut Catalog, name: &str) -> Change {
    let id = catalog.binding(name)?.id;
    catalog.bindings.remove(name);
    jobs::fail(catalog, |job| job.binding() == Some(id), "the binding was deleted");
    Ok((Response::BindingDeleted { id }, true))
}
