//! The steps of an apply (the request that creates or changes definitions) that concern the stored rows of a
//! map.
//!
//! Added rolling features need a *backfill*, the job that computes them for the existing rows, and dropped
//! columns a *compaction*, which frees their memory. A change may also convert a state map, whose rows every
//! write replaces, into an event map, whose rows the first write fixes, or the reverse.

use std::collections::{BTreeMap, BTreeSet};

use embergrid_api::resource::{Applied, Spec, map::MapSpec};
use embergrid_base::row::{Schema, enrichment::Lookup};
use embergrid_catalog::{Action, Catalog, ChangeSet, JobTask, Map};
use embergrid_core::partition::MapView;
use embergrid_types::{Error, Result, counted};

use super::{APPLY, trial};
use crate::{access::Caller, query::size, service::Service};

impl Service {
    /// Makes the set start the jobs that the stored rows of its maps need.
    pub(super) fn request_jobs(&self, set: &mut ChangeSet) {
        let maps = set.definitions.iter().filter(|definition| definition.kind == MapSpec::KIND);
        // The 0 stands for the map's number of rows, which `prepare_jobs` fills in.
        set.row_counts = maps.map(|map| (map.name.clone(), 0)).collect();
    }

    /// Rejects turning a state map that has rows into an event map, or the reverse, without `force`. Its
    /// writers rely on one of the two contracts.
    pub(super) async fn check_conversions(
        &self,
        set: &ChangeSet,
        before: &Catalog,
        after: &Catalog,
    ) -> Result<()> {
        if set.force {
            return Ok(());
        }

        for old in before.maps() {
            let Some(new) = after.map_by_id(old.id) else { continue };
            if old.is_event_map() == new.is_event_map() || size::size(&self.grid, old.id).await? == 0 {
                continue;
            }

            let (kind, effect) = if !new.is_event_map() {
                ("a state map", "a write would then replace a stored event, and might decide it again")
            } else if new.rolling.is_some() {
                ("an event map permanently", "a write could then change only the labels of a stored row")
            } else {
                ("an event map", "a write could then change only the labels of a stored row")
            };
            return Err(Error::conflict(format!(
                "map `{}` has rows, and would become {kind}: {effect}",
                old.name
            ))
            .hint(
                "if its writers are ready for that, repeat with the option `force=true`; otherwise create \
                 another map",
            ));
        }
        Ok(())
    }

    /// Tries the set's rolling features on stored rows, and counts the rows for its jobs. `after` is the
    /// catalog with the set.
    pub(super) async fn prepare_jobs(
        &self,
        caller: &Caller,
        set: &mut ChangeSet,
        before: &Catalog,
        after: &Catalog,
    ) -> Result<()> {
        for (name, rows) in &mut set.row_counts {
            let map = after.map(name)?;
            let before = before.map_by_id(map.id).map(|map| &**map);

            // Dropping and redefining count as corrections of the stored rows, and need the same grants.
            if before.is_some_and(|before| !map.dropped_since(before).is_empty()) {
                caller.check(APPLY, Action::Update(name))?;
            }

            let tried = trial::check(&self.grid, caller, before, after, map).await;
            tried.map_err(|error| error.within(format_args!("map `{name}`")))?;
            if !map.jobs_since(before).is_empty() {
                *rows = size::size(&self.grid, map.id).await?;
            }
        }
        Ok(())
    }
}

/// Tells the user of a dry run which jobs the change of each map would start. The set must have its row
/// counts.
pub(super) fn describe_costs(set: &ChangeSet, before: &Catalog, after: &Catalog, report: &mut [Applied]) {
    for applied in report.iter_mut().filter(|applied| applied.resource.kind == MapSpec::KIND) {
        let name = &applied.resource.name;
        let (Ok(map), Some(rows)) = (after.map(name), set.row_counts.get(name)) else { continue };
        let Some(old) = before.map_by_id(map.id) else { continue };

        for task in map.jobs_since(Some(old)) {
            let (job, effect) = match task {
                JobTask::Compact => ("compaction", "subscribers and sinks get no events for this"),
                _ => ("backfill", "subscribers and sinks get an update for each row that it changes"),
            };
            let rows = counted(*rows, "stored row");
            applied.changes.push(format!("cost: a {job} rewrites {rows} while writes go on; {effect}"));
        }
    }
}

