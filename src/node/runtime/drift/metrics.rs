//! Exports drift reports as metrics.
//!
//! The population stability index (PSI) of a cluster cannot be computed in Prometheus from those of its
//! nodes. So one node, the control leader, periodically builds the reports of the whole cluster and exports
//! their figures.

use std::{collections::BTreeMap, time::Duration};

use embergrid_api::report::drift::{ShareDrift, VariableKind};
use embergrid_core::drift::label_of;
use embergrid_telemetry::DriftSample;

use crate::runtime::grid::Grid;

const INTERVAL: Duration = Duration::from_secs(5);

/// Renews the series while this node leads the control group, and drops them as soon as it does not.
pub(in crate::runtime) async fn export(grid: Grid) {
    let mut leadership = grid.inner.control.leadership();
    loop {
        let renew = async {
            let samples = if grid.leader() == Some(grid.me()) { measure(&grid).await } else { Vec::new() };
            grid.metrics().observe_drift(&samples);
            tokio::time::sleep(INTERVAL).await;
        };
        tokio::select! {
            () = renew => {}
            Ok(()) = leadership.changed() => {}
        }
    }
}

/// Builds a report for each monitored revision of a binding (a model that is tied to a map), and returns one
/// sample for each time series of the metrics.
async fn measure(grid: &Grid) -> Vec<DriftSample> {
    let shared = &grid.inner.shared;
    let mut samples = Vec::new();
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

        samples.extend(report.variables.into_iter().map(|variable| DriftSample {
            null_ratio: variable.recent_null_ratio,
            reference_null_ratio: Some(variable.reference_null_ratio),
            ..sample(variable.kind, variable.name, variable.psi, variable.fold_change)
        }));
        for ((kind, name), [psi, fold_change]) in public_figures(&report.shares) {
            samples.push(sample(kind, name.to_owned(), psi, fold_change));
        }
    }
    samples
}

/// The largest PSI and fold change among all rules, and among the classes of each label. Rules and classes
/// get no series of their own, because seeing their names requires the grant `read`.
fn public_figures(shares: &[ShareDrift]) -> BTreeMap<(VariableKind, &str), [Option<f64>; 2]> {
    let mut series = BTreeMap::<_, [Option<f64>; 2]>::new();
    for share in shares {
        let name = match share.kind {
            VariableKind::Rule => "*",
            VariableKind::Label => label_of(&share.name),
            _ => &share.name,
        };
        let figures = series.entry((share.kind, name)).or_default();
        for (largest, figure) in figures.iter_mut().zip([share.psi, share.fold_change]) {
            if figure > *largest {
                *largest = figure;
            }
        }
    }
    series
}
