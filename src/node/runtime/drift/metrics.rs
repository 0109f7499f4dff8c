//! Drift metrics. A PSI cannot be added up in Prometheus, so the control leader exports the figures of the whole cluster.

use std::time::Duration;

use crate::runtime::grid::Grid;
use embergrid_net::telemetry::DriftSample;

const INTERVAL: Duration = Duration::from_secs(5);

/// Renews the series while this node leads the control group, and drops them as soon as it does not.
pub(in crate::runtime) async fn export(grid: Grid) {
    let mut leadership = grid.inner.control.leadership();
    loop {
        let renew = async {
            let samples = if grid.leader() == Some(grid.me()) { measure(&grid).await } else { Vec::new() };
            grid.metrics().drift().set(samples);
            tokio::time::sleep(INTERVAL).await;
        };
        tokio::select! {
            () = renew => {}
            Ok(()) = leadership.changed() => {}
        }
    }
}

async fn measure(grid: &Grid) -> Vec<DriftSample> {
    let mut samples = Vec::new();
    for subject in grid.inner.shared.drift.subjects() {
        let Ok(report) = grid.live_drift(&subject).await else { continue };
        samples.extend(report.variables.into_iter().map(|variable| DriftSample {
            binding: report.binding.clone(),
            role: if subject.is_candidate { "candidate" } else { "stable" },
            kind: variable.kind.name(),
            name: variable.name,
            psi: variable.psi,
            null_ratio: variable.recent_null_ratio,
            reference_null_ratio: variable.reference_null_ratio,
        }));
    }
    samples
}
