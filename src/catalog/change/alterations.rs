//! Explains to the user how a new definition alters an existing map.
//!
//! The reply to `embergrid apply` has one sentence for each change, which says what now holds for the rows
//! that already exist, and for the window states (the summaries of each entity's events, from which rolling
//! features are read). Each function below compares one aspect of the two definitions, and returns `None` if
//! that aspect is unchanged.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::collections::BTreeSet;

use embergrid_base::row::{
    Column, Expiry, Kind, duration,
    enrichment::{Enrichment, Lookup},
    rolling_file::{Aggregate, FutureEvents, Rolling},
    schema_file::WhenFull,
    size,
};

use super::listing;
use crate::map::Map;

/// One sentence for each difference between two definitions of a map.
pub(crate) fn describe(before: &Map, after: &Map) -> Vec<String> {
    let mut changes = relaxed_columns(before, after);
    changes.extend([
        dropped(before, after),
        redefined(before, after),
        columns(before, after),
        ttl(before.expiry, after.expiry),
        max_idle(before.expiry, after.expiry),
        super::archives::describe(before, after),
        max_memory(before, after),
        requires_approval(before, after),
        conversion(before, after),
    ]);

    if let (Some(old), Some(new)) = (&before.rolling, &after.rolling) {
        let has_quantile = before.features().any(|feature| feature.aggregate == Aggregate::Quantile);
        changes.extend([lateness(old, new), keep(old, new, has_quantile), future(old, new)]);
    }

    let old = &before.enrichment;
    let new = &after.enrichment;
    changes.extend([labels(old, new), deadline(old, new), retired(before, after)]);

    // The rest is about stored rows, and a map is frozen only if it has none.
    if before.freeze.is_some() {
        return changes.into_iter().flatten().collect();
    }

    changes.push(added_features(before, after));
    for lookup in new.lookups() {
        changes.extend([static_setting(old, lookup), copies(before, after, lookup)]);
    }
    changes.extend([computed(before, after), replay(before, after)]);

    changes.into_iter().flatten().collect()
}

/// Describes each column that has become nullable, wider or less bounded.
fn relaxed_columns(before: &Map, after: &Map) -> Vec<Option<String>> {
    let (Some(old_schema), Some(new_schema)) = (before.schema(), after.schema()) else { return Vec::new() };

    let mut changes = Vec::new();
    for old in old_schema.columns() {
        let Some(new) = new_schema.named(&old.name).filter(|new| new.since() == old.since()) else {
            continue;
        };
        let name = &new.name;
        if new.kind != old.kind {
            let effect = match new.kind {
                Kind::F64 => {
                    "stored values stay exactly as they are, so a stored 0.1 reads as 0.10000000149011612, \
                     which conditions and `distinct` features treat as different from a new 0.1"
                }
                _ => "stored rows keep their values",
            };
            changes.push(setting(name, old.kind.to_string(), new.kind.to_string(), effect));
        }
        if new.nullable != old.nullable {
            changes.push(Some(format!(
                "`{name}` is nullable now: stored rows keep their values; readers, rules and models may \
                 get a null"
            )));
        }
        if (new.min, new.max) != (old.min, old.max) {
            changes.push(Some(format!(
                "`{name}` takes {}, and took {}: stored rows keep their values",
                new.bounds(),
                old.bounds()
            )));
        }
    }
    changes
}

/// Describes the columns that are gone.
fn dropped(before: &Map, after: &Map) -> Option<String> {
    let schema = after.schema()?;
    let gone = after.dropped_since(before).into_iter().filter(|name| schema.column(name).is_none());
    Some(format!("dropped {}: {}", names(gone)?, loss(before)))
}

/// Describes the columns that were dropped and added again. Other sentences say how they get their new
/// values.
fn redefined(before: &Map, after: &Map) -> Option<String> {
    let schema = after.schema()?;
    let added = after.dropped_since(before).into_iter().filter(|name| schema.column(name).is_some());
    Some(format!("redefined {}: {}", names(added)?, loss(before)))
}

/// What a map loses with a column.
fn loss(map: &Map) -> &'static str {
    let has_scores = map.schema().is_some_and(|schema| schema.columns().iter().any(|column| column.is_score));
    if map.freeze.is_some() {
        "the map is empty, so nothing is lost"
    } else if has_scores {
        "the stored values are lost; scores and decisions that were based on them stay, but can no longer \
         be explained"
    } else {
        "the stored values are lost"
    }
}

/// The derived columns that `before` has filled, and whose stored values `after` keeps.
fn kept_columns(before: &Map, after: &Map) -> BTreeSet<String> {
    let mut kept = before.active_columns();
    for name in after.dropped_since(before) {
        kept.remove(name);
    }
    kept
}

