//! Hands committed entries to the subscribers of a partition. The primary and its followers do that alike.

use super::env::ReplicaEnv;
use crate::partition::{messages::effect::Effect, replica::state::ReplicaState};

impl ReplicaState {
    /// Completes the application of a committed entry: publishes it, unless publishing is turned off, and
    /// then trims the log.
    ///
    /// The entry is read back from the log, so the log must not be trimmed before.
    #[inline]
    pub(crate) fn publish_and_trim(&mut self, env: &ReplicaEnv, effects: &mut Vec<Effect>) {
        if env.publishes
            && let Some(entry) = self.log.get(self.committed().seq)
        {
            effects.push(Effect::Publish(entry));
        }
        self.log.trim();
    }
}
