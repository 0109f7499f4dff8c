//! Retention of revisions, by mark and sweep.
//!
//! Recent revisions always stay. An older one is *surplus*: it stays until a scan of its map finds no row
//! that names it. A log that is full of named revisions takes no new one, except by a rollback, or by a
//! forced apply, which evicts the oldest.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use embergrid_types::{BindingId, Error, MapId, Result};
use serde::{Deserialize, Serialize};

use super::Revision;
use crate::{
    binding::Binding,
    limits::{MAX_REVISION_LOG_BYTES, RECENT_REVISION_BYTES, RECENT_REVISIONS},
    state::Catalog,
};

/// A way in which a row names a revision, with the revision's number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RevisionRef {
    /// The lineage of a score.
    Score(BindingId, u32),
    /// The mark of owed reasons. A job may have moved it to the score of another definition.
    OwedReasons(u32),
    /// The rule or the reasons in the column of this index.
    Column(usize, u32),
}

/// A revision that is kept only for the rows that may name it. It serves no more writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SurplusRevision {
    /// The binding's name.
    pub binding: String,
    /// The revision's number.
    pub number: u32,
    /// The ways in which a row can name it.
    pub refs: Vec<RevisionRef>,
}

/// A revision that is not stable, previous or the newest of a binding.
struct Unused<'a> {
    /// Its position among the revisions of its binding on its map, from 1: first those in use, then the
    /// others from the newest.
    rank: usize,
    name: &'a str,
    number: u32,
    revision: &'a Revision,
    /// The bytes of its map's unused revisions up to this one.
    total_bytes: usize,
}

impl Unused<'_> {
    fn is_surplus(&self) -> bool {
        self.rank > RECENT_REVISIONS || self.total_bytes > RECENT_REVISION_BYTES
    }

    fn is_beyond_limit(&self) -> bool {
        self.total_bytes > MAX_REVISION_LOG_BYTES
    }
}

/// The unused revisions by rank, so that a limit shortens the longest logs of a map first.
fn unused(catalog: &Catalog) -> Vec<Unused<'_>> {
    let mut unused = Vec::new();
    for (name, revisions) in catalog.stored.revision_logs.iter() {
        let newest = revisions.keys().next_back().copied();
        let binding = catalog.stored.bindings.get(name);
        let in_use = binding.map_or([None; 3], |binding| [Some(binding.revision), binding.previous, newest]);
        let (used, others): (Vec<_>, Vec<_>) =
            revisions.iter().rev().partition(|(number, _)| in_use.contains(&Some(**number)));
        let mut counts = BTreeMap::<MapId, usize>::new();
        used.iter().for_each(|(_, revision)| *counts.entry(revision.map).or_default() += 1);
        for (number, revision) in others {
            let rank = counts.entry(revision.map).or_default();
            *rank += 1;
            unused.push(Unused { rank: *rank, name, number: *number, revision, total_bytes: 0 });
        }
    }
    unused.sort_unstable_by_key(|one| (one.rank, one.name, one.number));
    let mut totals = BTreeMap::<MapId, usize>::new();
    for one in &mut unused {
        let total = totals.entry(one.revision.map).or_default();
        *total = total.saturating_add(one.revision.bytes);
        one.total_bytes = *total;
    }
    unused
}

