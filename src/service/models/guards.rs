//! Drives guarded rollouts. A binding ties a model to a map; in a rollout, its *candidate*, a new revision,
//! serves a growing share of the rows, step by step.
//!
//! A guard is a limit on a share of rows, by which a step passes or is rolled back. Each node counts its own
//! rows. The control leader (the leader of the catalog's Raft group) periodically sums the counts of all
//! nodes, and proposes the verdict to the catalog (protocol rule 81).
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{collections::BTreeSet, time::Duration};

use embergrid_catalog::{Candidate, Catalog, Command, GuardCounts, GuardVerdict, Response};
use embergrid_net::{Call, Net};
use embergrid_node::runtime::Grid;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use crate::access::audit::{Actor, Audit, Record};

/// The interval at which steps are judged, unless a rollout holds its steps for a shorter time.
const INTERVAL: Duration = Duration::from_secs(10);
/// A node that hangs delays a rollback by at most this long.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Asks a node for its counts of one step.
#[derive(Debug, Serialize, Deserialize)]
struct CountStep {
    binding: String,
    revision: u32,
    step: u32,
}

impl Call for CountStep {
    const NAME: &'static str = "server.count_step";
    type Answer = GuardCounts;
}

impl CountStep {
    fn answer(&self, grid: &Grid) -> GuardCounts {
        grid.guard_counts(&self.binding, self.revision, self.step)
    }
}

/// Registers the handler for the requests of other nodes.
pub(crate) fn serve(grid: &Grid, net: &Net) {
    let grid = grid.downgrade();
    net.answer(move |_, request: CountStep| {
        let grid = grid.upgrade();
        async move { Ok(request.answer(&grid?)) }
    });
}

/// Judges the guarded rollouts while this node is the control leader. It keeps no state, so the next leader
/// just goes on.
pub(crate) async fn run(grid: Grid, audit: Audit) {
    let mut changes = grid.follow();
    loop {
        // Sleep no longer than the shortest time for which a step is held. Without a guarded rollout, wait
        // for the catalog to change.
        let hold_ms = candidates(&changes.borrow_and_update()).filter_map(Candidate::hold_ms).min();
        match hold_ms {
            Some(ms) => tokio::time::sleep(INTERVAL.min(Duration::from_millis(ms.unsigned_abs()))).await,
            None if changes.changed().await.is_ok() => continue,
            None => return,
        }

        if grid.leader() == Some(grid.me()) {
            let catalog = grid.catalog();
            let steps: Vec<_> =
                candidates(&catalog).map(|candidate| end_step(&grid, &audit, candidate)).collect();
            join_all(steps).await;
        }
    }
}

fn candidates(catalog: &Catalog) -> impl Iterator<Item = &Candidate> {
    catalog.bindings().filter_map(|binding| binding.candidate.as_deref())
}

/// Ends the present step if its guards say so. A proposal that fails is made again at the next interval.
async fn end_step(grid: &Grid, audit: &Audit, candidate: &Candidate) {
    let Some(GuardVerdict::End(command)) = judge(grid, candidate).await else { return };

    let subject = format!(
        "binding {}, revision {} at {}: {}",
        command.binding, command.revision, candidate.percent, command.change
    );
    let outcome = grid.propose(Command::Rollout(command)).await;
    match &outcome {
        Ok(Response::Outdated) => return,
        Ok(_) => tracing::info!("{subject}"),
        Err(error) => tracing::warn!(%error, "failed to end a step of the {subject}"),
    }
    audit.note(Record::by(Actor::Cluster, "rollout guard", subject, outcome.as_ref().err())).await;
}

/// Judges the present step by the counts of all nodes; none without a guarded rollout.
pub(crate) async fn judge(grid: &Grid, candidate: &Candidate) -> Option<GuardVerdict> {
    let catalog = grid.catalog();
    let Candidate { binding, step, plan: Some(_), .. } = candidate else { return None };

    let request = CountStep { binding: binding.name.clone(), revision: binding.revision, step: *step };
    let answers = grid.call_members(&request, TIMEOUT, async { Ok(request.answer(grid)) }).await;

    // The sum is complete only if every node that leads a partition has answered.
    let mut awaited: BTreeSet<_> =
        catalog.configurations().iter().filter_map(|configuration| configuration.primary_node()).collect();
    let mut sum = GuardCounts::default();
    for (node, counts) in answers {
        if let Ok(counts) = counts {
            sum.merge(&counts);
            awaited.remove(&node.id);
        }
    }
    candidate.judge(&sum, awaited.is_empty(), grid.time_of_day())
}
