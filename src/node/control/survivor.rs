//! Recovery from the loss of a majority: one node's log becomes that of a new group, as by etcd's `--force-new-cluster`.
//!
//! It works on the data folder of a stopped node. One atomic write replaces the log by a snapshot in which the node is the sole
//! voter of a cluster with another id, so the network refuses the former members if they return.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
};

use openraft::{BasicNode, CommittedLeaderId, Membership};

use super::{
    disk::{Batch, Disk, Fact, Fault, blocking},
    folder::{self, random},
    machine::State,
    opened::{Opened, broken},
    raft::{LogId, SnapshotMeta, StoredMembership, Vote},
};
use embergrid_base::types::{Error, NodeId, Result};
use embergrid_core::catalog::Catalog;

/// The data folder of a stopped node, locked, and the new cluster that it can begin.
pub struct Survivor {
    node: NodeId,
    disk: Arc<Disk>,
    /// After all entries of its log. Those that it does not know to be committed may well be.
    old: State,
    new: Catalog,
}

impl Survivor {
    /// Reads a data folder, and changes nothing yet.
    pub async fn open(data_dir: &Path) -> Result<Self> {
        let no_cluster = || {
            Error::invalid(format!("`{}` is not the data folder of a node in a cluster", data_dir.display()))
        };
        // Opening would make a new node of any folder.
        if !folder::database(data_dir).exists() {
            return Err(no_cluster());
        }
        let Opened { node, disk, machine, .. } = Opened::open(Some(data_dir.to_owned())).await?;
        let old = blocking(&disk, |disk| Ok(machine.replay(disk.entries(..)?))).await;
        let old = old.map_err(|fault| broken(fault, disk.file().as_deref()))?;
        if !old.catalog.is_founded() {
            return Err(no_cluster());
        }
        let mut new = old.catalog.clone();
        new.regroup(node, random())?;
        Ok(Survivor { node, disk, old, new })
    }

    /// The catalog as the node has known it last.
    pub fn old_catalog(&self) -> &Catalog {
        &self.old.catalog
    }

    /// The catalog that the new cluster would begin with.
    pub fn new_catalog(&self) -> &Catalog {
        &self.new
    }

    /// Makes the node the only member of the new cluster, from its next start on.
    pub async fn force_new_cluster(self) -> Result<()> {
        let disk = Arc::clone(&self.disk);
        let written = blocking(&disk, move |disk| disk.write(&self.rewrite()?)).await;
        written.map_err(|fault| broken(fault, disk.file().as_deref()))
    }

    /// The snapshot, in a term of its own and behind the last entry.
    fn rewrite(self) -> std::result::Result<Batch, Fault> {
        let (me, last) = (self.node.0, self.old.applied.unwrap_or_default());
        let voted = self.disk.fact::<Vote>(Fact::Vote)?.unwrap_or_default();
        let term = voted.leader_id.term.max(last.leader_id.term) + 1;
        let at = LogId::new(CommittedLeaderId::new(term, me), last.index + 1);
        let nodes = self.new.members().map(|member| (me, BasicNode::new(&member.node.peer_address)));
        let alone = Membership::new(vec![BTreeSet::from([me])], nodes.collect::<BTreeMap<_, _>>());
        let membership = StoredMembership::new(Some(at), alone);
        let meta = SnapshotMeta {
            last_log_id: Some(at),
            last_membership: membership.clone(),
            snapshot_id: at.to_string(),
        };
        Batch { purge_to: Some(at.index), ..Batch::default() }
            .fact(Fact::Snapshot, &State { applied: Some(at), membership, catalog: self.new, ..self.old })?
            .fact(Fact::SnapshotMeta, &meta)?
            .fact(Fact::Purged, &at)?
            .fact(Fact::Committed, &Some(at))?
            .fact(Fact::Vote, &Vote::new(term, me))
    }
}
