//! Creates, alters and drops maps.
//!
//! A user declares a map in a file, which is applied again after each edit. The first time creates the map.
//! Later, [`evolve`] compares the file with the present definition. Stored rows are not rewritten, so it
//! accepts only changes under which they stay valid: a column may be added if it is nullable, and may become
//! nullable, wider or less bounded. A change that loses values needs the user's [`Consent`], and `dropping`
//! works out which columns it concerns. The key never changes, unless the map is empty (see `recreation`).
//!
//! `features` and `enrichment` evolve the derived columns, which the grid fills: rolling features, values
//! read from other partitions, and computed columns. One that a file no longer defines is *retired*, and an
//! added one is computed for the stored rows by a *backfill* job. `latest` maintains the *latest map*, with
//! the newest event of each entity, if the file declares one.

use std::{collections::BTreeSet, sync::Arc};

use embergrid_base::row::{
    Column, Expiry, MAX_NAME_BYTES, Schema,
    schema_file::{MapFile, check_column},
};
use embergrid_definitions::{
    enrich::{Enricher, check_reads_no_computed, with_columns, with_event_columns},
    rolling::with_features,
};
use embergrid_types::{Class, Error, ErrorDetail, KeyKind, MapId, Result, SchemaId};

use super::{
    archives, check_limit,
    dropping::{self, Drops},
    enrichment, features, jobs, latest, listing, recreation, take,
};
use crate::{
    job::{Job, JobTask},
    limits::MAX_MAPS,
    map::{Map, MapKind},
    state::Catalog,
};

/// The hint for a setting that cannot change.
pub(super) const KEEP_HINT: &str = "keep the value that `embergrid get map` prints, or export the rows, \
                                    and load them into a new map; this can change only while the map is \
                                    empty";

/// The changes that lose stored values, as far as an apply allows them for one map.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Consent<'a> {
    /// The columns to drop.
    pub(crate) dropped: &'a [String],
    /// Whether derived columns may be redefined, and features may be added over scores that were replaced.
    pub(crate) force: bool,
    /// The map is known to be empty if it is frozen with this token. Anything may change then.
    pub(crate) freeze: Option<u64>,
}

/// Creates the map of a file, or alters the existing map of that name.
pub(crate) fn apply(catalog: &mut Catalog, mut file: MapFile, consent: Consent<'_>) -> Result<()> {
    inherit_column_properties(catalog, &mut file, consent.dropped)?;

    // Add the derived columns to the file's schema: for rolling features, for events, and for enrichment.
    if let (Some(schema), Some(rolling)) = (&mut file.schema, &file.rolling) {
        check_reads_no_computed(schema, file.key_kind, rolling, &file.enrichment)?;
        *schema = with_features(schema, file.key_kind, rolling)?;
    }
    if file.is_event_map()
        && let Some(schema) = &mut file.schema
    {
        *schema = with_event_columns(schema)?;
    }
    if !file.enrichment.is_empty()
        && let Some(schema) = &mut file.schema
    {
        *schema = with_columns(schema, file.key_kind, file.rolling.as_ref(), &file.enrichment, &|name| {
            Ok(catalog.map(name)?.shape())
        })?;
    }

    let name = file.map.clone();
    let Ok(map) = catalog.map(&name).cloned() else {
        add(catalog, &file, None)?;
        return latest::define(catalog, &name, &[]);
    };
    if map.latest_of.is_some() {
        return latest::check_restated(&map, &file, consent);
    }

    // An empty map has no values to lose. With that consent, `alter` changes nothing if it fails.
    let is_empty = map.freeze.is_some() && map.freeze == consent.freeze;
    let consent = Consent { force: consent.force || is_empty, ..consent };
    let dropped = match alter(catalog, &map, &file, consent) {
        Ok(dropped) => dropped,
        Err(error) if is_empty && error.class == Class::Conflict => {
            recreation::recreate(catalog, &map, file, error)?;
            Vec::new()
        }
        Err(error) => return Err(error),
    };
    latest::define(catalog, &name, &dropped)
}

