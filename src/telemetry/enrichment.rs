//! Metrics of enrichment, which adds values to a row as it is written: labels for training, context from
//! other partitions, and computed columns.

use super::metrics::Metrics;

/// The Prometheus label values of one map's counters. They come from its definition, which bounds the number
/// of series.
#[derive(Clone, Debug, Default)]
pub struct EnrichedMap<'a> {
    /// The name of the map.
    pub name: &'a str,
    /// The names of its sections, each of which is one read of context from another partition.
    pub sections: Vec<String>,
    /// Whether its writes deliver events to other partitions.
    pub has_deliveries: bool,
    /// Whether it has labels for training.
    pub has_labels: bool,
    /// Its features that have a `where`.
    pub conditional_features: Vec<&'a str>,
    /// Its computed columns.
    pub computed: Vec<&'a str>,
}

impl Metrics {
    /// Keeps the counters of these maps and drops all others; call it before rendering. Missing counters
    /// start at 0, because Prometheus does not see the increase with which a series first appears.
    pub fn observe_enriched_maps(&self, maps: &[EnrichedMap<'_>]) {
        // Collect the label values of each family.
        let mut features = Vec::new();
        let mut sections = Vec::new();
        let mut columns = Vec::new();
        let mut maps_with_deliveries = Vec::new();
        let mut maps_with_labels = Vec::new();
        for map in maps {
            features.extend(map.conditional_features.iter().map(|feature| vec![map.name, *feature]));
            sections.extend(map.sections.iter().map(|section| vec![map.name, section.as_str()]));
            columns.extend(map.computed.iter().map(|column| vec![map.name, *column]));
            if map.has_deliveries {
                maps_with_deliveries.push(vec![map.name]);
            }
            if map.has_labels {
                maps_with_labels.push(vec![map.name]);
            }
        }

        self.families.window_errors.set_series(&features);
        self.families.missed_reads.set_series(&sections);
        self.families.compute_errors.set_series(&columns);
        self.families.late_deliveries.set_series(&maps_with_deliveries);
        self.families.unordered_writes.set_series(&maps_with_deliveries);
        self.families.ignored_reports.set_series(&maps_with_labels);
    }

    /// Sets the number of undelivered events, and the age of the oldest in microseconds; call it before
    /// rendering.
    pub fn observe_backlog(&self, events: u64, age_us: u64) {
        self.undelivered_events().set(events);
        self.oldest_undelivered().set(age_us / 1_000_000);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_exist_exactly_for_what_is_defined() {
        let metrics = Metrics::new();
        metrics.missed_reads("payments", "merchant").add(2);
        metrics.missed_reads("payments", "retired").add(1);
        metrics.late_deliveries("dropped").add(1);
        metrics.observe_enriched_maps(&[EnrichedMap {
            name: "payments",
            sections: ["merchant", "customer", "merchant"].map(String::from).into(),
            has_deliveries: true,
            has_labels: true,
            conditional_features: vec!["large"],
            computed: vec!["ratio"],
        }]);
        metrics.observe_backlog(7, 3_500_000);
        let text = metrics.render();
        assert_eq!(
            text.lines().filter(|line| line.starts_with("embergrid_")).collect::<Vec<_>>(),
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
