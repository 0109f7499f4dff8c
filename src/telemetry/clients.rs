//! Metrics of clients: sessions, subscriptions and the audit log.

use std::fmt;

use super::{
    family::Family,
    series::{Counter, Gauge},
};

/// The metric families of clients.
#[derive(Debug)]
pub(super) struct Clients {
    pub(super) sessions: Family<Gauge>,
    pub(super) throttled_batches: Family<Counter>,
    pub(super) subscriptions: Family<Gauge>,
    pub(super) events: Family<Counter>,
    pub(super) overruns: Family<Counter>,
    pub(super) subscription_errors: Family<Counter>,
    pub(super) lost_audit_lines: Family<Counter>,
}

impl Clients {
    /// Creates the families, without series.
    pub(super) fn new() -> Self {
        Clients {
            sessions: Family::new("embergrid_sessions", "Client sessions open.", &[], Gauge::default),
            throttled_batches: Family::new(
                "embergrid_throttled_batches_total",
                "Batches of bulk writes that waited for their turn, because the `workers` or the `score_pool` were congested.",
                &["queue"],
                Counter::default,
            ),
            subscriptions: Family::new("embergrid_subscriptions", "Subscriptions open.", &[], Gauge::default),
            events: Family::new(
                "embergrid_events_total",
                "Events sent to subscribers.",
                &["map"],
                Counter::default,
            ),
            subscription_errors: Family::new(
                "embergrid_subscription_errors_total",
                "Rows and changes that a subscriber did not get, because its condition failed on them.",
                &["map"],
                Counter::default,
            ),
            overruns: Family::new(
                "embergrid_overruns_total",
                "Overrun notices sent to subscribers that were too slow.",
                &["map"],
                Counter::default,
            ),
            lost_audit_lines: Family::new(
                "embergrid_audit_lines_lost_total",
                "Lines that could not be written to the audit log.",
                &[],
                Counter::default,
            ),
        }
    }

    pub(super) fn write(&self, out: &mut String) -> fmt::Result {
        self.sessions.write(out)?;
        self.throttled_batches.write(out)?;
        self.subscriptions.write(out)?;
        self.events.write(out)?;
        self.overruns.write(out)?;
        self.subscription_errors.write(out)?;
        self.lost_audit_lines.write(out)
    }
}
