//! The part of a worker that applies on a node which keeps rows on disk.
//!
//! The worker does no I/O. It hands out the disk writes of its replicas, and takes back a *receipt* for those
//! that are done. Reads of older log entries work alike.
//!
//! It also keeps *dormant* copies: the rows of a partition of which the node holds no replica, read from disk
//! at the start or left by a removed replica. While the catalog lists the node as a *former holder* of the
//! partition, such a copy may save a full transfer when the node returns, or be the newest one that is left
//! (protocol rules 40 and 41). Afterwards it is discarded.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::sync::Arc;

use embergrid_catalog::{Configuration, Divergence, Offer};
use embergrid_types::{CatalogVersion, JoinId, NodeId, Now, PartitionId};

use super::{Effect, Garbage, Proposed, Setup, Worker, feeds::FeedInput};
use crate::{
    feed, partition,
    partition::{
        Body, Core, DiskWrite, Dormant, Entry, Frame, LogRange, Proposal, Receipt, RoleKind, Snapshot,
        Standing,
    },
};

/// A read of older entries from disk.
#[derive(Clone, Copy, Debug)]
pub struct LogRead {
    /// The partition whose log is read.
    pub partition: PartitionId,
    /// The entries to read.
    pub range: LogRange,
    pub(super) reader: LogReader,
}

/// The recipient of the entries that a [`LogRead`] finds.
#[derive(Clone, Copy, Debug)]
pub(super) enum LogReader {
    /// The primary, which sends them to this learner: a replica that is being filled.
    Learner(JoinId),
    /// The partition's feed, for subscribers that are behind.
    Feed,
}

impl Worker {
    /// A worker whose replicas log their entries. `found` lists the partitions on disk, each with its state
    /// if that can be read.
    pub fn durable(setup: Setup, found: impl IntoIterator<Item = (PartitionId, Option<Dormant>)>) -> Self {
        let mut worker = Worker::new(setup);
        worker.is_durable = true;

        for (partition, dormant) in found {
            if let Some(unit) = worker.unit(partition) {
                worker.units[unit].dormant = dormant.map(Box::new);
                worker.units[unit].is_on_disk = true;
            }
        }
        worker
    }

    /// Appends what this tick has to write to disk so far. Receipts come back as
    /// [`Input::Written`](super::Input::Written).
    pub fn take_writes(&mut self, writes: &mut Vec<(PartitionId, DiskWrite)>) {
        writes.append(&mut self.writes);
        for unit in &self.touched {
            let unit = &mut self.units[*unit];
            if let Some(replica) = &mut unit.replica {
                replica.core.take_writes(|write| writes.push((unit.partition, write)));
            }
        }
    }

    /// The copy of a partition that this node keeps as a former holder.
    pub fn dormant(&self, partition: PartitionId) -> Option<&Dormant> {
        self.units[self.unit(partition)?].dormant.as_deref()
    }

    /// Whether all replicas and dormant copies of this worker have applied a purge, which drops the log
    /// entries from before an erasure of data (rule 96).
    pub fn has_purged(&self, purge: CatalogVersion) -> bool {
        self.units.iter().all(|unit| {
            unit.replica.as_ref().is_none_or(|replica| replica.core.purged() >= purge)
                && unit.dormant.as_ref().is_none_or(|copy| copy.purged() >= purge)
        })
    }

    /// A snapshot of the replica or the dormant copy that this worker has of a partition. A replica that is
    /// still being filled has none.
    pub fn snapshot(&self, partition: PartitionId) -> Option<Snapshot> {
        match self.core(partition) {
            Some(core) if !core.is_filling() => Some(core.snapshot()),
            _ => self.dormant(partition).map(Dormant::snapshot),
        }
    }

    /// Takes the receipt of a disk write. The replica that has asked for it may be a dormant copy by now.
    pub(super) fn confirm(
        &mut self,
        now: Now,
        partition: PartitionId,
        receipt: Receipt,
        effects: &mut Vec<Effect>,
    ) {
        let Some(unit) = self.unit(partition) else { return };
        match &mut self.units[unit].dormant {
            Some(dormant) => dormant.confirm(receipt),
            None => self.drive_core(now, unit, partition::Input::Written(receipt), effects),
        }
    }

    /// Passes the result of a read from disk to its recipient.
    pub(super) fn take_read(
        &mut self,
        now: Now,
        read: LogRead,
        entries: Vec<Arc<Entry>>,
        effects: &mut Vec<Effect>,
    ) {
        let LogRead { partition, range: LogRange { after, .. }, reader } = read;
        match reader {
            LogReader::Learner(learner) => {
                self.tell(now, partition, partition::Input::LogRead { learner, entries }, effects)
            }
            LogReader::Feed => {
                let input = feed::Input::LogRead { after, entries };
                self.take_feed_input(now, FeedInput::Feed(partition, input), effects)
            }
        }
    }