/// Warns of each binding and lookup that reads a column whose values the set changes: a redefined one, or one
/// that is null until its backfill is done. The set must have its row counts.
pub(super) fn warn_of_readers(
    caller: &Caller,
    set: &ChangeSet,
    before: &Catalog,
    after: &Catalog,
    report: &mut [Applied],
) -> Result<()> {
    for applied in report.iter_mut().filter(|applied| applied.resource.kind == MapSpec::KIND) {
        let map = after.map(&applied.resource.name)?;
        let (Some(old), Some(schema)) = (before.map_by_id(map.id), map.schema()) else { continue };

        let redefined = map.dropped_since(old);
        let has_rows = set.row_counts.get(&map.name).is_some_and(|rows| *rows > 0);
        let added = if has_rows { map.features_added(Some(old)) } else { Vec::new() };
        let served = served_at_once(before, after, map)?;
        let unfilled: Vec<&str> =
            added.iter().filter(|name| !served.contains(name)).map(String::as_str).collect();
        if redefined.is_empty() && unfilled.is_empty() {
            continue;
        }

        let view = MapView::compile(after, map)?;
        let mut inputs = BTreeMap::<&str, BTreeSet<usize>>::new();
        for binding in &view.bindings {
            let name = &*binding.name;
            inputs.entry(name).or_default().extend(binding.input_columns());

            // A model that comes with the new definition is taken to be trained on it.
            let is_same_model =
                before.binding(name).ok().map(|old| old.model()) == Some(after.binding(name)?.model());
            if is_same_model && let Some(names) = among(schema, binding.input_columns(), &redefined) {
                applied.changes.push(format!(
                    "warning: the model of `{name}` reads {names}, and was trained on the old definition. Its scores \
                     are skewed (training-serving skew) until you retrain it on the new values. To avoid that, add \
                     the new definition under another name, and roll out a model that reads it"
                ));
            }
        }
        for decider in &view.deciders {
            let name = &*decider.name;
            inputs.entry(name).or_default().extend(&decider.inputs);

            let read = decider.inputs.iter().chain(&decider.computed_from_scores);
            if let Some(names) = among(schema, read.copied(), &redefined) {
                applied.changes.push(format!(
                    "warning: the rules of `{name}` read {names}: check their thresholds against the new definition"
                ));
            }
        }

        for other in after.maps() {
            let earlier = before.map_by_id(other.id).map(|earlier| &**earlier);
            let reader =
                Reader { map: other, earlier, is_visible: caller.may(Action::Describe(&other.name)) };
            applied.changes.extend(reader.warn_of_redefined(map, &redefined));
            applied.changes.extend(reader.warn_of_unfilled(map, &unfilled));
        }

        for (name, columns) in inputs {
            if let Some(names) = among(schema, columns.into_iter(), &unfilled) {
                applied.changes.push(format!(
                    "warning: `{name}` reads {names}, which new rows lack until the backfill is done. \
                     Meanwhile a model gets a null, rules give their `fallback`, and those decisions stay. \
                     To avoid that, apply the new feature first, and change the binding after `embergrid \
                     job backfill {}` has ended",
                    map.name
                ));
            }
        }
    }
    Ok(())
}

/// The columns of a map's lookups of windows that new rows get even before a backfill: all but the copies of
/// features that are being added to the other map.
fn served_at_once(before: &Catalog, after: &Catalog, map: &Map) -> Result<Vec<String>> {
    let mut served = Vec::new();
    for lookup in map.replayed_lookups() {
        let other = after.map(&lookup.map)?;
        let added = before.map_by_id(other.id).map(|old| other.features_added(Some(old))).unwrap_or_default();

        served.push(lookup.name.clone());
        let existing = lookup.columns.iter().filter(|feature| !added.contains(feature));
        served.extend(existing.map(|feature| lookup.copy_of(feature)));
    }
    Ok(served)
}

