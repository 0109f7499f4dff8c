//! "A backfill and a rebuild count the events that have left memory, each of them once" (rules 67 and 91).
//!
//! Only the visits of today are judged: a job may leave out a day that no live window reaches back to.

use std::collections::BTreeMap;

use embergrid_core::{
    archive::MemoryStore,
    partition::{Core, MapView},
};
use embergrid_definitions::rolling::WindowState;
use embergrid_types::{KeyRef, SchemaId, Timestamp};

use super::{
    super::{Oracles, Verdict, ensure, erasures::Entity, replicas},
    Ledger,
    log::row_of,
};
use crate::{cluster::clock, purchases::integer};

/// The kinds of entities, each with its count and the copy of that which a run may add.
const COUNTS: [(&str, [&str; 2]); 2] =
    [("card", ["card_count", "card_copy"]), ("device", ["device_count", "device_copy"])];

/// The fewest and the most events that each entity may count.
pub(crate) type Bounds = BTreeMap<Entity, (usize, usize)>;

fn is_today(time: i64) -> bool {
    time >= clock::elapsed(0).0
}

impl Ledger {
    /// The bounds that the logs give. A live window also counts repeats and removed events, which a job does
    /// not find. After a loss there are no bounds.
    pub(crate) fn logged_counts(&self, oracles: &Oracles) -> Bounds {
        let mut bounds = Bounds::new();
        if oracles.partitions.iter().any(|history| history.is_waived()) {
            return bounds;
        }

        for log in self.logs.values() {
            for (entity, created) in log.created.iter().filter(|(_, created)| is_today(created[0].time)) {
                let (fewest, most) = bounds.entry(*entity).or_default();
                *fewest += log.lasting(oracles, *entity);
                *most += created.len();
            }
        }
        bounds
    }

    /// The exact counts of the events in the archive.
    pub(crate) fn archived_counts(&mut self, map: &MapView, files: &MemoryStore) -> Result<Bounds, String> {
        self.read(files)?;

        let mut bounds = Bounds::new();
        for (_, image) in self.images.values().filter_map(|images| images.last()) {
            let row = row_of(map, &image.record);
            if image.is_removed || !is_today(integer(row, "time").unwrap()) {
                continue;
            }
            for (kind, _) in COUNTS {
                let (fewest, most) = bounds.entry((kind, integer(row, kind).unwrap())).or_default();
                *fewest += 1;
                *most += 1;
            }
        }
        Ok(bounds)
    }

    /// Checks the window states in the primaries of all partitions at the time `now`.
    pub(crate) fn check_counts(
        map: &MapView,
        primaries: &[&Core],
        bounds: &Bounds,
        now: Timestamp,
    ) -> Verdict {
        for (kind, names) in COUNTS {
            for name in names {
                let Some(column) = map.map.schema().unwrap().column(name) else { continue };
                let mut counts = BTreeMap::new();
                for core in primaries {
                    counts.extend(read_counts(map, core, column, now)?);
                }

                for ((_, entity), (fewest, most)) in bounds.iter().filter(|((of, _), _)| *of == kind) {
                    let count = counts.get(entity).copied().unwrap_or(0);
                    ensure((*fewest..=*most).contains(&count), || {
                        format!("`{name}` of {entity} is {count}, and should be {fewest} to {most}")
                    })?;
                }
            }
        }
        Ok(())
    }
}

/// The value of a count for each entity that has a window state in a replica.
fn read_counts(
    map: &MapView,
    core: &Core,
    column: usize,
    now: Timestamp,
) -> Result<Vec<(i64, usize)>, String> {
    let enricher = map.enricher.as_ref().unwrap();
    let section = enricher.active().find(|section| section.columns().any(|of| of == column));
    let table = section.map_or(map.map.id.window_states(), |section| section.table());

    let mut counts = Vec::new();
    for state in replicas::rows(&core.reader(), table)? {
        let KeyRef::Bytes(digits) = KeyRef::from_packed(state.key()).unwrap() else { panic!("{state:?}") };
        let features = match section {
            Some(section) => section.read(Some(state.value()), now, SchemaId(u32::MAX), None).unwrap(),
            None => map.rolling.as_ref().unwrap().features(WindowState(state.value()), usize::MAX, now, None),
        };
        let count = features.get(column).and_then(|count| count.as_f64()).unwrap_or(0.0);
        counts.push((str::from_utf8(digits).unwrap().parse().unwrap(), count as usize));
    }
    Ok(counts)
}
