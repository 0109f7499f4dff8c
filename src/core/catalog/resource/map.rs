//! The kind `map`.

use std::sync::Arc;

use super::{ChangeSet, Definition, KindInfo, Need, kind::Kind};
use crate::catalog::{
    Action, Catalog, Command, Map, MapFile,
    change::{alterations, jobs, maps},
};
use embergrid_base::{
    resource::{
        SpecError,
        map::{MapSpec, MapStatus},
    },
    types::{Result, Timestamp},
};

impl Kind for MapSpec {
    const INFO: KindInfo = KindInfo {
        owns: Some("all its rows"),
        ..KindInfo::new(
            "Get: `read`, `write` or `admin` on the map. Apply and delete: `admin`, and `read` to add rolling features.",
        )
    };

    type Checked = MapFile;
    type Entry = Map;

    fn validate(name: &str, spec: Self) -> std::result::Result<MapFile, SpecError> {
        spec.check(name)
    }

    fn names(catalog: &Catalog) -> Vec<&str> {
        catalog.stored.map_ids.keys().map(String::as_str).collect()
    }

    fn entry<'a>(catalog: &'a Catalog, name: &str) -> Option<&'a Arc<Map>> {
        catalog.map_by_id(*catalog.stored.map_ids.get(name)?)
    }

    fn spec(map: &Map) -> Self {
        MapSpec::of(&MapFile {
            map: map.name.clone(),
            key_name: map.key_name.clone(),
            key_kind: map.key_kind,
            schema: map.schema().map(|schema| schema.as_ref().clone()),
            when_full: map.when_full,
            rolling: map.rolling.clone(),
            enrichment: map.enrichment.clone(),
            expiry: map.expiry,
        })
    }

    fn status(catalog: &Catalog, map: &Map, _: Timestamp) -> MapStatus {
        let columns = map.schema().into_iter().flat_map(|schema| schema.columns());
        let rolling = columns.filter(|column| column.is_derived);
        MapStatus {
            rolling_columns: rolling.map(|column| (column.name.clone(), column.kind)).collect(),
            bindings: catalog.bindings_of(map.id).map(|binding| binding.name.clone()).collect(),
        }
    }

    fn to_see<'a>(name: &'a str, _: Option<&'a Map>) -> Need<'a> {
        Need::Direct(Action::Describe(name))
    }

    fn to_change<'a>(name: &'a str, _: Option<&'a Map>) -> Need<'a> {
        Need::Direct(Action::Define(name))
    }

    fn apply(
        catalog: &mut Catalog,
        file: MapFile,
        Definition { name, .. }: &Definition,
        set: &ChangeSet,
    ) -> Result<()> {
        let before = Self::entry(catalog, name).cloned();
        maps::apply(catalog, file)?;
        let added = catalog.map(name)?.features_added(before.as_deref());
        match set.backfills.get(name).filter(|_| !added.is_empty()) {
            Some(rows) => jobs::start_backfill(catalog, name, &added, false, *rows, set.at).map(drop),
            None => Ok(()),
        }
    }

    fn delete(catalog: &mut Catalog, name: &str) -> Result<()> {
        maps::drop(catalog, name)
    }

    fn changes(before: Option<&Map>, after: &Map) -> Vec<String> {
        match before {
            None => Vec::new(),
            Some(before) if before.id == after.id => alterations::describe(before, after),
            Some(_) => vec!["it was deleted with all its rows, and created again".to_owned()],
        }
    }
}

impl Command {
    /// The command that applies one map. It starts no backfill.
    pub fn apply_map(file: &MapFile) -> Command {
        Command::apply_one::<MapSpec>(&file.map, file)
    }
}
