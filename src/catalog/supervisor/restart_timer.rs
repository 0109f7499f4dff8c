//! The time limit of a planned restart (protocol rule 48).

use super::LeaderEnv;
use crate::{cluster::restart::Restart, state::Catalog};

/// Since when this node knows of the planned restart. Every node counts, so a new control leader does not
/// begin again.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RestartTimer {
    restart: Option<Restart>,
    since_us: u64,
}

impl RestartTimer {
    pub(super) fn follow(&mut self, now_us: u64, catalog: &Catalog) {
        if self.restart != catalog.restart {
            *self = RestartTimer { restart: catalog.restart, since_us: now_us };
        }
    }

    /// The restart, if its time is up or its node is back. A node is back with its first heartbeat: after its
    /// start is recorded, it may load models for longer than the failure timeout.
    pub(super) fn over(&self, env: &LeaderEnv<'_>) -> Option<Restart> {
        let restart = self.restart?;
        let is_back = env.placement.catalog().member(restart.node).is_some_and(|member| {
            member.incarnation > restart.incarnation
                && member.is_up()
                && env.detector.is_heard(env.now_us, member)
        });
        let until_us = self.since_us.saturating_add(restart.wait_ms.saturating_mul(1_000));
        (is_back || until_us <= env.now_us).then_some(restart)
    }
}
