//! Hands committed entries to the subscribers of a partition. The primary and its followers do that alike.

use super::env::ReplicaEnv;
use crate::partition::{messages::effect::Effect, replica::state::ReplicaState};

impl ReplicaState {
    /// Publishes the entry that was just applied, if anybody looks at it, and then trims the log.
    #[inline]
    pub(crate) fn publish_and_trim(&mut self, env: &ReplicaEnv, effects: &mut Vec<Effect>) {
        if env.publishes {
            effects.extend(self.log.get(self.committed().seq).map(Effect::Publish));
        }
        self.log.trim();
    }
}