/// Completes the columns of a file with two properties that it may leave to the existing map.
fn inherit_column_properties(catalog: &Catalog, file: &mut MapFile, dropped: &[String]) -> Result<()> {
    let Ok(map) = catalog.map(&file.map) else { return Ok(()) };
    let (Some(present), Some(requested)) = (map.schema(), &mut file.schema) else { return Ok(()) };
    let mut columns = requested.columns().to_vec();

    // A score keeps its type if the file has a narrower one, unless it is dropped. The type in an export
    // follows from the library of the model that first wrote the column, and a wider column takes every
    // model.
    for score in columns.iter_mut().filter(|column| column.is_score && !dropped.contains(&column.name)) {
        if let Some(stored) = present.named(&score.name)
            && score.lost_by(stored).is_none()
        {
            score.kind = stored.kind;
        }
    }

    // A file without `[rolling]` keeps the settings of that table. So it also keeps the affinity that it may
    // have left to `rolling.entity`.
    if map.rolling.is_some()
        && requested.affinity().is_none()
        && let Some(entity) = present.affinity()
        && let Some(index) = requested.column(&present.columns()[entity].name)
    {
        columns[index].is_affinity = true;
    }

    // The file's own columns were valid, and a wider score is too. So only the affinity can be at fault.
    *requested = Schema::new(requested.id(), columns)
        .map_err(|error| error.hint("it is the entity of the map's [rolling], which the file leaves out"))?;
    Ok(())
}

/// Changes a map in place. Returns the names of the columns that this drops.
fn alter(catalog: &mut Catalog, map: &Map, file: &MapFile, consent: Consent<'_>) -> Result<Vec<String>> {
    check_same_key(map, file)?;
    let Drops { columns: dropped, redefined } = dropping::find(map, file, consent.dropped)?;
    latest::check_kept(map, file, &dropped)?;
    archives::check_change(catalog, map, file, consent.force)?;
    if !dropped.is_empty() {
        check_no_update(catalog, map)?;
    }
    evolve(catalog, map, file, &dropped)?;

    // This comes last, so that nobody is asked to force a change that is impossible anyway.
    if !redefined.is_empty() && !consent.force {
        let message = match &redefined[..] {
            [name] => format!("the column `{name}` has another definition"),
            names => {
                format!("the columns {} have other definitions", listing(names.iter().map(String::as_str)))
            }
        };
        return Err(Error::conflict(message).hint(
            "repeat with the option `force=true` to discard the stored values and compute them again, or \
             give the new definition a new name",
        ));
    }

    if !consent.force {
        check_scores_as_served(catalog, map)?;
    }

    // A later column of the same name is not the one that a former definition of a binding has filled.
    for binding in catalog.stored.bindings.values_mut().filter(|binding| binding.map == map.id) {
        if binding.former.iter().flat_map(|former| &former.columns).any(|name| dropped.contains(name)) {
            for former in &mut Arc::make_mut(binding).former {
                former.columns.retain(|name| !dropped.contains(name));
            }
        }
    }
    Ok(dropped)
}

/// Rejects an added feature over a score that a job may have replaced in stored rows (protocol rule 118). The
/// served scores are gone, so its live windows would be too low. `before` is the map without the feature.
fn check_scores_as_served(catalog: &Catalog, before: &Map) -> Result<()> {
    let Some(plan) = catalog.map(&before.name)?.shape().own_plan()? else { return Ok(()) };
    let name_of = |column: usize| &plan.schema.columns()[column].name;

    for column in plan.feedback_columns() {
        let feature = name_of(column);
        if before.features().any(|known| known.name == *feature) {
            continue;
        }

        for score in plan.inputs_of(column).map(name_of) {
            if let Some(job) = last_scoring_job(catalog, before.id, score) {
                return Err(Error::conflict(format!(
                    "the feature `{feature}` reads `{score}`, which job {} has computed for stored rows; it \
                     would count those scores as null, until its window no longer reaches back to {}",
                    job.id, job.started_at
                ))
                .hint("if that time is long past, or lower values do no harm, use the option `force=true`"));
            }
        }
    }
    Ok(())
}

