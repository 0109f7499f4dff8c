//! Metrics of connectors: sources, which read an external system into a map, and sinks, which write a map's
//! changes to one.

use std::collections::BTreeMap;

use super::{
    family::Family,
    metrics::Metrics,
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
    /// Records that it has given up, and stored as dead letters.
    pub dead_letters: u64,
    /// The number of times that a sink has fallen behind the retained log.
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

impl Metrics {
    /// Sets the series of these connectors and drops all others; call it before [`render`](Self::render).
    pub fn observe_connectors(&self, samples: &[ConnectorSample<'_>]) {
        let families = &self.families;
        set_states(&families.connector_state, samples);
        set_warnings(&families.connector_warnings, samples);

        set_totals(&families.connector_records, samples, |sample| sample.records);
        set_totals(&families.connector_repeats, samples, |sample| sample.repeats);
        set_totals(&families.connector_filtered, samples, |sample| sample.filtered);
        set_totals(&families.connector_unmatched, samples, |sample| sample.unmatched);
        set_totals(&families.connector_dead_letters, samples, |sample| sample.dead_letters);
        set_totals(&families.connector_overruns, samples, |sample| sample.overruns);

        set_levels(&families.connector_lag_records, samples, |sample| sample.lag_records);
        set_levels(&families.connector_lag_bytes, samples, |sample| sample.lag_bytes);
        set_levels(&families.connector_lag_seconds, samples, |sample| sample.lag_seconds);
        set_levels(&families.connector_wal_bytes, samples, |sample| sample.wal_bytes);
    }
}

/// Gives each connector one series for each state: 1 for the state that it is in, and 0 for the others.
fn set_states(family: &Family<Gauge>, samples: &[ConnectorSample<'_>]) {
    let mut levels = BTreeMap::new();
    for sample in samples {
        for (state, is_current) in &sample.states {
            levels.insert(vec![sample.name, *state], u64::from(*is_current));
        }
    }
    set_exactly(family, levels);
}

/// Counts the warnings of each connector by kind.
fn set_warnings(family: &Family<Gauge>, samples: &[ConnectorSample<'_>]) {
    let mut counts = BTreeMap::new();
    for sample in samples {
        for kind in &sample.warnings {
            *counts.entry(vec![sample.name, kind.as_str()]).or_insert(0) += 1;
        }
    }
    set_exactly(family, counts);
}

/// Copies one total of each connector. The connectors' tasks do the counting.
fn set_totals(
    family: &Family<Counter>,
    samples: &[ConnectorSample<'_>],
    total_of: fn(&ConnectorSample<'_>) -> u64,
) {
    let names: Vec<_> = samples.iter().map(|sample| vec![sample.name]).collect();
    family.set_series(&names);

    for sample in samples {
        family.with(&[sample.name]).mirror(total_of(sample));
    }
}

/// Copies one level of each connector. An unknown level has no series, because a lag of 0 would say that the
/// connector has caught up.
fn set_levels(
    family: &Family<Gauge>,
    samples: &[ConnectorSample<'_>],
    level_of: fn(&ConnectorSample<'_>) -> Option<u64>,
) {
    let mut levels = BTreeMap::new();
    for sample in samples {
        if let Some(level) = level_of(sample) {
            levels.insert(vec![sample.name], level);
        }
    }
    set_exactly(family, levels);
}

/// Sets the gauges of these label values, and drops the family's other series.
fn set_exactly(family: &Family<Gauge>, levels: BTreeMap<Vec<&str>, u64>) {
    let wanted: Vec<_> = levels.keys().cloned().collect();
    family.set_series(&wanted);

    for (labels, level) in levels {
        family.with(&labels).set(level);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_exist_for_present_connectors_and_known_lags() {
        let metrics = Metrics::new();
        let sample =
            |name| ConnectorSample { name, states: vec![("failed", true)], records: 7, ..Default::default() };
        metrics.observe_connectors(&[sample("gone"), ConnectorSample { lag_bytes: Some(1), ..sample("in") }]);
        metrics.observe_connectors(&[ConnectorSample { lag_seconds: Some(3), ..sample("in") }]);
        let text = metrics.render();
        assert_eq!(
            text.lines().filter(|line| line.starts_with("embergrid_")).collect::<Vec<_>>(),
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