fn columns(before: &Map, after: &Map) -> Option<String> {
    let old = before.schema()?;
    let new = after.schema()?;
    let is_added = |column: &&Column| !column.is_derived && column.since() > old.id();
    let names = names(new.columns().iter().filter(is_added).map(|column| &column.name))?;
    Some(format!("added {names}: stored rows have null there"))
}

/// Describes a conversion between a state map, whose rows every write replaces, and an event map, whose rows
/// the first write fixes.
fn conversion(before: &Map, after: &Map) -> Option<String> {
    let change = match (before.is_event_map(), after.is_event_map()) {
        (false, true) => {
            "it is an event map now: a later write of a stored key changes only labels, and a source \
             removes no rows"
        }
        (true, false) => {
            "it is a state map now: a write replaces the stored row, and may score and decide it again"
        }
        _ => return None,
    };
    Some(change.to_owned())
}

fn ttl(old: Expiry, new: Expiry) -> Option<String> {
    let effect = match old.ttl_ms {
        Some(_) => "stored rows keep their expiry times until they are put again",
        None => "stored rows get it only when they are put again",
    };
    setting("ttl", time_or_none(old.ttl_ms), time_or_none(new.ttl_ms), effect)
}

fn max_idle(old: Expiry, new: Expiry) -> Option<String> {
    let effect = match new.max_idle_ms {
        Some(ms) if old.max_idle_ms.is_none_or(|before| ms < before) => {
            "stored rows expire too, and are deleted, unless they are read or written within that time \
             from now"
        }
        Some(_) => "it also applies to stored rows, whose idle time begins now",
        None => "stored rows no longer expire for being idle",
    };
    setting("max_idle", time_or_none(old.max_idle_ms), time_or_none(new.max_idle_ms), effect)
}

fn max_memory(before: &Map, after: &Map) -> Option<String> {
    let effect = match (after.max_memory, after.when_full) {
        (None, _) => "only the memory of the nodes limits the map",
        (Some(_), WhenFull::Refuse) => {
            "stored rows stay; above the limit, writes that add bytes are rejected"
        }
        (Some(_), WhenFull::Evict) => "stored rows are evicted until the map is within it",
    };
    let shown = |map: &Map| map.max_memory.map_or_else(|| "none".to_owned(), size::format);
    setting("max_memory", shown(before), shown(after), effect)
}

fn requires_approval(before: &Map, after: &Map) -> Option<String> {
    let effect = if after.requires_approval {
        "each further change of the map, of its bindings and of the maps that it looks up waits for a second \
         approver"
    } else {
        "one user can now change the map and its bindings without a second approver"
    };
    let shown = |map: &Map| map.requires_approval.to_string();
    setting("requires_approval", shown(before), shown(after), effect)
}

/// Describes a change of `lateness`: how far an event may be behind its entity's newest one and still get
/// features.
fn lateness(old: &Rolling, new: &Rolling) -> Option<String> {
    let effect = if new.lateness_ms > old.lateness_ms {
        "stored rows keep their features. An event time that is already too late for its entity stays too \
         late, because the windows have dropped the events that it needs. For an entity that was already \
         forgotten, late events get features without the forgotten events"
    } else {
        "it applies to every entity from now on; stored rows keep their features"
    };
    setting("lateness", duration::format(old.lateness_ms), duration::format(new.lateness_ms), effect)
}

/// Describes a change of `keep`, the number of an entity's newest events that are kept one by one. Older ones
/// are folded into summaries.
fn keep(old: &Rolling, new: &Rolling, has_quantile: bool) -> Option<String> {
    let effect = if new.keep > old.keep {
        "stored rows keep their features. Events that were already merged into summaries stay merged, so \
         an existing window is exact only after they have left it"
    } else {
        "stored rows keep their features; an existing window merges its oldest events into summaries when \
         its entity gets new events"
    };
    let quantiles = if has_quantile {
        ". Quantiles use the newest `keep` events, so their values change, and they are null while one of \
         those events is part of a summary"
    } else {
        ""
    };
    setting("keep", old.keep.to_string(), new.keep.to_string(), &format!("{effect}{quantiles}"))
}

/// Describes a change of `future`, the treatment of events whose time is in the future.
fn future(old: &Rolling, new: &Rolling) -> Option<String> {
    let shown = |future: FutureEvents| future.name().to_owned();
    setting("future", shown(old.future), shown(new.future), "stored rows keep their times")
}

/// Describes new labels: columns whose values become known after the row was scored.
fn labels(old: &Enrichment, new: &Enrichment) -> Option<String> {
    let names = names(new.labels.iter().filter(|label| !old.labels.contains(label)))?;
    Some(format!(
        "declared {names} as labels: only windows with `on` may read them, and a put that omits them keeps \
         them; a stored label counts in windows only if it has a time"
    ))
}

