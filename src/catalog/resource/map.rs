//! The resource kind `map`.
//!
//! [`maps`] makes the changes. This file converts a stored map into its spec and status, starts the backfill
//! job that computes added features for the stored rows, and states the grants that a definition needs.
//!
//! A definition can move data between maps, so the grant on the map itself is not always enough. A *lookup*
//! copies columns from another map's rows. `[rolling.latest]` creates a *latest map*, with the newest event
//! of each entity. And a new column lets the map's connectors exchange another field with their *neighbours*,
//! the other connectors on the same topic, table or files.

use std::{collections::BTreeSet, sync::Arc};

use embergrid_api::resource::{
    Spec, SpecError,
    binding::BindingSpec,
    connection::ConnectionSpec,
    map::{MapSpec, MapStatus},
};
use embergrid_base::row::{PROVENANCE_PREFIX, schema_file::MapFile};
use embergrid_types::{Error, ErrorDetail, Result, Timestamp};

use super::{
    change_set::{ChangeSet, Definition},
    connection, connector,
    kind::{Kind, KindInfo, Need},
    neighbours,
};
use crate::{
    access::user::Action,
    change::{
        alterations, archives, bindings, job_start, latest,
        maps::{self, Consent},
    },
    command::Command,
    job::{JobTask, NewJob},
    map::Map,
    state::Catalog,
};

impl Kind for MapSpec {
    const INFO: KindInfo = KindInfo {
        owns: Some("all its rows"),
        ..KindInfo::new(
            "To view a map, you need any grant on it, and `read` to see its expressions. To apply or delete \
             it, you need `admin`. Applying also requires `read` if the map has expressions or gains \
             features, and `read` and `write` to drop or redefine a column. A lookup requires `read` on the \
             other map. `rolling.latest` requires `read` on this map and `admin` on the second map. `archive` \
             requires `read` on the map and `connect` on its connection.",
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
        map.spec()
    }

    fn status(catalog: &Catalog, map: &Map, _: Timestamp) -> MapStatus {
        let columns = map.schema().into_iter().flat_map(|schema| schema.columns());
        let rolling =
            columns.filter(|column| column.is_derived && !column.name.starts_with(PROVENANCE_PREFIX));
        MapStatus {
            rolling_columns: rolling.map(|column| (column.name.clone(), column.kind)).collect(),
            bindings: catalog.bindings_of(map.id).map(|binding| binding.name.clone()).collect(),
            layout: map.layout(catalog.cluster),
            uid: format!("{:016x}{:08x}", catalog.cluster, map.id.0),
            archive: catalog.archive_status(map),
        }
    }

    fn references<'a>(catalog: &'a Catalog, map: &'a Map) -> Vec<(&'static str, &'a str)> {
        let parent = map.latest_of.and_then(|id| catalog.map_by_id(id)).map(|parent| parent.name.as_str());
        let looked_up = map.enrichment.lookups().map(|lookup| lookup.map.as_str());
        let connection =
            map.archive.as_ref().map(|archive| (ConnectionSpec::KIND, archive.settings.connection.as_str()));
        looked_up.chain(parent).map(|name| (Self::KIND, name)).chain(connection).collect()
    }

    fn companion(file: &MapFile) -> Option<&str> {
        file.latest().map(|latest| latest.map.as_str())
    }

    fn prerequisites(file: &MapFile) -> Vec<&str> {
        file.enrichment.lookups().map(|lookup| lookup.map.as_str()).collect()
    }

    fn withhold(name: &str, spec: &mut Self) -> Option<String> {
        let had_expressions = spec.withhold_expressions();
        had_expressions.then(|| name.to_owned())
    }

    fn to_see<'a>(name: &'a str, _: Option<&'a Map>) -> Need<'a> {
        Need::Direct(Action::Describe(name))
    }

    fn to_change<'a>(name: &'a str, _: Option<&'a Map>) -> Need<'a> {
        Need::Direct(Action::Define(name))
    }

