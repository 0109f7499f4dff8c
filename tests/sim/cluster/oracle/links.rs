//! A primary and its backup make progress, whatever becomes of the partitions that share their link (rules 3,
//! 20, 88 and 89):
//!
//! - while nothing disturbs the two, the backup soon applies what is committed, and their rows are compared;
//! - a partition that cannot commit soon goes on with frames, so that it holds up no other;
//! - a backup whose worker is not heard is reported, even if its node is.

use std::collections::BTreeMap;

use embergrid_catalog::{AdaptiveTimeout, Replica};
use embergrid_core::{
    partition::{Body, Core, Timing},
    worker::PeerMessage,
};
use embergrid_types::{Epoch, Incarnation, JoinId, NodeId, PartitionId, Position};

use super::{Verdict, ensure};
use crate::cluster::{channel::ChannelId, world::PARTITIONS};

/// The oracle's view of all primaries and their backups. All times are true times.
#[derive(Default)]
pub(crate) struct Links {
    /// The time that slow disks may add to an acknowledgement.
    pub(crate) disk_delay_us: u64,
    /// By sender and receiver.
    routes: BTreeMap<(NodeId, NodeId), Route>,
    paused_until_us: BTreeMap<NodeId, u64>,
    /// By partition and the node of its primary.
    tenures: BTreeMap<(PartitionId, NodeId), Tenure>,
}

/// The messages from one node to another.
#[derive(Clone, Copy, Default)]
struct Route {
    /// Until then some were lost or late.
    disturbed_us: u64,
    /// By partition: the last message from its worker, its last frame of entries or heartbeats, and its last
    /// checksum.
    heard_us: [u64; PARTITIONS as usize],
    framed_us: [u64; PARTITIONS as usize],
    compared_us: [u64; PARTITIONS as usize],
    /// By partition: the last request for a checksum that came after a later commit mark, which took the
    /// other channel.
    overtaken_us: [u64; PARTITIONS as usize],
}

/// One epoch of a primary that serves.
struct Tenure {
    of: (Incarnation, Epoch),
    since_us: u64,
    /// An entry that it has to commit.
    uncommitted: Awaited,
    backups: BTreeMap<JoinId, Backup>,
}

#[derive(Default)]
struct Backup {
    reported_us: u64,
    /// When it was last down, or in another epoch.
    absent_us: u64,
    /// An entry that it has to apply.
    unapplied: Awaited,
}

/// A position that a replica has yet to reach.
#[derive(Default)]
struct Awaited {
    position: Position,
    since_us: u64,
}

impl Awaited {
    /// Awaits `next` once this one is reached. Returns when the present wait began.
    fn advance(&mut self, reached: Position, next: Position, now_us: u64) -> u64 {
        if reached >= self.position {
            *self = Awaited { position: next, since_us: now_us };
        }
        self.since_us
    }
}

impl Links {
    pub(crate) fn disturb(&mut self, channel: ChannelId, until_us: u64) {
        let route = self.routes.entry((channel.from, channel.to)).or_default();
        route.disturbed_us = route.disturbed_us.max(until_us);
    }

    pub(crate) fn pause(&mut self, node: NodeId, until_us: u64) {
        let until = self.paused_until_us.entry(node).or_default();
        *until = until_us.max(*until);
    }

    /// A message arrives.
    pub(crate) fn note_message(&mut self, channel: ChannelId, message: &PeerMessage, now_us: u64) {
        let route = self.routes.entry((channel.from, channel.to)).or_default();
        route
            .heard_us
            .iter_mut()
            .skip(channel.worker)
            .step_by(channel.workers)
            .for_each(|heard_us| *heard_us = now_us);
        if let PeerMessage::Frames(_, frames) = message {
            for frame in frames {
                match frame.body {
                    Body::Prepare { .. } | Body::Beacon { .. } => {
                        route.framed_us[usize::from(frame.partition.0)] = now_us
                    }
                    Body::Checksum { .. } => route.compared_us[usize::from(frame.partition.0)] = now_us,
                    _ => {}
                }
            }
        }
    }

    /// A request for a checksum arrives too late to be answered.
    pub(crate) fn note_overtaken(&mut self, channel: ChannelId, partition: PartitionId, now_us: u64) {
        self.routes.entry((channel.from, channel.to)).or_default().overtaken_us[usize::from(partition.0)] =
            now_us;
    }

    /// The primary on a node asks for the removal of a replica.
    pub(crate) fn note_report(&mut self, partition: PartitionId, node: NodeId, join: JoinId, now_us: u64) {
        if let Some(tenure) = self.tenures.get_mut(&(partition, node)) {
            tenure.backups.entry(join).or_default().reported_us = now_us;
        }
    }

    /// Looks at a primary that serves, and at one of its in-sync backups, which has a core unless it is down.
    pub(crate) fn check(
        &mut self,
        (node, incarnation, primary): (NodeId, Incarnation, &Core),
        (replica, core): (Replica, Option<&Core>),
        timing: &Timing,
        now_us: u64,
    ) -> Verdict {
        let partition = primary.partition();
        let of = (incarnation, primary.configuration().epoch);
        let begin =
            || Tenure { of, since_us: now_us, uncommitted: Awaited::default(), backups: BTreeMap::new() };
        let tenure = self.tenures.entry((partition, node)).or_insert_with(begin);
        if tenure.of != of {
            *tenure = begin();
        }
        let backup = tenure.backups.entry(replica.join).or_default();
        let [there, back] = [(node, replica.node), (replica.node, node)]
            .map(|ends| self.routes.get(&ends).copied().unwrap_or_default());
        let paused_us = |node| self.paused_until_us.get(&node).copied().unwrap_or_default();
        // Each bound has three heartbeats to spare: two for the protocol, and one for drift and delays.
        let within = |since_us: u64, bound_us: u64, what: &str| {
            ensure(now_us <= since_us + bound_us + 3 * timing.beacon_us, || {
                format!("{what} since {since_us}")
            })
        };

        let awake_us = tenure.since_us.max(paused_us(node));
        let silent_us = awake_us.max(back.heard_us[usize::from(partition.0)]).max(backup.reported_us);
        within(
            silent_us,
            AdaptiveTimeout::max_us(timing.failure_us),
            "the backup is neither heard nor reported",
        )?;

        let Some(core) = core.filter(|core| core.configuration().epoch == of.1) else {
            backup.absent_us = now_us;
            return Ok(());
        };
        let unapplied_us = backup.unapplied.advance(core.position(), primary.position(), now_us);
        let uncommitted_us = tenure.uncommitted.advance(primary.position(), primary.end(), now_us);
        let calm_us = [paused_us(replica.node), backup.absent_us, there.disturbed_us, back.disturbed_us]
            .into_iter()
            .fold(awake_us, u64::max);
        // After a disturbance, frames may have to wait out their backoff.
        let calm_us = calm_us + timing.failure_us;
        let at = usize::from(partition.0);
        within(calm_us.max(unapplied_us), 0, "the backup has not applied a committed entry")?;
        let rounds = 1 + u64::from(there.overtaken_us[at] > back.compared_us[at]);
        within(
            calm_us.max(back.compared_us[at]),
            rounds * timing.compare_us,
            "the replicas are not compared",
        )?;
        let held_us = calm_us.max(uncommitted_us).max(there.framed_us[at]);
        within(held_us, self.disk_delay_us, "an uncommitted entry holds up the link")
    }
}