/// The newest job that the catalog remembers to have written a score column of a map.
fn last_scoring_job<'a>(catalog: &'a Catalog, map: MapId, score: &str) -> Option<&'a Arc<Job>> {
    let writer = catalog.bindings_of(map).find(|binding| binding.spec.outputs.contains_key(score))?;
    catalog.jobs().rfind(|job| {
        job.map == map && matches!(&job.task, JobTask::Score { binding, .. } if *binding == writer.name)
    })
}

/// Rejects dropping a column during an update job, which may still be copying it into another.
fn check_no_update(catalog: &Catalog, map: &Map) -> Result<()> {
    let is_update = |job: &&Arc<Job>| job.map == map.id && matches!(job.task, JobTask::Update { .. });
    match jobs::active(catalog).find(is_update) {
        Some(job) => Err(Error::conflict(format!(
            "no column can be dropped or redefined while job {} updates the rows",
            job.id
        ))
        .hint("wait for the job, or cancel it")),
        None => Ok(()),
    }
}

/// Adds score columns to a map.
pub(super) fn add_scores(catalog: &mut Catalog, map: &Map, scores: Vec<Column>) -> Result<()> {
    let Some(present) = map.schema() else { return Ok(()) };
    scores.iter().try_for_each(check_column)?;

    let columns = present.columns().iter().cloned().chain(scores).collect();
    let schema = present.evolve(SchemaId(catalog.next.schema), columns, &[])?;
    replace_with_schema(catalog, map, map.clone(), schema)
}

/// Checks the columns that a map's definition reads, and the rules that span maps.
pub(crate) fn check(catalog: &Catalog, name: &str) -> Result<()> {
    let map = catalog.map(name)?;
    enrichment::check_labels_not_copied(catalog, map)?;
    enrichment::check_no_cycle(catalog, map)?;
    check_unstored(catalog, map)?;
    archives::check_columns(map)?;
    Enricher::compile(map.shape(), catalog.partition_count, &|name| Ok(catalog.map(name)?.shape()))?;

    for lookup in map.enrichment.lookups() {
        let other = catalog.map(&lookup.map)?;
        let copied = lookup.columns.iter().try_for_each(|name| other.check_not_retired(name));
        copied.map_err(|error| error.within(format_args!("lookup `{}`", lookup.name)))?;
    }

    check_looked_up(catalog, map)?;
    match map.latest() {
        Some(latest) => check_looked_up(catalog, catalog.map(&latest.map)?),
        None => Ok(()),
    }
}

/// Checks that a map still suits the lookups of other maps. The errors do not name those, which the user may
/// have no grant for; [`Catalog::disclose`] adds them.
fn check_looked_up(catalog: &Catalog, map: &Map) -> Result<()> {
    let kind = |map: &Map, column: &str| Some(map.schema()?.named(column)?.kind);
    let detail = || ErrorDetail::LookedUp(map.name.clone());

    for other in catalog.maps() {
        for lookup in other.enrichment.lookups().filter(|lookup| lookup.map == map.name) {
            let copied = lookup.columns.iter().try_for_each(|name| map.check_not_retired(name));
            copied.map_err(|error| error.within("a lookup of another map").detail(detail()))?;

            let differs = |name: &&String| kind(map, name) != kind(other, &lookup.copy_of(name));
            if let Some(name) = lookup.columns.iter().find(differs) {
                return Err(Error::conflict(format!(
                    "a lookup of another map copies the column `{name}`, which would be dropped or get another \
                     type"
                ))
                .hint(
                    "apply every map that copies the column in the same command, so that the copies change \
                     with it")
                .detail(detail()));
            }

            // A redefined feature may keep its name and type, and belong to another entity or table.
            if let Err(error) = map.shape().looked_up_windows(lookup) {
                let message = format!("a lookup of another map would no longer fit: {}", error.message);
                return Err(Error::conflict(message)
                    .hint("apply every map that looks up these windows in the same command")
                    .detail(detail()));
            }
        }
    }
    Ok(())
}

