//! Drift metrics. A PSI cannot be added up in Prometheus, so the control leader exports the figures of the whole cluster.

use std::time::Duration;

use crate::runtime::grid::Grid;
use embergrid_base::report::drift::VariableKind;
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
    let (shared, mut samples) = (&grid.inner.shared, Vec::new());
    let mut subjects = shared.shares.subjects();
    subjects.extend(shared.drift.subjects().into_iter().filter(|subject| !subject.has_shares()));
    for subject in subjects {
        let Ok(report) = grid.live_drift(&subject).await else { continue };
        let sample = |kind: VariableKind, name, psi, fold_change| DriftSample {
            binding: subject.name.clone(),
            role: if subject.is_candidate { "candidate" } else { "stable" },
            kind: kind.name(),
            name,
            psi,
            fold_change,
            null_ratio: None,
            reference_null_ratio: None,
        };
        samples.extend(report.variables.into_iter().map(|it| DriftSample {
            null_ratio: it.recent_null_ratio,
            reference_null_ratio: Some(it.reference_null_ratio),
            ..sample(it.kind, it.name, it.psi, it.fold_change)
        }));
        samples.extend(report.shares.into_iter().map(|it| sample(it.kind, it.name, it.psi, it.fold_change)));
    }
    samples
}
