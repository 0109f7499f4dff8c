//! A worker on a node that keeps rows on disk: writes out, receipts in, and the copies that outlive their
//! replicas.

use std::sync::Arc;

use embergrid_catalog::{Configuration, Divergence, Offer};
use embergrid_types::{CatalogVersion, JoinId, NodeId, Now, PartitionId, Position};

use super::{Effect, Proposed, Setup, Worker};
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
    /// The partition.
    pub partition: PartitionId,
    /// The entries.
    pub range: LogRange,
    pub(super) reader: LogReader,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum LogReader {
    Learner(JoinId),
    Feed,
}

impl Worker {
    /// A worker whose replicas log their entries. `found` are its partitions on disk, each with its state if
    /// that can be read.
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

    /// Whether all replicas and dormant copies of this worker have applied a purge (rule 96).
    pub fn has_purged(&self, purge: CatalogVersion) -> bool {
        self.units.iter().all(|unit| {
            unit.replica.as_ref().is_none_or(|replica| replica.core.purged() >= purge)
                && unit.dormant.as_ref().is_none_or(|copy| copy.purged() >= purge)
        })
    }

    /// A snapshot of whatever this worker has of a partition.
    pub fn snapshot(&self, partition: PartitionId) -> Option<Snapshot> {
        let core = self.core(partition).filter(|core| !core.is_filling());
        core.map(Core::snapshot).or_else(|| self.dormant(partition).map(Dormant::snapshot))
    }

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
            None => self.feed_core(now, unit, partition::Input::Written(receipt), effects),
        }
    }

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
                self.take_feed_input(now, super::feeds::FeedInput::Feed(partition, input), effects)
            }
        }
    }

    /// A core that begins with the unit's dormant copy, if that is of any use to it.
    pub(super) fn durable_core(
        &mut self,
        now: Now,
        unit: usize,
        setup: partition::Setup,
        effects: &mut Vec<Effect>,
    ) -> Core {
        let held = &setup.configuration;
        let inherited = held.start.inherited.filter(|_| RoleKind::of(held, setup.me) != RoleKind::Learner);
        let is_of_use = |end: Position| {
            end.generation == inherited.unwrap_or_default().generation || end.generation == held.generation
        };
        let unit = &mut self.units[unit];
        let kept = unit.dormant.take_if(|dormant| is_of_use(dormant.end()));
        effects.extend(unit.dormant.take().map(Effect::Free));
        unit.is_on_disk = true;
        let may_have_granted = kept.is_some() && self.placement.members().len() > 1;
        let granted_until_us = if may_have_granted { now.mono_us + setup.timing.grant_us() } else { 0 };
        Core::durable(setup, kept.map(|kept| *kept), granted_until_us)
    }

    /// Keeps what a removed replica leaves, until it is known whether the partition wants it.
    pub(super) fn retain(&mut self, unit: usize, mut left: Box<Dormant>, effects: &mut Vec<Effect>) {
        let unit = &mut self.units[unit];
        left.take_writes(|write| self.writes.push((unit.partition, write)));
        match left.is_consistent() {
            true => unit.dormant = Some(left),
            false => effects.push(Effect::Free(left)),
        }
    }

    /// For a unit without a replica: discards its copy unless this node is a former holder, and reports the
    /// copy if the partition waits for that.
    pub(super) fn tend_dormant(
        &mut self,
        now: Now,
        at: usize,
        held: &Configuration,
        effects: &mut Vec<Effect>,
    ) {
        let unit = &mut self.units[at];
        let node = self.setup.me;
        let partition = unit.partition;
        self.deadlines.set(at, u64::MAX);
        if let Some(change) = report(held, node, unit.dormant.as_deref()) {
            let Configuration { generation, epoch, .. } = *held;
            effects.push(Effect::Propose(Proposed { partition, generation, epoch, change }));
            self.deadlines.set(at, now.mono_us + self.setup.timing.proposal_us);
        } else if held.former_holder(node).is_none() && std::mem::take(&mut unit.is_on_disk) {
            effects.extend(unit.dormant.take().map(Effect::Free));
            self.writes.push((partition, DiskWrite::Discard));
        }
    }

    /// Answers an unverified primary for the copy that this node keeps as a former holder (rule 46).
    pub(super) fn answer_survey(&mut self, frame: &Frame) {
        let Frame { partition, generation, epoch, from, body: Body::Survey { end }, .. } = *frame else {
            return;
        };
        let held = self
            .placement
            .configuration(partition)
            .filter(|held| (held.generation, held.epoch) == (generation, epoch));
        let Some(primary) = held.and_then(Configuration::primary_node) else { return };
        let standing = self.dormant(partition).map_or(Standing::NotAhead, |copy| copy.standing(end));
        let committed = self.dormant(partition).map(Dormant::committed);
        let body = Body::Surveyed { node: self.setup.me, committed, standing };
        self.frames
            .push(primary, Frame { partition, generation, epoch, from: JoinId::NOBODY, to: from, body });
    }
}

/// The report that a partition awaits from a former holder.
fn report(held: &Configuration, node: NodeId, copy: Option<&Dormant>) -> Option<Proposal> {
    if let Some(Divergence::Possible(_)) = held.former_holder(node)?.divergence {
        return Some(Proposal::Compare { node, committed: copy.map(Dormant::committed).unwrap_or_default() });
    }
    let offer = copy.map_or(Offer::Nothing, |copy| Offer::UpTo(copy.end()));
    held.awaits_offer(node).then_some(Proposal::Offer { node, offer })
}
