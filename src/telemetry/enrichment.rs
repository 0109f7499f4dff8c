//! Metrics of labels, context and computed columns.

use std::{fmt, sync::Arc};

use super::{
    family::Family,
    series::{Counter, Gauge},
};

/// The label values of one map's counters. They come from its definition, which bounds the number of series.
#[derive(Clone, Debug, Default)]
pub struct EnrichedMap<'a> {
    /// The name of the map.
    pub name: &'a str,
    /// The names of the sections that its writes read.
    pub sections: Vec<String>,
    /// Whether its writes deliver events to other partitions.
    pub has_deliveries: bool,
    /// Whether it has labels.
    pub has_labels: bool,
    /// Its features that have a `where`.
    pub conditional_features: Vec<&'a str>,
    /// Its computed columns.
    pub computed: Vec<&'a str>,
}

/// The metric families of labels, context and computed columns.
#[derive(Debug)]
pub struct EnrichmentMetrics {
    missed_reads: Family<Counter>,
    window_errors: Family<Counter>,
    late_deliveries: Family<Counter>,
    unordered_writes: Family<Counter>,
    compute_errors: Family<Counter>,
    ignored_reports: Family<Counter>,
    undelivered: Family<Gauge>,
    oldest_undelivered: Family<Gauge>,
}

impl EnrichmentMetrics {
    /// Creates the families, without series.
    pub(super) fn new() -> Self {
        EnrichmentMetrics {
            missed_reads: Family::new(
                "embergrid_context_missed_reads_total",
                "Writes that got nulls for a section of their context, because it could not be read.",
                &["map", "section"],
                Counter::default,
            ),
            window_errors: Family::new(
                "embergrid_window_errors_total",
                "Events that a feature has skipped, because its `where` failed on them.",
                &["map", "feature"],
                Counter::default,
            ),
            late_deliveries: Family::new(
                "embergrid_context_late_deliveries_total",
                "Writes that were acknowledged at `deadline_ms`, before their events had reached the other entities.",
                &["map"],
                Counter::default,
            ),
            unordered_writes: Family::new(
                "embergrid_context_unordered_writes_total",
                "Rows that lost their place in the order of their batch or source, so that windows may have lacked an event.",
                &["map"],
                Counter::default,
            ),
            compute_errors: Family::new(
                "embergrid_computed_errors_total",
                "Evaluations of a computed column that failed and gave null.",
                &["map", "column"],
                Counter::default,
            ),
            ignored_reports: Family::new(
                "embergrid_ignored_label_reports_total",
                "Writes with values that were ignored, because the stored labels outdate or contradict them.",
                &["map"],
                Counter::default,
            ),
            undelivered: Family::new(
                "embergrid_context_undelivered_events",
                "Committed events that wait for their delivery, in the partitions that this node leads.",
                &[],
                Gauge::default,
            ),
            oldest_undelivered: Family::new(
                "embergrid_context_oldest_undelivered_seconds",
                "How long the oldest of those events has waited at its present primary.",
                &[],
                Gauge::default,
            ),
        }
    }

    /// Writes that could not read this section.
    pub fn missed_reads(&self, map: &str, section: &str) -> Arc<Counter> {
        self.missed_reads.with(&[map, section])
    }

    /// Writes that were acknowledged before their events were delivered.
    pub fn late_deliveries(&self, map: &str) -> Arc<Counter> {
        self.late_deliveries.with(&[map])
    }

    /// Rows that stopped waiting for their turn in their batch.
    pub fn unordered_writes(&self, map: &str) -> Arc<Counter> {
        self.unordered_writes.with(&[map])
    }

    /// Events on which the `where` of this feature has failed.
    pub fn window_errors(&self, map: &str, feature: &str) -> Arc<Counter> {
        self.window_errors.with(&[map, feature])
    }

    /// Failed evaluations of this computed column.
    pub fn compute_errors(&self, map: &str, column: &str) -> Arc<Counter> {
        self.compute_errors.with(&[map, column])
    }

    /// Writes with an outdated or contradictory report of a label.
    pub fn ignored_reports(&self, map: &str) -> Arc<Counter> {
        self.ignored_reports.with(&[map])
    }

    /// Keeps the counters of these maps and drops all others; call it before rendering. Missing counters
    /// start at 0, because Prometheus does not see the increase with which a series first appears.
    pub fn observe_maps(&self, maps: &[EnrichedMap<'_>]) {
        let mut sections = vec![];
        let mut delivering = vec![];
        let mut computed = vec![];
        let mut conditional = vec![];
        let mut labelled = vec![];
        for map in maps {
            conditional.extend(map.conditional_features.iter().map(|feature| vec![map.name, *feature]));
            sections.extend(map.sections.iter().map(|section| vec![map.name, section.as_str()]));
            delivering.extend(map.has_deliveries.then(|| vec![map.name]));
            labelled.extend(map.has_labels.then(|| vec![map.name]));
            computed.extend(map.computed.iter().map(|column| vec![map.name, *column]));
        }
        self.window_errors.set_series(&conditional);
        self.missed_reads.set_series(&sections);
        self.late_deliveries.set_series(&delivering);
        self.unordered_writes.set_series(&delivering);
        self.compute_errors.set_series(&computed);
        self.ignored_reports.set_series(&labelled);
    }

    /// Sets the number of undelivered events, and the age of the oldest in microseconds; call it before
    /// rendering.
    pub fn observe_backlog(&self, events: u64, age_us: u64) {
        self.undelivered.with(&[]).set(events);
        self.oldest_undelivered.with(&[]).set(age_us / 1_000_000);
    }

    pub(super) fn write(&self, out: &mut String) -> fmt::Result {
        self.window_errors.write(out)?;
        self.missed_reads.write(out)?;
        self.late_deliveries.write(out)?;
        self.unordered_writes.write(out)?;
        self.undelivered.write(out)?;
        self.oldest_undelivered.write(out)?;
        self.compute_errors.write(out)?;
        self.ignored_reports.write(out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_exist_exactly_for_what_is_defined() {
        let metrics = EnrichmentMetrics::new();
        metrics.missed_reads("payments", "merchant").add(2);
        metrics.missed_reads("payments", "retired").add(1);
        metrics.late_deliveries("dropped").add(1);
        metrics.observe_maps(&[EnrichedMap {
            name: "payments",
            sections: ["merchant", "customer", "merchant"].map(String::from).into(),
            has_deliveries: true,
            has_labels: true,
            conditional_features: vec!["large"],
            computed: vec!["ratio"],
        }]);
        metrics.observe_backlog(7, 3_500_000);
        let mut text = String::new();
        metrics.write(&mut text).unwrap();
        assert_eq!(
            text.lines().filter(|line| !line.starts_with('#')).collect::<Vec<_>>(),
            [
                r#"embergrid_window_errors_total{map="payments",feature="large"} 0"#,
                r#"embergrid_context_missed_reads_total{map="payments",section="customer"} 0"#,
                r#"embergrid_context_missed_reads_total{map="payments",section="merchant"} 2"#,
                r#"embergrid_context_late_deliveries_total{map="payments"} 0"#,
                r#"embergrid_context_unordered_writes_total{map="payments"} 0"#,
                "embergrid_context_undelivered_events 7",
                "embergrid_context_oldest_undelivered_seconds 3",
                r#"embergrid_computed_errors_total{map="payments",column="ratio"} 0"#,
                r#"embergrid_ignored_label_reports_total{map="payments"} 0"#,
            ]
        );
    }
}