/// Rejects the definitions that would need the value of an unstored column after its write.
///
/// An event is stored even if its score is late, and derived columns are computed again from stored rows.
fn check_unstored(catalog: &Catalog, map: &Map) -> Result<()> {
    for lookup in map.enrichment.lookups() {
        let Some(schema) = catalog.map(&lookup.map).ok().and_then(|other| other.schema()) else { continue };
        let mut copied = lookup.columns.iter().filter_map(|name| schema.named(name));
        if let Some(Column { name, .. }) = copied.find(|column| !column.is_stored) {
            return Err(Error::invalid(format!(
                "a lookup copies `{name}`, which `{}` does not store",
                lookup.map
            ))
            .hint("leave that column out of the lookup"));
        }
    }

    let Some(schema) = map.schema() else { return Ok(()) };
    for Column { name, .. } in schema.columns().iter().filter(|column| !column.is_stored) {
        if map.enrichment.labels.contains(name) {
            return Err(
                Error::invalid(format!("the label `{name}` must be stored")).hint("leave out `stored`")
            );
        }
        if map.is_event_map() || !map.enrichment.sections.is_empty() || !map.enrichment.computed.is_empty() {
            return Err(Error::invalid(format!(
                "`{name}` is not stored, so the map cannot have events, rolling features, context or \
                 computed columns"
            ))
            .hint("move the column to a separate map, and read its scores from there with a lookup"));
        }
    }
    Ok(())
}

/// Creates a map. `latest_of` is its parent if it is a latest map.
pub(super) fn add(catalog: &mut Catalog, file: &MapFile, latest_of: Option<MapId>) -> Result<()> {
    check_limit("maps", catalog.stored.maps.len(), MAX_MAPS)?;
    check_limit("map ids", catalog.next.map as usize, MapId::MAX_MAPS as usize)?;
    if file.key_name.as_ref().is_some_and(|name| name.is_empty() || name.len() > MAX_NAME_BYTES) {
        return Err(Error::invalid(format!("the key's name has 1 to {MAX_NAME_BYTES} bytes")));
    }

    let kind = match &file.schema {
        None => MapKind::Plain,
        Some(columns) => {
            let id = SchemaId(catalog.next.schema);
            let schema = columns.clone().with_id(id)?;
            check_key_name(file.key_name.as_deref(), &schema)?;
            take(&mut catalog.next.schema, "schema")?;
            MapKind::Feature(Arc::new(schema))
        }
    };

    let id = MapId(take(&mut catalog.next.map, "map")?);
    let mut map = Map {
        id,
        name: file.map.clone(),
        key_name: file.key_name.clone(),
        key_kind: file.key_kind,
        has_affinity_index: file.has_affinity_index,
        kind,
        when_full: file.when_full,
        max_memory: file.max_memory,
        requires_approval: file.requires_approval,
        events: file.events,
        rolling: file.rolling.clone(),
        enrichment: file.enrichment.clone(),
        expiry: file.expiry,
        archive: None,
        had_expiry: false,
        erasures: 0,
        erased_at: None,
        latest_of,
        copy_of: None,
        freeze: None,
    };
    map.archive = archives::define(catalog, &map, file.archive.as_ref())?;
    // `level` is the newest schema that has added to the enrichment, and `ready` the newest whose features
    // new rows may read. A new map has no rows, so none of its features waits for a backfill.
    map.enrichment.ready = map.level();
    catalog.stored.map_ids.insert(map.name.clone(), id);
    catalog.stored.maps.insert(id, Arc::new(map));
    Ok(())
}

/// Checks that no column has the name of the key, which would make files ambiguous.
fn check_key_name(key: Option<&str>, schema: &Schema) -> Result<()> {
    match key {
        Some(key) if schema.column(key).is_some() => {
            Err(Error::invalid(format!("`{key}` names the key and a column")).hint("rename one of them"))
        }
        _ => Ok(()),
    }
}

