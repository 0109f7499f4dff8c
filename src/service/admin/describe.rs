//! Describes a map to a client. Clients pack and unpack rows themselves, and for that they need the map's id,
//! its schemas, and its bindings, each of which ties a model to the map and stores its scores in the rows.

use std::sync::Arc;

use embergrid_base::row::Kind;
use embergrid_catalog::{Action, Binding, Catalog, Map};
use embergrid_client::wire::{schema_chain, v1};
use embergrid_core::partition::{MapView, View};
use embergrid_types::Result;

use crate::{access::Caller, service::Service};

impl Service {
    /// The ids and schemas that a client needs to encode and decode the rows of a map.
    pub fn describe_map(&self, caller: &Caller, name: &str) -> Result<v1::MapDescription> {
        caller.check("Admin/DescribeMap", Action::Describe(name))?;
        let catalog = self.grid.catalog();
        // Fail for a map that is being restored: clients keep its id, which may name another map if the
        // restore is aborted.
        if catalog.restoring.is_some() {
            self.map(name)?;
        }

        let found = catalog.map(name)?;
        let mut description = map(&catalog, &self.grid.view(), found)?;
        if !caller.may(Action::Read(name)) {
            // An entity that is not a column is named by its expression, which only a reader of the map may
            // see.
            let is_column = |name: &str| found.schema().is_some_and(|schema| schema.column(name).is_some());
            description.entities.retain(|entity| entity.name.as_deref().is_none_or(is_column));
            description.is_replaying = false;
        }
        Ok(description)
    }
}

/// Describes a map. Its compiled form is taken from `view`, unless that is of another version than the
/// catalog.
fn map(catalog: &Catalog, view: &View, map: &Arc<Map>) -> Result<v1::MapDescription> {
    let schemas = map.schema().map(|schema| schema_chain(schema)).unwrap_or_default();
    let compiled = match view.maps.get(&map.id) {
        Some(compiled) if view.version == catalog.version => compiled.clone(),
        _ => Arc::new(MapView::compile(catalog, map)?),
    };

    let indices = |columns: &[usize]| -> Vec<u32> { columns.iter().map(|column| *column as u32).collect() };
    Ok(v1::MapDescription {
        cluster: catalog.cluster,
        id: map.id.0,
        name: map.name.clone(),
        key_name: map.key_name.clone().unwrap_or_default(),
        key_kind: map.key_kind.map_or(v1::Kind::Unspecified, v1::Kind::from).into(),
        schemas,
        bindings: catalog.bindings_of(map.id).map(|bound| binding(bound)).collect(),
        event_time: map.rolling.as_ref().map(|rolling| rolling.time.clone()),
        model_inputs: indices(&compiled.model_inputs),
        lateness_ms: map.rolling.as_ref().map(|rolling| rolling.lateness_ms.unsigned_abs()),
        labels: map.enrichment.labels.clone(),
        has_context: compiled.has_context(),
        has_archive: compiled.map.archive.is_some(),
        history_columns: indices(&compiled.history_columns()),
        window_times: indices(&compiled.window_times()),
        window_columns: window_columns(&compiled),
        entities: entities(&compiled),
        is_replaying: catalog.is_replaying(map.id),
    })
}

/// The kinds of entities, such as cards or merchants, whose events the map aggregates. The map's own entity
/// comes first, and has no name.
fn entities(map: &MapView) -> Vec<v1::EntityDescription> {
    let own = map.rolling.is_some().then_some(None);
    let describe = |name: Option<&str>| v1::EntityDescription {
        name: name.map(str::to_owned),
        features: map.feature_names(name).into_iter().map(str::to_owned).collect(),
        is_bytes: name.is_some_and(|name| map.entity_type(name) == Kind::Bytes),
    };
    own.into_iter().chain(map.entities().into_iter().map(Some)).map(describe).collect()
}

/// Describes a binding with its former definitions, whose scores may still be in rows.
fn binding(binding: &Binding) -> v1::BindingDescription {
    let former = binding.former.iter().map(|former| v1::BindingDescription {
        id: former.id.0,
        name: binding.name.clone(),
        map: binding.spec.map.clone(),
        model_name: former.model.clone(),
        columns: former.columns.clone(),
        ..Default::default()
    });
    v1::BindingDescription {
        former: former.collect(),
        id: binding.id.0,
        name: binding.name.clone(),
        map: binding.spec.map.clone(),
        model_name: binding.spec.model_name().unwrap_or_default().to_owned(),
        model_version: binding.model_version.unwrap_or_default(),
        columns: binding.spec.outputs.keys().cloned().collect(),
    }
}

fn window_columns(map: &MapView) -> Vec<v1::WindowColumn> {
    let described = |(section, column): (u8, Option<usize>)| v1::WindowColumn {
        section: section.into(),
        column: column.map(|at| at as u32),
    };
    map.window_columns().into_iter().map(described).collect()
}
