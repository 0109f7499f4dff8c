//! Drift of recent writes: the sum of the summaries of all nodes.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{
    DriftSubject,
    monitor::{MonitorId, monitor_id},
};
use crate::runtime::grid::Grid;
use embergrid_base::{
    report::drift::DriftReport,
    types::{Digest, Result},
};
use embergrid_control::try_blocking;
use embergrid_core::drift::DriftTraffic;
use embergrid_net::{Call, Lane, Net};

/// The timeout for another node.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Asks a node for its counts in the bins of a reference.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct GetTraffic {
    monitor: MonitorId,
    reference: Option<Digest>,
}

impl Call for GetTraffic {
    const NAME: &'static str = "drift.traffic";
    const LANE: Lane = Lane::Bulk;
    type Answer = DriftTraffic;
}

impl Grid {
    /// Compares the writes of the last 24 hours with the reference. A node that does not answer is left out, with a warning.
    ///
    /// # Errors
    /// `conflict` without a reference of 1,000 rows.
    pub async fn live_drift(&self, subject: &DriftSubject) -> Result<DriftReport> {
        let baseline = subject.baseline(&self.inner.shared.models)?;
        let request = GetTraffic { monitor: monitor_id(&subject.binding), reference: subject.reference };
        let (parts, warnings) = self.gather(&request, TIMEOUT, self.traffic(request)).await;
        let mut traffic = DriftTraffic::default();
        parts.iter().for_each(|(_, part)| traffic.merge(part));
        Ok(subject.report(&baseline, &traffic, warnings))
    }

    async fn traffic(&self, GetTraffic { monitor, reference }: GetTraffic) -> Result<DriftTraffic> {
        let shared = self.inner.shared.clone();
        try_blocking("failed to summarize writes", move || shared.drift.traffic(&shared, monitor, reference))
            .await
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
