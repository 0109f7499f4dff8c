//! Metrics of client operations, by map and kind.
//!
//! A [`Tally`](crate::Tally) counts the operations, and adds its counts to the series that it gets here.

use std::sync::Arc;

use embergrid_types::MapId;

use super::{
    metrics::{Metrics, Outcome},
    series::{Counter, Histogram},
    tally::Kind,
};

/// The id and the name of an operation's map; none if the map does not exist.
pub type MapLabel<'a> = Option<(MapId, &'a str)>;

/// The map and the kind of an operation.
pub(super) type SeriesKey = (Option<MapId>, Kind);

/// The series of one kind of operation on one map.
#[derive(Debug)]
pub(super) struct OperationSeries {
    /// The value of the label `map`, which is needed to remove the series after the map is gone.
    map: String,
    /// The operations by outcome, at [`Outcome::index`].
    pub(super) totals: [Arc<Counter>; Outcome::ALL.len()],
    pub(super) durations: Arc<Histogram>,
}

impl Metrics {
    /// The series of one kind of operation on one map. They exist from the first such operation.
    pub(super) fn operation_series(&self, map: MapLabel<'_>, kind: Kind) -> Arc<OperationSeries> {
        let (id, name) = map.unzip();
        if let Some(series) = self.operation_cache.read().get(&(id, kind)) {
            return series.clone();
        }

        // Operations on maps that do not exist share the empty name. Otherwise a client could create any
        // number of series by making up names.
        let map = name.unwrap_or_default();

        // Another thread may have added the entry since the read lock was released.
        let mut cache = self.operation_cache.write();
        let series = cache.entry((id, kind)).or_insert_with(|| {
            Arc::new(OperationSeries {
                map: map.to_owned(),
                totals: Outcome::ALL.map(|outcome| self.operations(map, kind.name(), outcome.name())),
                durations: self.operation_durations(map, kind.name()),
            })
        });
        series.clone()
    }

    /// Drops the series of operations on maps that no longer exist.
    pub fn retain_maps(&self, exists: impl Fn(MapId) -> bool) {
        let mut cache = self.operation_cache.write();
        let dropped: Vec<_> = cache.extract_if(.., |(map, _), _| map.is_some_and(|id| !exists(id))).collect();

        for ((_, kind), series) in dropped {
            // A map that was dropped and created again has a new id but the same name, and so the same
            // series. Those must stay.
            let is_shared = cache.iter().any(|((_, other), kept)| *other == kind && kept.map == series.map);
            if is_shared {
                continue;
            }

            self.families.operation_durations.remove(&[&series.map, kind.name()]);
            for outcome in Outcome::ALL {
                self.families.operations.remove(&[&series.map, kind.name(), outcome.name()]);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_series_of_a_dropped_map_go_unless_its_name_is_taken_again() {
        let metrics = Metrics::new();
        for map in [Some((MapId(1), "gone")), Some((MapId(2), "again")), Some((MapId(3), "again")), None] {
            metrics.operation_series(map, Kind::Put).totals[Outcome::Ok.index()].add(1);
        }
        metrics.retain_maps(|map| map == MapId(3));
        let text = metrics.render();
        assert!(!text.contains("gone"), "{text}");
        for series in [r#"{map="again",kind="put",outcome="ok"} 2"#, r#"{map="",kind="put",outcome="ok"} 1"#]
        {
            assert!(text.contains(series), "{series} is not in\n{text}");
        }
    }
}