    fn to_refer<'a>(_: &Catalog, file: &'a MapFile, map: Option<&Map>) -> Vec<Action<'a>> {
        // The grant `admin` (`Action::Define`) comes first, or a rejection would reveal which lookups the map
        // has.
        let mut actions = vec![Action::Define(&file.map)];

        let has_expressions = MapSpec::of(file).withhold_expressions();
        if has_expressions {
            actions.push(Action::Read(&file.map));
        }

        // A lookup copies columns of another map to every reader of this one.
        for lookup in file.enrichment.lookups() {
            let is_known = map.is_some_and(|map| map.enrichment.has_lookup(lookup));
            if !is_known {
                actions.push(Action::Read(&lookup.map));
            }
        }

        // `[rolling.latest]` copies columns of this map to every reader of another one.
        if let Some(latest) = changed_latest(file, map) {
            actions.extend([Action::Read(&file.map), Action::Define(latest)]);
        }

        // An archive copies the rows to everyone who can read its files.
        let present = map.and_then(|map| map.archive.as_ref()).map(|archive| &archive.settings);
        if let Some(archive) = &file.archive
            && present != Some(archive)
        {
            actions.extend([Action::Read(&file.map), Action::UseConnection(&archive.connection)]);
        }
        actions
    }

    /// A new column, in the map or in its latest map, needs the grants for the neighbours of that map's
    /// connectors.
    fn to_affect<'a>(catalog: &'a Catalog, file: &MapFile, map: Option<&Map>) -> Vec<Need<'a>> {
        let neighbours = map.map(|map| neighbours::of_map(catalog, map)).unwrap_or_default();
        let mut needs = if neighbours.is_empty() || keeps_columns(catalog, file) {
            Vec::new()
        } else {
            neighbours::needs(neighbours)
        };

        if let Some(latest) = changed_latest(file, map).and_then(|name| catalog.map(name).ok()) {
            needs.extend(neighbours::needs(neighbours::of_map(catalog, latest)));
        }
        needs
    }

    fn audit_detail(file: &MapFile) -> Option<String> {
        let maps: BTreeSet<&str> = Self::prerequisites(file).into_iter().collect();
        if maps.is_empty() {
            return None;
        }
        let maps: Vec<&str> = maps.into_iter().collect();
        Some(format!("looks up {}", maps.join(", ")))
    }

    fn apply(
        catalog: &mut Catalog,
        file: MapFile,
        Definition { name, .. }: &Definition,
        set: &ChangeSet,
    ) -> Result<()> {
        let before = Self::entry(catalog, name).cloned();
        let consent = set.consent(name);
        maps::apply(catalog, file, consent).map_err(|error| with_score_hint(error, catalog, name, set))?;

        // The bindings of the set are checked when they are applied, under their new definitions.
        for binding in catalog.bindings_of(catalog.map(name)?.id) {
            let is_in_set =
                |other: &Definition| other.kind == BindingSpec::KIND && other.name == binding.name;
            if !set.definitions.iter().any(is_in_set) {
                bindings::check_not_dropped(&binding.spec, consent.dropped)
                    .map_err(|error| error.within(format_args!("binding `{}`", binding.name)))?;
            }
        }

        // The backfill starts in the same command, so that no failure can leave added features without one.
        let Some(rows) = set.row_counts.get(name).copied() else { return Ok(()) };
        for task in catalog.map(name)?.jobs_since(before.as_deref()) {
            job_start::start(catalog, NewJob { rows, by: set.by, ..NewJob::new(name, task, set.at) })?;
        }
        Ok(())
    }

    /// These checks come last, so that one set can retire a lookup and make a label of the column that it has
    /// copied, or create a map together with the connection of its archive.
    fn finish(catalog: &mut Catalog, name: &str) -> Result<()> {
        maps::check(catalog, name)?;

        let map = catalog.map(name)?;
        if map.requires_approval && !catalog.has_users() {
            return Err(Error::invalid("`requires_approval` needs users, but the cluster has none")
                .hint("add them first, beginning with `embergrid user add admin --can all`"));
        }
        if let Some(archive) = &map.archive {
            connection::check_members(catalog, catalog.connection(&archive.settings.connection)?)?;
            archives::check_places(catalog)?;
        }

        connector::check_map(catalog, map)?;
        if let Some(latest) = map.latest() {
            connector::check_map(catalog, catalog.map(&latest.map)?)?;
        }
        Ok(())
    }

    fn delete(catalog: &mut Catalog, name: &str) -> Result<()> {
        maps::drop(catalog, name)
    }

    fn leftovers(_: &Catalog, map: &Map) -> Vec<String> {
        match &map.archive {
            Some(archive) => vec![format!("the files of its archive stay in `{}`", archive.settings.path)],
            None => Vec::new(),
        }
    }

    fn changes(before: Option<&Map>, after: &Map) -> Vec<String> {
        let mut changes = match before {
            None => Vec::new(),
            Some(before) if before.id == after.id => alterations::describe(before, after),
            Some(_) => vec![
                "it was empty, and is recreated: its subscriptions end, and its bindings stay".to_owned(),
            ],
        };
        if let Some(change) = latest::describe(before, after) {
            changes.push(change);
        }
        changes
    }
}

