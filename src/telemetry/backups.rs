//! Metrics of scheduled backups. Every node reads them from its catalog, so they outlast the node that takes
//! the backups.

use std::fmt;

use super::{family::Family, series::Gauge};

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

/// The metric families of scheduled backups.
#[derive(Debug)]
pub(super) struct Backups {
    age: Family<Gauge>,
    interval: Family<Gauge>,
    failing: Family<Gauge>,
}

impl Backups {
    /// Creates the families, without series.
    pub(super) fn new() -> Self {
        let family = |name, help| Family::new(name, help, &["backup"], Gauge::default);
        Backups {
            age: family(
                "embergrid_backup_age_seconds",
                "The time since the last complete backup of a schedule began; without one, since the schedule was applied.",
            ),
            interval: family(
                "embergrid_backup_interval_seconds",
                "The interval of a backup schedule; 0 while it is paused.",
            ),
            failing: family(
                "embergrid_backup_failing",
                "1 if the last attempt of a backup schedule has failed, else 0.",
            ),
        }
    }

    fn families(&self) -> [&Family<Gauge>; 3] {
        [&self.age, &self.interval, &self.failing]
    }

    pub(super) fn observe(&self, states: &[BackupState<'_>]) {
        let series: Vec<_> = states.iter().map(|state| vec![state.name]).collect();
        self.families().iter().for_each(|family| family.set_series(&series));
        for BackupState { name, age_s, interval_s, is_failing } in states {
            self.age.with(&[name]).set(*age_s);
            self.interval.with(&[name]).set(*interval_s);
            self.failing.with(&[name]).set(u64::from(*is_failing));
        }
    }

    pub(super) fn write(&self, out: &mut String) -> fmt::Result {
        self.families().iter().try_for_each(|family| family.write(out))
    }
}