/// Describes a change of the time that a write waits for its reads from other partitions.
fn deadline(old: &Enrichment, new: &Enrichment) -> Option<String> {
    let old = old.deadline_ms.to_string();
    let new = new.deadline_ms.to_string();
    setting(
        "deadline_ms",
        old,
        new,
        "it applies to writes from now on; values that earlier writes missed stay null",
    )
}

/// Describes a change of whether a lookup, which copies columns of another map's row, may also fill old rows.
fn static_setting(old: &Enrichment, lookup: &Lookup) -> Option<String> {
    let known = old.lookups().find(|known| known.name == lookup.name)?;
    let effect = if lookup.is_static {
        "old rows may get the current values of the other map"
    } else {
        "stored rows keep their values, and old rows are not looked up"
    };
    let change = setting("static", known.is_static.to_string(), lookup.is_static.to_string(), effect)?;
    Some(format!("lookup `{}`: {change}", lookup.name))
}

/// Describes the columns that a lookup newly copies from another map.
fn copies(before: &Map, after: &Map, lookup: &Lookup) -> Option<String> {
    let known = kept_columns(before, after);
    let added: Vec<String> = lookup.column_names().filter(|name| !known.contains(name)).collect();
    let effect = if lookup.is_static {
        "a job looks up the values for stored rows"
    } else if after.replayed_lookups().any(|replayed| replayed.name == lookup.name) {
        "a job computes the values for stored rows from the rows that the other map still has; a value is \
         missing if its window reaches back to an expired row"
    } else if lookup.entity.is_some() {
        "stored rows are not looked up, because without [rolling] they have no event time"
    } else {
        "stored rows are not looked up, because the lookup is not `static`"
    };
    Some(format!("added {}, from the map `{}`: {effect}", names(added.iter())?, lookup.map))
}

fn computed(before: &Map, after: &Map) -> Option<String> {
    let known = kept_columns(before, after);
    let computed = after.enrichment.active_computed().map(|column| &column.name);
    let names = names(computed.filter(|name| !known.contains(*name)))?;
    Some(format!("added {names}: a job computes the values for stored rows"))
}

/// Warns that the backfill of added features also replays the pending rows: those that were loaded as
/// history, and have no windows or scores yet.
fn replay(before: &Map, after: &Map) -> Option<String> {
    let replays = !after.enrichment.sections.is_empty() && !after.features_added(Some(before)).is_empty();
    let change = "if a load of history is unfinished: the job also backfills the rows loaded so far, and \
                  their windows will not count the rest of that history";
    replays.then(|| change.to_owned())
}

/// Describes the columns whose definitions were removed. They stay in the schema, but are no longer filled.
fn retired(before: &Map, after: &Map) -> Option<String> {
    let old = kept_columns(before, after);
    let new = after.active_columns();
    let columns = before.schema()?.columns().iter().map(|column| &column.name);
    let names = names(columns.filter(|name| old.contains(*name) && !new.contains(*name)))?;
    Some(format!(
        "retired {names}, which the new definition leaves out: stored rows keep their values, new rows \
         have null there"
    ))
}

/// Describes the added rolling features, and the gaps in their values.
///
/// A backfill computes the values from the stored rows only, and a window may reach further back than those
/// (protocol rule 36). For example, a window of 30 days cannot be computed from rows that expire after 7.
fn added_features(before: &Map, after: &Map) -> Option<String> {
    let added = after.features_added(Some(before));
    let features = || after.features().filter(|feature| added.contains(&feature.name));
    let window_ms = features().map(|feature| feature.window_ms).max()?;
    let names = names(features().map(|feature| &feature.name))?;

    let window = duration::format(window_ms);
    let shortest_lifetime_ms = [before.expiry.ttl_ms, before.expiry.max_idle_ms].into_iter().flatten().min();
    let gap = if shortest_lifetime_ms.is_some_and(|ms| ms.cast_signed() < window_ms) {
        format!(
            "rows expire ({}) before a window of {window} ends, so values may be missing in all stored \
             rows, and in new ones for up to {window} from now",
            before.expiry
        )
    } else {
        "a value is missing if its window reaches back to an expired row, and does not count removed rows"
            .to_owned()
    };
    Some(format!("added {names}: a job computes the values from the rows that the map still has; {gap}"))
}

/// Describes the change of a setting and its effect. Returns `None` if the value is unchanged.
fn setting(name: &str, old: String, new: String, effect: &str) -> Option<String> {
    (old != new).then(|| format!("`{name}` is {new}, was {old}: {effect}"))
}

fn time_or_none(ms: Option<u64>) -> String {
    ms.map_or_else(|| "none".to_owned(), |ms| duration::format(ms.cast_signed()))
}

/// Formats a list of names. Returns `None` if it is empty.
fn names<'a, S: AsRef<str> + ?Sized + 'a>(names: impl Iterator<Item = &'a S>) -> Option<String> {
    let listed = listing(names.map(S::as_ref));
    if listed.is_empty() { None } else { Some(listed) }
}
