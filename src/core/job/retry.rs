//! Retries of one step of a job or a query, with backoff.
//!
//! If the same transient error lasts for a minute, the step reports the stall to the user and fails with a
//! `conflict`, so that a job starts over. That frees the rows that it holds, which may be what keeps its node
//! full.

use std::time::Duration;

use embergrid_types::{Backoff, Class, Error, ErrorDetail, Result};

use super::ReadHost;

/// The delays between the attempts of one step.
pub(super) const RETRY: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(250));
/// A step is stalled when the same transient error has stopped it for this many seconds.
const STALL_SECONDS: u64 = 60;

/// The failed attempts of one step.
pub(super) struct Retries<'a> {
    host: &'a dyn ReadHost,
    /// Whether a full node is reported at the first failure, because it needs an operator.
    pub(super) reports_full_node: bool,
    backoff: Backoff,
    stall: Option<Stall>,
}

impl<'a> Retries<'a> {
    pub(super) fn new(host: &'a dyn ReadHost) -> Self {
        Retries { host, reports_full_node: true, backoff: RETRY, stall: None }
    }

    /// Repeats a step while its error is transient.
    pub(super) async fn run<T, F: Future<Output = Result<T>>>(
        mut self,
        mut step: impl FnMut() -> F,
    ) -> Result<T> {
        loop {
            let error = match step().await {
                Ok(output) => return Ok(output),
                Err(error) => error,
            };
            self.pause_after(error).await?;
        }
    }

    /// Waits until the next attempt is due. Fails if the error is not transient, or has lasted too long.
    pub(super) async fn pause_after(&mut self, error: Error) -> Result<()> {
        if !error.is_transient() {
            return Err(error);
        }

        let is_node_full = matches!(error.detail.as_deref(), Some(ErrorDetail::FullNode(_)));
        if self.stall.is_none() && is_node_full && self.reports_full_node {
            self.host.report_stall(&error).await?;
        }

        // An error with another cause restarts the clock.
        let now_us = self.host.now().mono_us;
        let since_us = match &self.stall {
            Some(stall) if stall.has_same_cause(&error) => stall.since_us,
            _ => {
                self.stall = Some(Stall { error: error.clone(), since_us: now_us });
                now_us
            }
        };
        if now_us - since_us > STALL_SECONDS * 1_000_000 {
            let error = error.within(format_args!("no progress for {STALL_SECONDS} s"));
            self.host.report_stall(&error).await?;
            return Err(Error { class: Class::Conflict, ..error });
        }

        self.host.sleep(&mut self.backoff).await
    }
}

/// A run of failed attempts that all have the same cause.
struct Stall {
    /// The error of the first attempt.
    error: Error,
    /// The time of that error, on the monotonic clock.
    since_us: u64,
}

impl Stall {
    /// Errors with equal details count as the same: the message about a full node has figures that change,
    /// but its detail does not.
    fn has_same_cause(&self, error: &Error) -> bool {
        self.error == *error || (error.detail.is_some() && self.error.detail == error.detail)
    }
}