/// Removes the unused revisions that `selects` accepts. Returns whether there were any.
fn remove(catalog: &mut Catalog, selects: &dyn Fn(&Unused<'_>) -> bool) -> bool {
    let selected = unused(catalog).into_iter().filter(selects);
    let keys: Vec<_> = selected.map(|one| (one.name.to_owned(), one.number)).collect();
    let logs = Arc::make_mut(&mut catalog.stored.revision_logs);
    let is_changed = !keys.is_empty();
    for (name, number) in keys {
        logs.entry(name).or_default().remove(&number);
    }
    logs.retain(|_, revisions| !revisions.is_empty());
    is_changed
}

/// Forgets the revisions of dropped maps.
pub(crate) fn trim(catalog: &mut Catalog) {
    let stored = &mut catalog.stored;
    Arc::make_mut(&mut stored.revision_logs).retain(|_, revisions| {
        revisions.retain(|_, revision| stored.maps.contains_key(&revision.map));
        !revisions.is_empty()
    });
}

/// Forgets the oldest revisions of these maps beyond the limit, even if rows name them.
pub(crate) fn evict(catalog: &mut Catalog, maps: &BTreeSet<MapId>) {
    remove(catalog, &|one| maps.contains(&one.revision.map) && one.is_beyond_limit());
}

/// Forgets those of these revisions that are still surplus. Returns whether there were any.
pub(crate) fn forget(catalog: &mut Catalog, map: MapId, revisions: &BTreeSet<(String, u32)>) -> bool {
    remove(catalog, &|one| {
        one.revision.map == map && one.is_surplus() && revisions.contains(&(one.name.to_owned(), one.number))
    })
}

impl Catalog {
    /// The surplus revisions by map. There are none during a restore, whose rows are yet to come.
    pub fn surplus_revisions(&self) -> BTreeMap<MapId, Vec<SurplusRevision>> {
        let mut by_map = BTreeMap::<MapId, Vec<SurplusRevision>>::new();
        let surplus = unused(self).into_iter().filter(|one| one.is_surplus() && self.restoring.is_none());
        for Unused { name, number, revision: Revision { id, map, spec, .. }, .. } in surplus {
            let schema = self.map_by_id(*map).and_then(|map| map.schema());
            let rule = spec.decision.as_ref().and_then(|decision| decision.rule_column.as_ref());
            let reasons = spec.reasons.as_ref().map(|reasons| &reasons.column);
            let columns = rule.into_iter().chain(reasons).filter_map(|column| schema?.require(column).ok());
            let mut refs = vec![RevisionRef::Score(*id, number), RevisionRef::OwedReasons(number)];
            refs.extend(columns.map(|at| RevisionRef::Column(at, number)));
            by_map.entry(*map).or_default().push(SurplusRevision { binding: name.to_owned(), number, refs });
        }
        by_map
    }

    /// Whether the unused revisions of a map exceed their limit.
    pub fn is_revision_log_full(&self, map: MapId) -> bool {
        unused(self).iter().any(|one| one.revision.map == map && one.is_beyond_limit())
    }

    /// Refuses a change that adds a revision to a full log.
    pub fn check_room_for_revisions(&self, after: &Catalog) -> Result<()> {
        let is_new = |binding: &Binding| self.revision(&binding.name, binding.newest_revision()).is_none();
        match after.bindings().find(|binding| is_new(binding) && self.is_revision_log_full(binding.map)) {
            Some(_) => Err(Error::conflict(format!(
                "this change adds a revision to a map whose revisions take over {} MiB, the limit", MAX_REVISION_LOG_BYTES >> 20
            ))
            .hint("remove the rows that name old ones and wait ten minutes; or save them with `embergrid --json binding revisions`, and \
                   apply a changed binding with `--force` (in the APIs, `force`), which forgets the oldest. \
                   `embergrid binding rollback` works even now")),
            None => Ok(()),
        }
    }

    /// The number of revisions of these maps that were evicted since `before`.
    fn evicted_since(&self, before: &Catalog, maps: &[MapId]) -> usize {
        let is_evicted = |one: &&Unused<'_>| {
            maps.contains(&one.revision.map) && self.revision(one.name, one.number).is_none()
        };
        unused(before).iter().filter(is_evicted).count()
    }

    /// A warning if bindings have followed an alias of a model since `before`, and so evicted revisions. It
    /// names no binding and no map: moving an alias needs no grant on them.
    pub fn alias_eviction_warning(&self, before: &Catalog, model: &str) -> Option<String> {
        let has_followed = |binding: &&Arc<Binding>| {
            binding.spec.model_name() == Some(model)
                && before
                    .binding(&binding.name)
                    .is_ok_and(|old| old.spec == binding.spec && old.revision != binding.revision)
        };
        let maps: Vec<MapId> = self.bindings().filter(has_followed).map(|binding| binding.map).collect();
        let evicted = self.evicted_since(before, &maps);
        (evicted > 0).then(|| {
            format!("warning: this forgets {evicted} of the oldest revisions of the maps that it scores, although rows may name them")
        })
    }

    /// A warning if a change since `before` has evicted revisions of a map, or if they take over three
    /// quarters of their limit.
    pub fn revision_log_warning(&self, before: &Catalog, map: MapId) -> Option<String> {
        let evicted = self.evicted_since(before, &[map]);
        if evicted > 0 {
            return Some(format!(
                "warning: this forgets {evicted} of the oldest revisions of its map, although rows may name them"
            ));
        }
        let all = self.stored.revision_logs.values().flat_map(BTreeMap::values);
        let bytes: usize = all.filter(|revision| revision.map == map).map(|revision| revision.bytes).sum();
        let taken = bytes >> 20;
        let limit = MAX_REVISION_LOG_BYTES >> 20;
        (bytes > MAX_REVISION_LOG_BYTES / 4 * 3).then(|| {
            format!(
                "warning: the revisions of its map take {taken} MiB, and beyond {limit} MiB a new one needs `--force`, which forgets the \
                 oldest: save them with `embergrid --json binding revisions`, or remove old rows"
            )
        })
    }
}
