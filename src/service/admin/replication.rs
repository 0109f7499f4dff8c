//! Asks the primary of every partition for its [`Account`]: its log position, how far its replicas are, and
//! its undelivered events. The cluster's status shows these, and backups and restores poll them to wait for
//! the partitions.

use std::{collections::BTreeMap, time::Duration};

use embergrid_core::{partition::Account, worker::Primaries};
use embergrid_net::Net;
use embergrid_node::runtime::Grid;
use embergrid_types::PartitionId;
use serde::{Deserialize, Serialize};

use crate::peers::gather::{self, PartitionRequest, Parts, gather};

/// Timeout for the primaries. A status goes on without the missing answers, because it is needed most while
/// something is wrong.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Asks for the progress of the replicas.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct ReplicationProgress;

impl PartitionRequest for ReplicationProgress {
    const NAME: &'static str = "server.replication";
    type Part = Account;

    async fn answer(&self, grid: &Grid, partitions: Vec<PartitionId>) -> Parts<Account> {
        let accounts = grid.accounts().await.into_iter().map(|account| (account.partition, account));
        let mut accounts: BTreeMap<PartitionId, Account> = accounts.collect();
        let mut part = |partition: PartitionId| {
            let account = accounts.remove(&partition);
            account.ok_or_else(|| Primaries::elsewhere(partition, grid.primary_of(partition)))
        };
        partitions.into_iter().map(|partition| (partition, part(partition))).collect()
    }
}

/// The progress of the replicas of each partition, as far as the primaries answer in time.
pub(crate) async fn progress(grid: &Grid) -> BTreeMap<PartitionId, Account> {
    let mut accounts = BTreeMap::new();
    let take = |partition, account| drop(accounts.insert(partition, account));
    // A partition without a primary has nobody to answer for it.
    let led: Vec<PartitionId> = grid.partitions().filter(|one| grid.primary_of(*one).is_some()).collect();
    // The answers that have arrived are kept, even if the others fail or time out.
    let _ = tokio::time::timeout(TIMEOUT, gather(grid, &ReplicationProgress, led, take)).await;
    accounts
}

/// Registers the handler for the [`ReplicationProgress`] requests of other nodes.
pub(crate) fn serve(grid: &Grid, net: &Net) {
    gather::serve::<ReplicationProgress>(grid, net);
}
