//! Metrics of scheduled backups. Every node reads them from its catalog, so they outlast the node that takes
//! the backups.

use super::metrics::Metrics;

/// The state of one backup schedule.
#[derive(Clone, Copy, Debug)]
pub struct BackupState<'a> {
    /// The schedule's name.
    pub name: &'a str,
    /// The seconds since its last complete backup began; without one, since it was applied.
    pub age_s: u64,
    /// The schedule's interval in seconds; 0 while it is paused.
    pub interval_s: u64,
    /// Whether its last attempt has failed.
    pub is_failing: bool,
}

impl Metrics {
    /// Sets the series of these schedules, and drops those of all others.
    pub(super) fn observe_backups(&self, states: &[BackupState<'_>]) {
        let names: Vec<_> = states.iter().map(|state| vec![state.name]).collect();
        self.families.backup_age.set_series(&names);
        self.families.backup_interval.set_series(&names);
        self.families.backup_failing.set_series(&names);

        for state in states {
            self.backup_age(state.name).set(state.age_s);
            self.backup_interval(state.name).set(state.interval_s);
            self.backup_failing(state.name).set(u64::from(state.is_failing));
        }
    }
}
