//! Metrics of the archives of maps. Every node reads them from its catalog, so they outlast the node that runs
//! the archiver.

use super::metrics::Metrics;

/// The state of one map's archive.
#[derive(Clone, Copy, Debug)]
pub struct ArchiveState<'a> {
    /// The map's name.
    pub map: &'a str,
    /// The number of archived events.
    pub events: u64,
    /// The size of the files.
    pub bytes: u64,
    /// Whether new events cannot be archived, or files cannot be compacted or erased.
    pub is_failing: bool,
    /// The number of queued labels that wait for a recall.
    pub waiting_labels: u64,
    /// The number of queued labels that could not be applied.
    pub failed_labels: u64,
}

impl Metrics {
    /// Sets the series of these archives, and drops those of all others.
    pub(super) fn observe_archives(&self, states: &[ArchiveState<'_>]) {
        let names: Vec<_> = states.iter().map(|state| vec![state.map]).collect();
        self.families.archive_events.set_series(&names);
        self.families.archive_bytes.set_series(&names);
        self.families.archive_failing.set_series(&names);
        self.families.archive_waiting_labels.set_series(&names);
        self.families.archive_failed_labels.set_series(&names);

        for state in states {
            self.archive_events(state.map).set(state.events);
            self.archive_bytes(state.map).set(state.bytes);
            self.archive_failing(state.map).set(u64::from(state.is_failing));
            self.archive_waiting_labels(state.map).set(state.waiting_labels);
            self.archive_failed_labels(state.map).set(state.failed_labels);
        }
    }
}
