//! Garbage collection of revision logs.
//!
//! A binding, which scores the rows of a map, keeps a log of its definitions, called *revisions*. Stored rows
//! name the revisions that gave them their scores, decisions and reasons (the explanations of scores). So a
//! *surplus* revision, one that is no longer recent, may be dropped only if no row names it. The control
//! leader, which leads the catalog's Raft group, asks the primary of each partition which revisions its rows
//! name, and proposes to forget the other surplus ones.

use std::{collections::BTreeSet, time::Duration};

use embergrid_api::resource::decision::revision_of_rule;
use embergrid_base::row::Schema;
use embergrid_catalog::{Command, RevisionRef, SurplusRevision};
use embergrid_core::{
    filter::read_scanned,
    partition::{Barrier, JobWork},
    store::Record,
};
use embergrid_net::Net;
use embergrid_node::runtime::Grid;
use embergrid_types::{MapId, PartitionId, Result};
use serde::{Deserialize, Serialize};
use tokio::{task::yield_now, time::MissedTickBehavior};

use crate::{
    peers::{
        gather::{self, PartitionRequest, Parts, gather},
        scan::PartitionScan,
    },
    pipeline::no_map,
};

/// Debounce: the changes of the catalog within this time share one sweep.
const PAUSE: Duration = Duration::from_secs(1);
/// The interval between the sweeps of a full log, which takes no new revision.
const FULL_LOG_INTERVAL: Duration = Duration::from_secs(300);

/// Sweeps a map whenever it has a new surplus revision, while this node is the control leader. Only a new
/// revision makes a log grow, so a sweep that fails can wait for the next one, unless the log is full.
pub(crate) async fn run(grid: Grid) {
    let mut changes = grid.follow();
    let mut swept = BTreeSet::new();
    let mut retries = tokio::time::interval(FULL_LOG_INTERVAL);
    retries.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        let is_retry = tokio::select! {
            changed = changes.changed() => match changed {
                Ok(()) => false,
                Err(_) => return,
            },
            _ = retries.tick() => true,
        };
        tokio::time::sleep(PAUSE).await;
        if grid.leader() != Some(grid.me()) {
            continue;
        }

        let surplus = grid.catalog().surplus_revisions();
        let mut present = BTreeSet::new();
        for (map, revisions) in surplus {
            let keys: BTreeSet<_> =
                revisions.iter().map(|revision| (map, revision.binding.clone(), revision.number)).collect();
            let is_due = !keys.is_subset(&swept) || (is_retry && grid.catalog().is_revision_log_full(map));
            if is_due && let Err(error) = sweep(&grid, map, revisions).await {
                tracing::warn!(%error, map = map.0, "failed to drop the revisions that no row names");
            }
            present.extend(keys);
        }
        swept = present;
    }
}

/// Drops those of the given revisions that no row of the map names. Stops early once all are known to be
/// named.
async fn sweep(grid: &Grid, map: MapId, mut unnamed: Vec<SurplusRevision>) -> Result<()> {
    // Each primary adopts this node's catalog version before it answers, so no later write is served by one
    // of these revisions.
    grid.adopt(grid.catalog().version).await?;

    let mut request = FindRefs { map, columns: BTreeSet::new() };
    for reference in unnamed.iter().flat_map(|revision| &revision.refs) {
        if let RevisionRef::Column(column, _) = reference {
            request.columns.insert(*column);
        }
    }

    for partition in grid.partitions() {
        let mut found = BTreeSet::new();
        gather(grid, &request, [partition], |_, refs| found = refs).await?;
        unnamed.retain(|revision| !revision.refs.iter().any(|one| found.contains(one)));
        if unnamed.is_empty() {
            return Ok(());
        }
    }

    let revisions = unnamed.into_iter().map(|revision| (revision.binding, revision.number)).collect();
    grid.propose(Command::ForgetRevisions { map, revisions }).await.map(drop)
}

/// Asks for the revisions that the rows of a map name.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct FindRefs {
    map: MapId,
    /// The columns that may hold rules or reasons.
    columns: BTreeSet<usize>,
}

impl PartitionRequest for FindRefs {
    const NAME: &'static str = "server.revision_refs";
    type Part = BTreeSet<RevisionRef>;

    async fn answer(&self, grid: &Grid, partitions: Vec<PartitionId>) -> Parts<BTreeSet<RevisionRef>> {
        let mut parts = Vec::new();
        for partition in partitions {
            parts.push((partition, self.in_partition(grid, partition).await));
        }
        parts
    }
}

impl FindRefs {
    async fn in_partition(&self, grid: &Grid, partition: PartitionId) -> Result<BTreeSet<RevisionRef>> {
        // A scan sees only committed rows, so wait for the writes in flight to commit.
        grid.submit_work(self.map, partition, JobWork::Barrier(Barrier::Committed)).await?;
        let schema = grid.view().maps.get(&self.map).and_then(|view| view.map.schema().cloned());
        let schema = schema.ok_or_else(|| no_map(grid, self.map))?;

        let mut found = BTreeSet::new();
        let mut scan = PartitionScan::new(self.map, partition);
        while let Some(records) = scan.next_shard(grid)? {
            records.iter().try_for_each(|record| self.mark(&schema, record, &mut found))?;
            yield_now().await;
        }
        Ok(found)
    }

    /// Adds the revisions that a row names to `found`.
    fn mark(&self, schema: &Schema, record: &Record, found: &mut BTreeSet<RevisionRef>) -> Result<()> {
        for from in record.lineage() {
            found.insert(RevisionRef::Score(from.binding, from.revision));
            // Reasons that are still to be computed need their revision too.
            if let Some(owed) = from.owed_reasons {
                found.insert(RevisionRef::OwedReasons(owed));
            }
        }

        let row = read_scanned(schema, record)?;
        for &column in &self.columns {
            if let Some(number) = row.value(column).as_str().and_then(revision_in) {
                found.insert(RevisionRef::Column(column, number));
            }
        }
        Ok(())
    }
}

/// The revision in a stored rule, such as `high@7`, or in the JSON of stored reasons.
fn revision_in(text: &str) -> Option<u32> {
    #[derive(Deserialize)]
    struct Reasons {
        revision: u32,
    }
    if text.ends_with('}') {
        return serde_json::from_str::<Reasons>(text).ok().map(|reasons| reasons.revision);
    }
    revision_of_rule(text)
}

/// Registers the handler for the requests of other nodes.
pub(crate) fn serve(grid: &Grid, net: &Net) {
    gather::serve::<FindRefs>(grid, net);
}

#[cfg(test)]
mod tests {
    use super::revision_in;

    #[test]
    fn rules_and_reasons_name_their_revision() {
        for text in ["high@7", "high@7:fallback", r#"{"revision":7,"reasons":[],"error":"risk@2"}"#] {
            assert_eq!(revision_in(text), Some(7), "{text}");
        }
        assert_eq!(revision_in("decline"), None);
    }
}
