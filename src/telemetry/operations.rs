//! Metrics of client operations, by map and kind.

use std::{collections::BTreeMap, fmt, sync::Arc};

use embergrid_types::MapId;
use parking_lot::RwLock;

use super::{
    family::Family,
    metrics::Outcome,
    series::{Counter, DURATION, Histogram},
    tally::Kind,
};

/// The id and the name of an operation's map; none if the map does not exist.
pub type MapLabel<'a> = Option<(MapId, &'a str)>;

/// The map and the kind of an operation.
pub(super) type SeriesKey = (Option<MapId>, Kind);

/// The families of operations. A series exists from the first operation of its kind on its map.
#[derive(Debug)]
pub(super) struct OperationMetrics {
    totals: Family<Counter>,
    durations: Family<Histogram>,
    /// A cache, because a lookup in a family formats the labels.
    known: RwLock<BTreeMap<SeriesKey, Arc<OperationSeries>>>,
}

/// The series of one kind of operation on one map.
#[derive(Debug)]
pub(super) struct OperationSeries {
    map: String,
    /// By [`Outcome::index`].
    pub(super) totals: [Arc<Counter>; Outcome::ALL.len()],
    pub(super) durations: Arc<Histogram>,
}

impl OperationMetrics {
    pub(super) fn new() -> Self {
        OperationMetrics {
            totals: Family::new(
                "embergrid_operations_total",
                "Operations answered, by `map`, `kind` and `outcome`. The map is empty if it does not exist.",
                &["map", "kind", "outcome"],
                Counter::default,
            ),
            durations: Family::new(
                "embergrid_operation_duration_seconds",
                "From the decoding of an operation to its reply, by `map` and `kind`.",
                &["map", "kind"],
                || Histogram::new(DURATION),
            ),
            known: RwLock::default(),
        }
    }

    pub(super) fn series(&self, map: MapLabel<'_>, kind: Kind) -> Arc<OperationSeries> {
        let (id, name) = map.unzip();
        if let Some(series) = self.known.read().get(&(id, kind)) {
            return series.clone();
        }
        let map = name.unwrap_or_default();
        let create = || OperationSeries {
            map: map.to_owned(),
            totals: Outcome::ALL.map(|outcome| self.totals.with(&[map, kind.name(), outcome.name()])),
            durations: self.durations.with(&[map, kind.name()]),
        };
        self.known.write().entry((id, kind)).or_insert_with(|| Arc::new(create())).clone()
    }

    /// Drops the series of maps that no longer exist. A map that has taken over the name continues them.
    pub(super) fn retain(&self, exists: impl Fn(MapId) -> bool) {
        let mut known = self.known.write();
        let dropped = Vec::from_iter(known.extract_if(.., |(map, _), _| map.is_some_and(|map| !exists(map))));
        for ((_, kind), series) in dropped {
            if known.iter().any(|((_, other), kept)| *other == kind && kept.map == series.map) {
                continue;
            }
            self.durations.remove(&[&series.map, kind.name()]);
            for outcome in Outcome::ALL {
                self.totals.remove(&[&series.map, kind.name(), outcome.name()]);
            }
        }
    }

    pub(super) fn write(&self, out: &mut String) -> fmt::Result {
        self.totals.write(out)?;
        self.durations.write(out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_series_of_a_dropped_map_go_unless_its_name_is_taken_again() {
        let metrics = OperationMetrics::new();
        for map in [Some((MapId(1), "gone")), Some((MapId(2), "again")), Some((MapId(3), "again")), None] {
            metrics.series(map, Kind::Put).totals[Outcome::Ok.index()].add(1);
        }
        metrics.retain(|map| map == MapId(3));
        let mut text = String::new();
        metrics.write(&mut text).unwrap();
        assert!(!text.contains("gone"), "{text}");
        for series in [r#"{map="again",kind="put",outcome="ok"} 2"#, r#"{map="",kind="put",outcome="ok"} 1"#]
        {
            assert!(text.contains(series), "{series} is not in\n{text}");
        }
    }
}
