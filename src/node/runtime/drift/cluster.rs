//! Builds the drift report of recent writes, which shows whether a model's features and scores have shifted
//! away from its *reference* data. Each node counts only the writes that it scores, so the node that reports
//! asks all members for their counts, adds them up, and compares the sum with the reference.

use std::time::Duration;

use embergrid_api::report::drift::DriftReport;
use embergrid_control::try_blocking;
use embergrid_net::{Call, Lane, Net};
use embergrid_types::{Digest, MapId, Result};
use serde::{Deserialize, Serialize};

use super::{
    DriftSubject,
    monitor::{MonitorId, monitor_id},
    subject::Observed,
};
use crate::runtime::grid::Grid;

/// The timeout for another node.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Asks a node for its counts in the bins of a reference, and for its counts of a binding's outcomes, rules
/// and labels.
#[derive(Clone, Serialize, Deserialize)]
struct GetTraffic {
    map: MapId,
    binding: String,
    monitor: Option<MonitorId>,
    reference: Option<Digest>,
}

impl Call for GetTraffic {
    const NAME: &'static str = "drift.traffic";
    const LANE: Lane = Lane::Bulk;
    type Answer = Observed;
}

impl Grid {
    /// Compares the writes of the last 24 hours with the reference. A node that does not answer is left out,
    /// with a warning.
    ///
    /// # Errors
    /// `conflict` without a reference of 1,000 rows, unless there are rules or labels to report on.
    pub async fn live_drift(&self, subject: &DriftSubject) -> Result<DriftReport> {
        let (baseline, mut warnings) = subject.optional_baseline(&self.inner.shared.models)?;
        let request = GetTraffic {
            map: subject.map,
            binding: subject.name.clone(),
            monitor: if baseline.is_some() { subject.binding.as_deref().map(monitor_id) } else { None },
            reference: subject.reference,
        };
        let (parts, absent) = self.gather(&request, TIMEOUT, self.traffic(request.clone())).await;
        warnings.extend(absent);

        let mut sum = Observed::default();
        for (_, part) in &parts {
            sum.variables.merge(&part.variables);
            sum.shares.merge(&part.shares);
        }
        Ok(subject.report(baseline.as_ref(), &sum, warnings))
    }

    /// This node's answer to a [`GetTraffic`].
    async fn traffic(&self, GetTraffic { map, binding, monitor, reference }: GetTraffic) -> Result<Observed> {
        let shared = self.inner.shared.clone();
        let sum = move || {
            let variables = monitor.map(|id| shared.drift.traffic(&shared, id, reference)).transpose()?;
            let shares = shared.shares.traffic(map, &binding, shared.clock.mono_us());
            Ok(Observed { variables: variables.unwrap_or_default(), shares })
        };
        try_blocking("failed to summarize writes", sum).await
    }
}

/// Registers the handler of [`GetTraffic`].
pub(in crate::runtime) fn answer(grid: &Grid, net: &Net) {
    let grid = grid.downgrade();
    net.answer(move |_, request: GetTraffic| {
        let grid = grid.upgrade();
        async move { grid?.traffic(request).await }
    });
}