/// Applies a file to an existing map with the same key, and drops the columns named in `dropped`. This also
/// ends a freeze. It changes nothing if it fails.
pub(super) fn evolve(catalog: &mut Catalog, map: &Map, file: &MapFile, dropped: &[String]) -> Result<()> {
    if map.has_affinity_index != file.has_affinity_index {
        return Err(Error::conflict("it has another `key.index`").hint(KEEP_HINT));
    }
    if map.when_full != file.when_full {
        return Err(Error::conflict("it has another `when_full`").hint(KEEP_HINT));
    }

    let altered = Map {
        events: file.events,
        expiry: file.expiry,
        max_memory: file.max_memory,
        requires_approval: file.requires_approval,
        freeze: None,
        ..dropping::without(map, dropped)
    };
    let (present, requested) = match (map.schema(), &file.schema) {
        (None, None) => {
            replace(catalog, map, altered);
            return Ok(());
        }
        (Some(present), Some(requested)) => (present, requested),
        (None, Some(_)) => return Err(Error::conflict("it is plain: it has no schema").hint(KEEP_HINT)),
        (Some(_), None) => return Err(Error::conflict("it has a schema: it is not plain").hint(KEEP_HINT)),
    };

    // Evolve the definitions of derived columns. `id` is not taken from its counter until it proves
    // necessary.
    let id = SchemaId(catalog.next.schema);
    let rolling = features::evolve(altered.rolling.as_ref(), file.rolling.as_ref(), id)?;
    let enrichment = enrichment::evolve(&altered.enrichment, &file.enrichment, id, &map.name)?;
    enrichment::check_new_labels(present, dropped, &altered.enrichment, &enrichment)?;
    let mut altered = Map { rolling, enrichment, ..altered };
    altered.archive = archives::define(catalog, &altered, file.archive.as_ref())?;

    // Only a change of the columns needs a new schema.
    let requested = features::with_generated_columns(requested, present, dropped)?;
    check_kept_values(map, present, &requested, dropped)?;
    let is_present = |new: &Column| present.named(&new.name).is_some_and(|old| old.is_defined_as(new));
    if dropped.is_empty() && requested.columns().iter().all(is_present) {
        // A revived column (one that was retired and is now filled again) is dated with this id. The id must
        // then be used up, although no schema gets it.
        if altered.level() == id || altered.features().any(|feature| feature.revived_at == Some(id)) {
            take(&mut catalog.next.schema, "schema")?;
        }
        replace(catalog, map, altered);
        return Ok(());
    }

    let schema = present.evolve(id, requested.columns().to_vec(), dropped)?;
    replace_with_schema(catalog, map, altered, schema)
}

/// Stores a map with a new schema, which has the catalog's next schema id.
fn replace_with_schema(catalog: &mut Catalog, before: &Map, map: Map, schema: Schema) -> Result<()> {
    check_key_name(map.key_name.as_deref(), &schema)?;
    take(&mut catalog.next.schema, "schema")?;
    replace(catalog, before, Map { kind: MapKind::Feature(Arc::new(schema)), ..map });
    Ok(())
}

/// Stores a map if it differs from the one `before`, and ends a backfill that has nothing left to compute.
fn replace(catalog: &mut Catalog, before: &Map, mut map: Map) {
    if map == *before {
        return;
    }

    // Added window features are null in new rows until a backfill raises `ready`. Without any, it rises now.
    if !map.schema().is_some_and(|schema| map.enrichment.awaits_backfill(schema)) {
        map.enrichment.ready = map.level();
    }

    let backfillable: BTreeSet<String> = map.backfillable_columns().collect();
    let has_nothing_to_compute = |job: &Job| {
        let JobTask::Backfill { features, recompute: false } = &job.task else { return false };
        job.map == map.id
            && map.enrichment.sections.is_empty()
            && features.iter().all(|name| !backfillable.contains(name))
    };
    jobs::fail(catalog, has_nothing_to_compute, "its features were retired");

    archives::follow(catalog, before, &map);
    let had_expiry = before.had_expiry || before.expiry != Expiry::default();
    catalog.stored.maps.insert(map.id, Arc::new(Map { had_expiry, ..map }));
}

