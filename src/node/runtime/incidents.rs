//! The metrics of *enrichment*, which adds computed columns and *context* (values from other partitions) to a
//! written row. Each read of the context is a *section*.
//!
//! An *incident* is something that went wrong there, such as a section that could not be read. The *backlog*
//! consists of the events for other partitions that still wait in outboxes.

use embergrid_core::partition::{Backlog, MapView};
use embergrid_definitions::{enrich::Incident, expr::mask_literals};
use embergrid_telemetry::{EnrichedMap, Metrics};

use super::Grid;

/// Counts an incident in the map of this name.
pub(super) fn count(metrics: &Metrics, map: &str, incident: &Incident) {
    let counter = match incident {
        Incident::MissedRead(section) => metrics.missed_reads(map, &mask_literals(section)),
        Incident::WindowError(feature) => metrics.window_errors(map, feature),
        Incident::LateDelivery => metrics.late_deliveries(map),
        Incident::UnorderedWrite => metrics.unordered_writes(map),
        Incident::ComputeError(column) => metrics.compute_errors(map, column),
        Incident::IgnoredReport => metrics.ignored_reports(map),
    };
    counter.add(1);
}

impl Grid {
    /// Updates the metrics of enrichment; call it before rendering them.
    pub async fn observe_enrichment(&self) {
        let view = self.view();
        let accounts = if view.has_outboxes() { self.accounts().await } else { Vec::new() };
        let Backlog { events, age_us } = accounts.iter().map(|account| account.backlog).sum();
        let maps: Vec<_> = view.maps.values().filter_map(|map| label_values(map)).collect();

        let metrics = self.metrics();
        metrics.observe_backlog(events, age_us);
        metrics.observe_enriched_maps(&maps);
    }
}

/// The label values of the incident counters that a map can have; `None` for a plain map.
fn label_values(view: &MapView) -> Option<EnrichedMap<'_>> {
    let columns = view.map.schema()?.columns();
    let mut map = EnrichedMap { name: &view.map.name, ..EnrichedMap::default() };
    let conditional = view.plans().flat_map(|(_, plan)| plan.conditional_columns());
    map.conditional_features = conditional.map(|at| columns[at].name.as_str()).collect();
    if let Some(enricher) = &view.enricher {
        // A section of windows is named by its entity, which may be an expression. Its literals are masked,
        // as in `count`.
        map.sections = enricher.active().map(|section| mask_literals(&section.name)).collect();
        map.has_deliveries = enricher.windows().next().is_some();
        map.has_labels = enricher.labels.iter().next().is_some();
        map.computed = enricher.all_computed().map(|(at, _)| columns[at].name.as_str()).collect();
    }
    Some(map)
}
