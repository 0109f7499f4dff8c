//! Metrics of sources and sinks.

use std::{collections::BTreeMap, fmt};

use super::{
    family::Family,
    series::{Counter, Gauge},
};

/// One connector as a node sees it. The counts are those of the node's own tasks since it started.
#[derive(Clone, Debug, Default)]
pub struct ConnectorSample<'a> {
    /// Its name.
    pub name: &'a str,
    /// The name of each state, and whether the connector is in it.
    pub states: Vec<(&'a str, bool)>,
    /// The kind of each of its warnings.
    pub warnings: Vec<String>,
    /// Records committed.
    pub records: u64,
    /// Records that were read again and skipped.
    pub repeats: u64,
    /// Records that a source's `where` has dropped.
    pub filtered: u64,
    /// Removals and updates that matched no row.
    pub unmatched: u64,
    /// Dead letters written.
    pub dead_letters: u64,
    /// Overruns of a sink's subscription.
    pub overruns: u64,
    /// Records that are not committed, if known.
    pub lag_records: Option<u64>,
    /// Bytes that are not committed, if known.
    pub lag_bytes: Option<u64>,
    /// The age of the oldest record that is not committed, if known.
    pub lag_seconds: Option<u64>,
    /// The WAL retained for a replication slot.
    pub wal_bytes: Option<u64>,
}

/// The metric families of sources and sinks.
#[derive(Debug)]
pub struct ConnectorMetrics {
    state: Family<Gauge>,
    warnings: Family<Gauge>,
    /// In the order of [`ConnectorSample::counts`].
    counters: [Family<Counter>; 6],
    /// In the order of [`ConnectorSample::levels`].
    gauges: [Family<Gauge>; 4],
}

impl ConnectorSample<'_> {
    fn counts(&self) -> [u64; 6] {
        [self.records, self.repeats, self.filtered, self.unmatched, self.dead_letters, self.overruns]
    }

    fn levels(&self) -> [Option<u64>; 4] {
        [self.lag_records, self.lag_bytes, self.lag_seconds, self.wal_bytes]
    }
}

impl ConnectorMetrics {
    /// Creates the families, without series.
    pub(super) fn new() -> Self {
        let counter = |name, help| Family::new(name, help, &["connector"], Counter::default);
        let gauge = |name, help| Family::new(name, help, &["connector"], Gauge::default);
        ConnectorMetrics {
            state: Family::new(
                "embergrid_connector_state",
                "1 for the state of a source or a sink. All nodes report `paused` and `failed`; the other states are those of this node's task.",
                &["connector", "state"],
                Gauge::default,
            ),
            warnings: Family::new(
                "embergrid_connector_warnings",
                "The warnings of a source or a sink on this node. A kind without warnings has no series.",
                &["connector", "kind"],
                Gauge::default,
            ),
            counters: [
                counter(
                    "embergrid_connector_records_total",
                    "Records committed: to the map by a source, to the target by a sink.",
                ),
                counter("embergrid_connector_repeats_total", "Records that were read again and skipped."),
                counter("embergrid_connector_filtered_total", "Records that a source's `where` has dropped."),
                counter(
                    "embergrid_connector_unmatched_total",
                    "Removals and updates of a source that matched no row.",
                ),
                counter("embergrid_connector_dead_letters_total", "Records that became dead letters."),
                counter(
                    "embergrid_connector_overruns_total",
                    "Times that a sink fell behind the retained log.",
                ),
            ],
            gauges: [
                gauge("embergrid_connector_lag_records", "Records that this node's task has yet to commit."),
                gauge("embergrid_connector_lag_bytes", "Bytes that this node's task has yet to commit."),
                gauge(
                    "embergrid_connector_lag_seconds",
                    "The age of the oldest record that this node's task has yet to commit.",
                ),
                gauge(
                    "embergrid_connector_wal_bytes",
                    "WAL that PostgreSQL retains for the replication slot of a source.",
                ),
            ],
        }
    }

    /// Sets the series of these connectors and drops all others; call it before rendering.
    pub fn observe(&self, samples: &[ConnectorSample<'_>]) {
        let states =
            samples.iter().flat_map(|one| one.states.iter().map(|(state, _)| vec![one.name, *state]));
        self.state.set_series(&states.collect::<Vec<_>>());
        self.observe_warnings(samples);
        let names: Vec<_> = samples.iter().map(|one| vec![one.name]).collect();
        self.counters.iter().for_each(|family| family.set_series(&names));
        for (index, family) in self.gauges.iter().enumerate() {
            let known = samples.iter().filter(|one| one.levels()[index].is_some());
            family.set_series(&known.map(|one| vec![one.name]).collect::<Vec<_>>());
        }
        for one in samples {
            for (state, is_current) in &one.states {
                self.state.with(&[one.name, *state]).set(u64::from(*is_current));
            }
            for (family, count) in self.counters.iter().zip(one.counts()) {
                family.with(&[one.name]).mirror(count);
            }
            for (family, level) in self.gauges.iter().zip(one.levels()) {
                if let Some(level) = level {
                    family.with(&[one.name]).set(level);
                }
            }
        }
    }

    fn observe_warnings(&self, samples: &[ConnectorSample<'_>]) {
        let mut counts = BTreeMap::new();
        for one in samples {
            for kind in &one.warnings {
                *counts.entry(vec![one.name, kind.as_str()]).or_insert(0) += 1;
            }
        }
        self.warnings.set_series(&counts.keys().cloned().collect::<Vec<_>>());
        for (labels, count) in counts {
            self.warnings.with(&labels).set(count);
        }
    }

    pub(super) fn write(&self, out: &mut String) -> fmt::Result {
        self.state.write(out)?;
        self.warnings.write(out)?;
        self.counters.iter().try_for_each(|family| family.write(out))?;
        self.gauges.iter().try_for_each(|family| family.write(out))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_exist_for_present_connectors_and_known_lags() {
        let metrics = ConnectorMetrics::new();
        let sample =
            |name| ConnectorSample { name, states: vec![("failed", true)], records: 7, ..Default::default() };
        metrics.observe(&[sample("gone"), ConnectorSample { lag_bytes: Some(1), ..sample("in") }]);
        metrics.observe(&[ConnectorSample { lag_seconds: Some(3), ..sample("in") }]);
        let mut text = String::new();
        metrics.write(&mut text).unwrap();
        assert_eq!(
            text.lines().filter(|line| !line.starts_with('#')).collect::<Vec<_>>(),
            [
                r#"embergrid_connector_state{connector="in",state="failed"} 1"#,
                r#"embergrid_connector_records_total{connector="in"} 7"#,
                r#"embergrid_connector_repeats_total{connector="in"} 0"#,
                r#"embergrid_connector_filtered_total{connector="in"} 0"#,
                r#"embergrid_connector_unmatched_total{connector="in"} 0"#,
                r#"embergrid_connector_dead_letters_total{connector="in"} 0"#,
                r#"embergrid_connector_overruns_total{connector="in"} 0"#,
                r#"embergrid_connector_lag_seconds{connector="in"} 3"#,
            ]
        );
    }
}
