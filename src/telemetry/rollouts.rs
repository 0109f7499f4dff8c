//! Metrics of guarded rollouts. Every node reads them from its catalog, so they survive a change of the
//! control leader.

use std::fmt;

use embergrid_types::Timestamp;

use super::{family::Family, series::Gauge};

/// The rollouts of one binding.
#[derive(Clone, Copy, Debug)]
pub struct RolloutState<'a> {
    /// The binding's name.
    pub binding: &'a str,
    /// Whether the present step has lasted three holds.
    pub is_stalled: bool,
    /// The time of the last rollback by a guard.
    pub rolled_back_at: Option<Timestamp>,
}

/// The metric families of rollouts.
#[derive(Debug)]
pub(super) struct Rollouts {
    stalled: Family<Gauge>,
    rolled_back: Family<Gauge>,
}

impl Rollouts {
    /// Creates the families, without series.
    pub(super) fn new() -> Self {
        Rollouts {
            stalled: Family::new(
                "embergrid_rollout_stalled",
                "1 if the present step of a guarded rollout has lasted three holds, else 0.",
                &["binding"],
                Gauge::default,
            ),
            rolled_back: Family::new(
                "embergrid_rollout_rollback_timestamp_seconds",
                "The Unix time of the last rollback by a guard; 0 if the binding's revision log has none.",
                &["binding"],
                Gauge::default,
            ),
        }
    }

    pub(super) fn observe(&self, states: &[RolloutState<'_>]) {
        let series: Vec<_> = states.iter().map(|state| vec![state.binding]).collect();
        self.stalled.set_series(&series);
        self.rolled_back.set_series(&series);
        for RolloutState { binding, is_stalled, rolled_back_at } in states {
            self.stalled.with(&[binding]).set(u64::from(*is_stalled));
            self.rolled_back.with(&[binding]).set(rolled_back_at.map_or(0, |at| at.0.unsigned_abs() / 1_000));
        }
    }

    pub(super) fn write(&self, out: &mut String) -> fmt::Result {
        self.stalled.write(out)?;
        self.rolled_back.write(out)
    }
}
