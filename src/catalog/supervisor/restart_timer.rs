//! The time limit of a planned restart (protocol rule 48).
//!
//! While a node restarts, the cluster waits for it instead of copying its replicas elsewhere. The control
//! leader asks this timer when to stop waiting.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use super::LeaderEnv;
use crate::{cluster::restart::Restart, state::Catalog};

/// The planned restart, and the time at which this node learned of it. Every node runs the timer, so a new
/// control leader does not begin the wait again.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RestartTimer {
    restart: Option<Restart>,
    since_us: u64,
}

impl RestartTimer {
    /// Starts the timer over if the catalog has another planned restart than before.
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
