//! Metrics of guarded rollouts, in which a new model takes over a map's rows in steps, and is rolled back if
//! it exceeds a limit (a *guard*). Every node reads them from its catalog, so they survive a change of the
//! control leader.

use embergrid_types::Timestamp;

use super::metrics::Metrics;

/// The rollouts of one binding.
#[derive(Clone, Copy, Debug)]
pub struct RolloutState<'a> {
    /// The name of the binding, which ties a model to a map.
    pub binding: &'a str,
    /// Whether the present step has lasted three times its `hold`, the least duration of a step.
    pub is_stalled: bool,
    /// The time of the last rollback by a guard.
    pub rolled_back_at: Option<Timestamp>,
}

impl Metrics {
    /// Sets the series of these bindings' rollouts, and drops those of all others.
    pub(super) fn observe_rollouts(&self, states: &[RolloutState<'_>]) {
        let bindings: Vec<_> = states.iter().map(|state| vec![state.binding]).collect();
        self.families.rollout_stalled.set_series(&bindings);
        self.families.rollout_rolled_back_at.set_series(&bindings);

        for state in states {
            self.rollout_stalled(state.binding).set(u64::from(state.is_stalled));

            let unix_seconds = match state.rolled_back_at {
                Some(Timestamp(unix_ms)) => unix_ms.unsigned_abs() / 1_000,
                None => 0,
            };
            self.rollout_rolled_back_at(state.binding).set(unix_seconds);
        }
    }
}