/// A map that may look up a changed one, the *source*.
struct Reader<'a> {
    map: &'a Map,
    /// Its definition before the change.
    earlier: Option<&'a Map>,
    /// Whether the user may see its definition. Otherwise the warnings name nothing of it.
    is_visible: bool,
}

impl Reader<'_> {
    /// Warns if its stored rows keep copies of the `redefined` columns of the source, or of its latest map.
    fn warn_of_redefined(&self, source: &Map, redefined: &[&str]) -> Option<String> {
        let is_source =
            |name: &str| name == source.name || source.latest().is_some_and(|latest| latest.map == name);
        let lookups = self.map.enrichment.lookups().filter(|lookup| is_source(&lookup.map));
        let mut copies = copies_of(lookups, redefined);

        // A copy that is added or redefined in the same change has no old values.
        let earlier = self.earlier?;
        let dropped = self.map.dropped_since(earlier);
        let schema = earlier.schema()?;
        copies.retain(|copy| schema.named(copy).is_some() && !dropped.contains(&copy.as_str()));

        let mut warning = format!(
            "warning: stored rows keep the old definition's values in {}, while new rows get the new one's. A \
             model there was trained on the old values (training-serving skew), and rules may need other \
             thresholds",
            self.describe(&copies)?
        );
        let replayed = self.map.replayed_lookups().filter(|lookup| lookup.map == source.name);
        if self.is_visible && !copies_of(replayed, redefined).is_empty() {
            warning += &format!(
                ". To replace the old values, run `embergrid job backfill {} --recompute` after the backfill \
                 of `{}`",
                self.map.name, source.name
            );
        }
        Some(warning)
    }

    /// Warns if it looks up windows of the source whose features are `unfilled` until their backfill is done.
    fn warn_of_unfilled(&self, source: &Map, unfilled: &[&str]) -> Option<String> {
        let reads_windows = |lookup: &&Lookup| lookup.map == source.name && lookup.entity.is_some();
        let copies = copies_of(self.map.enrichment.lookups().filter(reads_windows), unfilled);

        let mut warning = format!(
            "warning: rows that are written before `embergrid job backfill {}` has ended keep a null in {}",
            source.name,
            self.describe(&copies)?
        );
        if self.is_visible && self.map.replayed_lookups().any(|lookup| reads_windows(&lookup)) {
            warning += &format!(". To fill it in, run `embergrid job backfill {}` afterwards", self.map.name);
        }
        Some(warning)
    }

    /// Names some of its columns, as far as the user may see them. `None` if there are none.
    fn describe(&self, columns: &[String]) -> Option<String> {
        if columns.is_empty() {
            None
        } else if self.is_visible {
            Some(format!("`{}` of the map `{}`", columns.join("`, `"), self.map.name))
        } else {
            Some("the looked-up columns of a map that you may not see".to_owned())
        }
    }
}

/// The names of the columns into which `lookups` copy any of the `originals`.
fn copies_of<'a>(lookups: impl Iterator<Item = &'a Lookup>, originals: &[&str]) -> Vec<String> {
    let mut copies = Vec::new();
    for lookup in lookups {
        let copied = lookup.columns.iter().filter(|column| originals.contains(&column.as_str()));
        copies.extend(copied.map(|column| lookup.copy_of(column)));
    }
    copies
}

/// Lists those of the `columns` that have one of these `names`. `None` if there are none.
fn among(schema: &Schema, columns: impl Iterator<Item = usize>, names: &[&str]) -> Option<String> {
    let found = columns.map(|column| schema.columns()[column].name.as_str());
    let found: BTreeSet<&str> = found.filter(|name| names.contains(name)).collect();
    if found.is_empty() { None } else { Some(format!("`{}`", Vec::from_iter(found).join("`, `"))) }
}
