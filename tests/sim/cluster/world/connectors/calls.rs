//! The calls of a source to the primaries (`connectors::source::calls`). A call or its reply may be lost, and
//! a call that has timed out may still take effect.

use embergrid_core::{
    partition::{ReplyTo, Watermark, WorkReply},
    store::Record,
    worker::Input,
};
use embergrid_types::{Error, Generation, Key, MapId, NodeId, Offset, PartitionId, SplitId};

use crate::cluster::{
    events::{Arrival, Event, Inner},
    world::World,
};

/// The connection under which sources are answered.
pub(in crate::cluster::world) const CONNECTORS: u32 = 2;

impl World {
    /// Sends a call to the node that leads a partition as far as the caller knows. Returns its tag, and the
    /// time of its timeout.
    pub(super) fn call(
        &mut self,
        node: NodeId,
        partition: PartitionId,
        call: impl FnOnce(ReplyTo) -> Arrival,
    ) -> (u64, u64) {
        self.scheduled += 1;
        let tag = self.scheduled;
        let process = self.process_of(node);
        let incarnation = process.setup.incarnation;
        let primary = process.primary(partition);
        let Some(to) = primary.filter(|to| self.machine(*to).process.is_some()) else {
            return (tag, self.now_us);
        };
        if let Some(delay_us) = self.call_delay_us(node, to) {
            self.connectors.callers.insert(tag, (node, incarnation));
            self.after(delay_us, Event::Arrives(to, call(ReplyTo { connection: CONNECTORS, tag })));
        }
        let longest_us = if !self.is_calm && self.dice.percent(3) { 10_000 } else { 600_000 };
        (tag, self.now_us + self.dice.between(longest_us / 4, longest_us))
    }

    /// A batch arrives, from a reader that began in this generation of the partition.
    pub(in crate::cluster::world) fn take_records(
        &mut self,
        node: NodeId,
        batch: Input,
        generation: Generation,
    ) {
        if let Input::Source(partition, ..) = batch
            && self.control.latest().configuration(partition).is_some_and(|held| held.generation > generation)
        {
            self.oracles.outlived.insert(partition);
        }
        if let Some(process) = &mut self.machine(node).process {
            process.post(batch);
        }
    }

    /// A primary on this node replies.
    pub(in crate::cluster::world) fn answer_call(
        &mut self,
        node: NodeId,
        tag: u64,
        answer: Result<WorkReply, Error>,
    ) {
        let Some((caller, incarnation)) = self.connectors.callers.remove(&tag) else { return };
        match self.call_delay_us(node, caller) {
            Some(delay_us) => {
                self.after(delay_us, Event::Within(caller, incarnation, Inner::Called { tag, answer }))
            }
            None => self.seen.lost_source_replies += 1,
        }
    }

    fn call_delay_us(&mut self, from: NodeId, to: NodeId) -> Option<u64> {
        if from == to {
            return Some(self.dice.below(200));
        }
        self.network.delay_us(&mut self.dice, from.into(), to.into())
    }

    /// The stored watermark of a split; none if the primary cannot be read now.
    pub(super) fn read_watermark(
        &self,
        node: NodeId,
        partition: PartitionId,
        split: SplitId,
    ) -> Option<Offset> {
        let row = self.read_at_primary(node, partition, MapId::WATERMARKS, &Watermark::key(split))?;
        Some(Watermark::offset(row.as_ref(), Offset::ZERO))
    }

    /// The result of a read; none if the primary cannot be read now.
    pub(super) fn read_at_primary(
        &self,
        node: NodeId,
        partition: PartitionId,
        table: MapId,
        key: &Key,
    ) -> Option<Option<Record>> {
        let primary = self.process_of(node).primary(partition)?;
        let machine = &self.machines[primary.0 as usize - 1];
        let is_reached =
            machine.is_running(self.now_us) && self.network.connects(node.into(), primary.into());
        if !is_reached {
            return None;
        }

        let reader = machine.process.as_ref()?.reader(partition).ok()?;
        reader.read(table, key.packed(), || self.mono_us(primary)).ok()
    }
}
