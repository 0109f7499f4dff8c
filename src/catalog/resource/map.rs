//! The kind `map`.

use std::{collections::BTreeSet, sync::Arc};

use embergrid_api::resource::{
    Spec, SpecError,
    map::{MapSpec, MapStatus},
};
use embergrid_base::row::{ORIGIN_PREFIX, enrichment::Lookup, schema_file::MapFile};
use embergrid_types::{Result, Timestamp};

use super::{
    change_set::{ChangeSet, Definition},
    connector,
    kind::{Kind, KindInfo, Need},
    neighbours,
};
use crate::{
    access::user::Action,
    change::{alterations, job_start, latest, maps},
    command::Command,
    job::{JobTask, NewJob},
    map::Map,
    state::Catalog,
};

impl Kind for MapSpec {
    const INFO: KindInfo = KindInfo {
        owns: Some("all its rows"),
        ..KindInfo::new(
            "Get: any grant on the map; its expressions need `read`. Delete: `admin`. Apply: that, and `read` if it has or gets expressions, or gains features. To declare or extend a lookup: also `read` on the map that is looked up. To declare or change `rolling.latest`: also `read`, and `admin` on the map that it names.",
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
            has_affinity_index: map.has_affinity_index,
            schema: map.schema().map(|schema| schema.as_ref().clone()),
            when_full: map.when_full,
            events: map.events,
            rolling: map.rolling.clone(),
            enrichment: map.enrichment.clone(),
            expiry: map.expiry,
            max_memory: map.max_memory,
        })
    }

    fn status(catalog: &Catalog, map: &Map, _: Timestamp) -> MapStatus {
        let columns = map.schema().into_iter().flat_map(|schema| schema.columns());
        let rolling = columns.filter(|column| column.is_derived && !column.name.starts_with(ORIGIN_PREFIX));
        MapStatus {
            rolling_columns: rolling.map(|column| (column.name.clone(), column.kind)).collect(),
            bindings: catalog.bindings_of(map.id).map(|binding| binding.name.clone()).collect(),
            layout: map.layout(catalog.cluster),
            uid: format!("{:016x}{:08x}", catalog.cluster, map.id.0),
        }
    }

    fn references<'a>(catalog: &'a Catalog, map: &'a Map) -> Vec<(&'static str, &'a str)> {
        let parent = map.latest_of.and_then(|id| catalog.map_by_id(id)).map(|parent| parent.name.as_str());
        let looked_up = map.enrichment.lookups().map(|lookup| lookup.map.as_str());
        looked_up.chain(parent).map(|name| (Self::KIND, name)).collect()
    }

    fn companion(file: &MapFile) -> Option<&str> {
        file.latest().map(|latest| latest.map.as_str())
    }

    fn prerequisites(file: &MapFile) -> Vec<&str> {
        file.enrichment.lookups().map(|lookup| lookup.map.as_str()).collect()
    }

    fn withhold(name: &str, spec: &mut Self) -> Option<String> {
        spec.withhold_expressions().then(|| name.to_owned())
    }

    fn to_see<'a>(name: &'a str, _: Option<&'a Map>) -> Need<'a> {
        Need::Direct(Action::Describe(name))
    }

    fn to_change<'a>(name: &'a str, _: Option<&'a Map>) -> Need<'a> {
        Need::Direct(Action::Define(name))
    }

    /// A lookup copies columns to every reader of the map. `admin` comes first, or a refusal would reveal
    /// which lookups the map has. `[rolling.latest]` copies columns to every reader of another map.
    fn to_refer<'a>(_: &Catalog, file: &'a MapFile, map: Option<&Map>) -> Vec<Action<'a>> {
        let is_new = |lookup: &&Lookup| !map.is_some_and(|map| map.enrichment.has_lookup(lookup));
        let reads = file.enrichment.lookups().filter(is_new).map(|lookup| Action::Read(&lookup.map));
        let own = MapSpec::of(file).withhold_expressions().then_some(Action::Read(&file.map));
        let copies = changed_latest(file, map).map(|name| [Action::Read(&file.map), Action::Define(name)]);
        let copies = copies.into_iter().flatten();
        std::iter::once(Action::Define(&file.map)).chain(own).chain(reads).chain(copies).collect()
    }

    fn to_affect<'a>(catalog: &'a Catalog, file: &MapFile, map: Option<&Map>) -> Vec<Need<'a>> {
        let neighbours = map.map(|map| neighbours::of_map(catalog, map)).unwrap_or_default();
        let mut needs = match neighbours.is_empty() || keeps_columns(catalog, file) {
            true => Vec::new(),
            false => neighbours::needs(neighbours),
        };
        if let Some(latest) = changed_latest(file, map).and_then(|name| catalog.map(name).ok()) {
            needs.extend(neighbours::needs(neighbours::of_map(catalog, latest)));
        }
        needs
    }

    fn audit_detail(file: &MapFile) -> Option<String> {
        let maps: BTreeSet<&str> = Self::prerequisites(file).into_iter().collect();
        (!maps.is_empty()).then(|| format!("looks up {}", Vec::from_iter(maps).join(", ")))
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
            Some(rows) => {
                let new = NewJob::new(name, JobTask::Backfill { features: added, recompute: false }, set.at);
                job_start::start(catalog, NewJob { rows: *rows, by: set.by, ..new }).map(drop)
            }
            None => Ok(()),
        }
    }

    /// Last, so that one set can retire a lookup, and make a label of the column that it has copied.
    fn finish(catalog: &mut Catalog, name: &str) -> Result<()> {
        maps::check(catalog, name)?;
        let map = catalog.map(name)?;
        connector::check_map(catalog, map)?;
        map.latest().map_or(Ok(()), |latest| connector::check_map(catalog, catalog.map(&latest.map)?))
    }

    fn delete(catalog: &mut Catalog, name: &str) -> Result<()> {
        maps::drop(catalog, name)
    }

    fn changes(before: Option<&Map>, after: &Map) -> Vec<String> {
        let mut changes = match before {
            None => Vec::new(),
            Some(before) if before.id == after.id => alterations::describe(before, after),
            Some(_) => vec!["it was deleted with all its rows, and created again".to_owned()],
        };
        changes.extend(latest::describe(before, after));
        changes
    }
}

impl Command {
    /// The command that applies one map. It starts no backfill.
    pub fn apply_map(file: &MapFile) -> Command {
        Command::apply_one::<MapSpec>(&file.map, file)
    }
}

/// The name of the latest map that a file creates or changes.
fn changed_latest<'a>(file: &'a MapFile, map: Option<&Map>) -> Option<&'a str> {
    file.latest().filter(|asked| map.and_then(Map::latest) != Some(*asked)).map(|asked| asked.map.as_str())
}

/// Whether a file certainly adds no column to its map. Derived columns are known only once it is applied.
fn keeps_columns(catalog: &Catalog, file: &MapFile) -> bool {
    let count = |catalog: &Catalog| Some(catalog.map(&file.map).ok()?.schema()?.columns().len());
    let mut after = catalog.clone();
    maps::apply(&mut after, file.clone()).is_ok() && count(&after) == count(catalog)
}