const KEY_HINT: &str = "the key can change only in a map without rows and window states: keep it, or \
                        export the rows, and load them into a new map";

/// Rejects another name, type or affinity of the key.
fn check_same_key(map: &Map, file: &MapFile) -> Result<()> {
    let shown = |name: &Option<String>, kind: Option<KeyKind>| {
        let name = name.as_deref().unwrap_or("unnamed");
        match kind {
            None => format!("{name}, of any type"),
            Some(kind) => format!("{name}, of type {}", kind_name(kind)),
        }
    };

    if map.key_name == file.key_name && map.key_kind == file.key_kind {
        return match (map.schema(), &file.schema) {
            (Some(present), Some(requested)) => check_same_affinity(present, requested, file),
            _ => Ok(()),
        };
    }
    Err(Error::conflict(format!(
        "the key is `{}`, not `{}`",
        shown(&map.key_name, map.key_kind),
        shown(&file.key_name, file.key_kind)
    ))
    .hint(KEY_HINT))
}

/// Rejects a change of the affinity, the column that decides the partition of a row.
fn check_same_affinity(present: &Schema, asked: &Schema, file: &MapFile) -> Result<()> {
    let describe = |schema: &Schema| match schema.affinity() {
        Some(index) => format!("the affinity `{}`", schema.columns()[index].name),
        None => "no affinity".to_owned(),
    };
    let present = describe(present);
    let asked = describe(asked);
    if present == asked {
        return Ok(());
    }

    let origin = if file.rolling.is_some() { ", which is the entity of [rolling]" } else { "" };
    Err(Error::conflict(format!("its key has {present}, and the file has {asked}{origin}")).hint(KEY_HINT))
}

fn kind_name(kind: KeyKind) -> &'static str {
    match kind {
        KeyKind::I64 => "i64",
        KeyKind::Str => "str",
        KeyKind::Bytes => "bytes",
    }
}

/// Rejects a file under which a column that is not `dropped` could not keep its stored values. Columns are
/// compared by name, in any order.
fn check_kept_values(map: &Map, present: &Schema, requested: &Schema, dropped: &[String]) -> Result<()> {
    for old in present.columns().iter().filter(|old| !dropped.contains(&old.name)) {
        let name = &old.name;
        let option = format!("the option `drop={}.{name}`", map.name);
        let Some(new) = requested.named(name) else {
            return Err(Error::conflict(format!("the column `{name}` is missing"))
                .hint(format!(
                "put it back, or discard its stored values with {option}; to rename it, first add the new column, \
                 and fill that with `embergrid job update`"
            )));
        };
        if let Some(difference) = old.lost_by(new) {
            return Err(Error::conflict(format!("the column `{name}` {difference}")).hint(format!(
                "a column can only become nullable, less bounded, or wider (i32 to i64, f32 to f64), so \
                 that stored values stay valid. Add another column, and fill it with `embergrid job \
                 update`. Or make the column nullable, discard its values with {option}, and write new \
                 ones with `embergrid map update {}`",
                map.name
            )));
        }
    }
    Ok(())
}

/// Drops a map, and fails its jobs.
pub(crate) fn drop(catalog: &mut Catalog, name: &str) -> Result<()> {
    let map = catalog.map(name)?.clone();
    let id = map.id;
    latest::undeclare(catalog, &map);
    catalog.stored.map_ids.remove(name);
    catalog.stored.maps.remove(&id);
    catalog.archives.remove(&id);

    let is_erasure = |job: &Job| job.map == id && job.erasure().is_some();
    let was_erasing = jobs::active(catalog).any(|job| is_erasure(job));
    jobs::fail(catalog, is_erasure, "the map was dropped; the log is purged all the same");
    jobs::fail(catalog, |job| job.map == id, "the map was dropped");
    // The erased rows are still in the logs, and the failed erasure will not purge (delete) those logs.
    if was_erasing {
        catalog.begin_purge(id);
    }
    Ok(())
}