    /// Creates the core (the state machine) of a new replica. `unit` is the index of its partition in this
    /// worker. The replica begins with the dormant copy if that is usable, and otherwise empty.
    pub(super) fn durable_core(
        &mut self,
        now: Now,
        unit: usize,
        setup: partition::Setup,
        effects: &mut Vec<Effect>,
    ) -> Core {
        // A copy is usable if it is of the current generation. After a recovery, the new generation inherits
        // the rows of an earlier one, and any replica but a learner may begin with those too.
        let configuration = &setup.configuration;
        let is_learner = RoleKind::of(configuration, setup.me) == RoleKind::Learner;
        let inherited = if is_learner { None } else { configuration.start.inherited };
        let usable_generations = [inherited.unwrap_or_default().generation, configuration.generation];

        let unit = &mut self.units[unit];
        let kept = unit.dormant.take_if(|dormant| usable_generations.contains(&dormant.end().generation));
        if let Some(unusable) = unit.dormant.take() {
            effects.push(Effect::Free(Garbage::Replica(unusable)));
        }
        unit.is_on_disk = true;

        // Before the node has restarted, the copy may have granted a lease to another node. The new replica
        // must not serve until that has expired.
        let may_have_granted = kept.is_some() && self.placement.members().len() > 1;
        let granted_until_us = if may_have_granted { now.mono_us + setup.timing.grant_us() } else { 0 };
        Core::durable(setup, kept.map(|kept| *kept), granted_until_us)
    }

    /// Keeps the state of a removed replica as a dormant copy, until it is known whether the partition wants
    /// it. A state that is unfinished, or not on disk, is freed.
    pub(super) fn retain(&mut self, unit: usize, mut copy: Box<Dormant>, effects: &mut Vec<Effect>) {
        let unit = &mut self.units[unit];
        copy.take_writes(|write| self.writes.push((unit.partition, write)));

        if copy.is_consistent() {
            unit.dormant = Some(copy);
        } else {
            effects.push(Effect::Free(Garbage::Replica(copy)));
        }
    }

    /// Looks after a unit without a replica. It reports the dormant copy if the partition waits for that, and
    /// discards the copy unless this node is a former holder.
    pub(super) fn tend_dormant(
        &mut self,
        now: Now,
        index: usize,
        configuration: &Configuration,
        effects: &mut Vec<Effect>,
    ) {
        let unit = &mut self.units[index];
        let node = self.setup.me;
        let partition = unit.partition;
        self.deadlines.set(index, u64::MAX);

        // A proposal may be lost, so it is repeated until the configuration no longer awaits it.
        if let Some(change) = awaited_report(configuration, node, unit.dormant.as_deref()) {
            let Configuration { generation, epoch, .. } = *configuration;
            effects.push(Effect::Propose(Proposed { partition, generation, epoch, change }));
            self.deadlines.set(index, now.mono_us + self.setup.timing.proposal_us);
            return;
        }

        if configuration.former_holder(node).is_none() && unit.is_on_disk {
            unit.is_on_disk = false;
            if let Some(copy) = unit.dormant.take() {
                effects.push(Effect::Free(Garbage::Replica(copy)));
            }
            self.writes.push((partition, DiskWrite::Discard));
        }
    }

    /// Answers a survey on behalf of this node's dormant copy (rule 46). A primary that has started from disk
    /// sends one to find out whether another copy has more entries than its own.
    pub(super) fn answer_survey(&mut self, frame: &Frame) {
        let Frame { partition, generation, epoch, from, body: Body::Survey { end }, .. } = *frame else {
            return;
        };

        // Like any frame, a survey counts only in the current epoch.
        let Some(configuration) = self.placement.configuration(partition) else { return };
        if (configuration.generation, configuration.epoch) != (generation, epoch) {
            return;
        }
        let Some(primary) = configuration.primary_node() else { return };

        let copy = self.dormant(partition);
        let standing = copy.map_or(Standing::NotAhead, |copy| copy.standing(end));
        let committed = copy.map(Dormant::committed);
        let body = Body::Surveyed { node: self.setup.me, committed, standing };
        let answer = Frame { partition, generation, epoch, from: JoinId::NOBODY, to: from, body };
        self.frames.push(primary, answer);
    }
}

/// The report that a partition awaits from a former holder, if it awaits one.
fn awaited_report(configuration: &Configuration, node: NodeId, copy: Option<&Dormant>) -> Option<Proposal> {
    // A restarted primary has gone on without hearing from this node. The commit point of the copy tells
    // whether it has entries that the partition lacks (rule 46).
    let former_holder = configuration.former_holder(node)?;
    if let Some(Divergence::Possible(_)) = former_holder.divergence {
        let committed = copy.map(Dormant::committed).unwrap_or_default();
        return Some(Proposal::Compare { node, committed });
    }

    // A partition without a complete replica continues from the newest copy that is offered (rule 41).
    let offer = copy.map_or(Offer::Nothing, |copy| Offer::UpTo(copy.end()));
    configuration.awaits_offer(node).then_some(Proposal::Offer { node, offer })
}