impl Map {
    /// The jobs that its stored rows need after a change from an `earlier` definition.
    pub fn jobs_since(&self, earlier: Option<&Map>) -> Vec<JobTask> {
        let mut tasks = Vec::new();
        if earlier.is_some_and(|earlier| !self.dropped_since(earlier).is_empty()) {
            tasks.push(JobTask::Compact);
        }

        let features = self.features_added(earlier);
        if !features.is_empty() {
            tasks.push(JobTask::Backfill { features, recompute: false });
        }
        tasks
    }

    /// The spec that leaves the map unchanged when it is applied.
    pub(crate) fn spec(&self) -> MapSpec {
        MapSpec::of(&MapFile {
            map: self.name.clone(),
            key_name: self.key_name.clone(),
            key_kind: self.key_kind,
            has_affinity_index: self.has_affinity_index,
            schema: self.schema().map(|schema| schema.as_ref().clone()),
            when_full: self.when_full,
            events: self.events,
            rolling: self.rolling.clone(),
            enrichment: self.enrichment.clone(),
            expiry: self.expiry,
            archive: self.archive.as_ref().map(|archive| archive.settings.clone()),
            max_memory: self.max_memory,
            requires_approval: self.requires_approval,
        })
    }
}

impl Command {
    /// The command that applies one map. It starts no backfill.
    pub fn apply_map(file: &MapFile) -> Command {
        Command::apply_one::<MapSpec>(&file.map, file)
    }
}

/// Gives an error the right hint if it is about an unknown column that a binding of the map writes.
///
/// A map is applied before its bindings, because their models and rules may read its features. So a feature
/// or a computed column that reads a score needs the map's own file to declare it, with its type.
fn with_score_hint(error: Error, catalog: &Catalog, map: &str, set: &ChangeSet) -> Error {
    let column = match error.detail.as_deref() {
        Some(ErrorDetail::Unknown { kind, name }) if kind == "column" => name.clone(),
        _ => return error,
    };

    let in_set = set.definitions.iter().filter(|definition| definition.kind == BindingSpec::KIND);
    let requested = in_set.filter_map(|definition| definition.checked::<BindingSpec>().ok());
    let mut bindings = requested.chain(catalog.bindings().map(|binding| binding.spec.clone()));
    let writes_it = |spec: &BindingSpec| spec.map == map && spec.columns().any(|written| *written == *column);
    let Some(writer) = bindings.find(writes_it) else { return error };

    let kind = if writer.outputs.contains_key(&column) { "f64" } else { "str" };
    error.hint(format!(
        "a binding writes it: to read it here, declare it in the map, such as \
         `scores = [{{ name = \"{column}\", type = \"{kind}\" }}]`"
    ))
}

/// The name of the latest map that a file creates or changes.
fn changed_latest<'a>(file: &'a MapFile, map: Option<&Map>) -> Option<&'a str> {
    let requested = file.latest()?;
    let is_changed = map.and_then(Map::latest) != Some(requested);
    is_changed.then_some(requested.map.as_str())
}

/// Whether a file certainly adds no column to its map. Derived columns are known only once the file is
/// applied, so this tries it on a copy of the catalog.
fn keeps_columns(catalog: &Catalog, file: &MapFile) -> bool {
    let count = |catalog: &Catalog| Some(catalog.map(&file.map).ok()?.schema()?.history().columns().len());
    let mut after = catalog.clone();
    maps::apply(&mut after, file.clone(), Consent::default()).is_ok() && count(&after) == count(catalog)
}
