//! The environment of a replica in any role: identity, configuration, settings and the time.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use embergrid_base::{mutant::Mutant, row::schema_file::WhenFull};
use embergrid_catalog::{Configuration, Replica};
use embergrid_types::{JoinId, NodeId, Now, PartitionId};

use crate::partition::{
    limits::{KeyLimit, Limits},
    lookup_memory::LookupMemory,
    messages::{
        effect::Effect,
        frame::{Body, Frame},
        proposal::Proposal,
    },
    timing::Timing,
    view::View,
};

/// The environment in which a replica handles an input.
#[derive(Debug)]
pub(crate) struct ReplicaEnv {
    pub(crate) partition: PartitionId,
    /// The number of partitions of the cluster.
    pub(crate) partitions: u16,
    pub(crate) me: JoinId,
    pub(crate) configuration: Arc<Configuration>,
    pub(crate) limits: Limits,
    pub(crate) timing: Timing,
    /// Whether committed entries are unpacked for [`Effect::Publish`].
    pub(crate) publishes: bool,
    /// The latest catalog that the node has. It takes effect through an entry of the log.
    pub(crate) latest: Arc<View>,
    /// The end of the longest lease that this replica has granted, in whatever epoch: it must not serve
    /// before.
    pub(crate) granted_until_us: u64,
    /// The end of the lease that the control leader has granted, which a sole replica serves by.
    pub(crate) control_lease_us: u64,
    /// The nodes that have reached their memory limit, and whether caches are evicted to free memory on them.
    pub(crate) full: Arc<BTreeMap<NodeId, WhenFull>>,
    /// The partitions that such a node keeps, unless it evicts.
    pub(crate) full_partitions: Arc<BTreeMap<PartitionId, NodeId>>,
    /// The nodes whose disks are full.
    pub(crate) full_disks: Arc<BTreeSet<NodeId>>,
    /// The idempotency keys that this node has memory for.
    pub(crate) keys: KeyLimit,
    /// The budget for long looked-up values; without one, they are not limited.
    pub(crate) lookup_memory: Option<Arc<dyn LookupMemory>>,
    /// Frames that were dropped because they were of another epoch, or of an unknown replica.
    pub(crate) fenced: u64,
    /// The time of the present input.
    pub(crate) now: Now,
}

impl ReplicaEnv {
    /// Sends a frame to another replica.
    pub(crate) fn send(&self, to: Replica, body: Body, effects: &mut Vec<Effect>) {
        let Configuration { generation, epoch, .. } = *self.configuration;
        let frame = Frame { partition: self.partition, generation, epoch, from: self.me, to: to.join, body };
        effects.push(Effect::Send { to, frame });
    }

    /// Sends a frame to the primary.
    pub(crate) fn tell_primary(&self, body: Body, effects: &mut Vec<Effect>) {
        let mut in_sync = self.configuration.in_sync.iter();
        if let Some(primary) = in_sync.find(|replica| replica.join == self.configuration.primary) {
            self.send(*primary, body, effects);
        }
    }

    /// Asks the control group for a change of this configuration.
    pub(crate) fn propose(&self, change: Proposal, effects: &mut Vec<Effect>) {
        let Configuration { generation, epoch, .. } = *self.configuration;
        effects.push(Effect::Propose { partition: self.partition, generation, epoch, change });
    }

    /// Whether a frame is valid here: addressed to this replica, of the present epoch, and between the
    /// primary and another replica of the partition, or a former holder that answers a survey.
    pub(crate) fn admits(&self, frame: &Frame) -> bool {
        let Configuration { generation, epoch, primary, in_sync, learners, eligible, .. } =
            &*self.configuration;
        let is_from_primary = frame.from == *primary;
        let is_from = |replicas: &[Replica]| replicas.iter().any(|replica| replica.join == frame.from);
        let is_for_primary = self.me == *primary;
        if Mutant::AcceptsStaleEpochs.is_on() {
            return frame.to == self.me && frame.generation == *generation;
        }
        frame.to == self.me
            && frame.partition == self.partition
            && frame.generation == *generation
            && frame.epoch == *epoch
            && is_from_primary != is_for_primary
            && (is_from_primary
                || [in_sync, learners, eligible].into_iter().any(|role| is_from(role))
                || matches!(frame.body, Body::Surveyed { .. }))
    }
}
