//! Connects the senders of a worker's links with its primaries.

use std::mem;

use embergrid_base::mutant::Mutant;
use embergrid_types::{Now, PartitionId};

use super::{Link, message::Acknowledgement};
use crate::worker::{Effect, Worker, unit::core_in};

impl Worker {
    /// Attaches a partition to the links that can take it. Call it before the flush, so that its earlier
    /// frames have left.
    pub(in crate::worker) fn attach(&mut self, now: Now, unit: usize) {
        let links = &mut self.links;
        let unit = &mut self.units[unit];
        let Some(replica) = &mut unit.replica else { return };
        while let Some((link, attachment)) = replica.core.attach_next(|node| {
            links.position(node, unit.partition).filter(|link| links.all[*link].may_attach(now.mono_us))
        }) {
            links.all[link].sender.attach(unit.partition, attachment, now.mono_us);
        }
    }

    /// Appends the new entries of a partition to its links, and detaches it from those that are full.
    #[inline]
    pub(in crate::worker) fn stream(&mut self, now: Now, unit: usize) {
        let links = &mut self.links;
        let partition = self.units[unit].partition;
        let mut full = Vec::new();
        let Some(replica) = &mut self.units[unit].replica else { return };
        replica.core.stream(now, |node, entry| {
            let link = links
                .position(node, partition)
                .expect("a link is closed only after its partitions are detached");
            let Link { sender, remote, .. } = &mut links.all[link];
            let is_sent = sender.push(partition, entry, remote.is_durable, now.mono_us);
            if !is_sent {
                full.push(link);
            }
            is_sent
        });
        full.into_iter().for_each(|link| self.detach(link, partition));
    }

    pub(super) fn take_acknowledgement(
        &mut self,
        now: Now,
        link: usize,
        acknowledgement: &Acknowledgement,
        effects: &mut Vec<Effect>,
    ) {
        let Acknowledgement { stream, upto, echo, ref refused } = *acknowledgement;
        if stream != self.links.all[link].sender.stream {
            return;
        }
        let Some(upto) = upto else { return self.restart_stream(link) };
        if Mutant::AcknowledgesDetached.is_on() {
            self.commit_acknowledged(now, link, upto, effects);
        }
        refused.iter().for_each(|partition| self.detach(link, *partition));
        self.commit_acknowledged(now, link, upto, effects);
        if let Some(echo) = echo.filter(|echo| echo.stamp_us <= now.mono_us) {
            let node = self.links.all[link].node;
            for partition in self.links.all[link].sender.take_echo(echo, now.mono_us) {
                self.with_core(partition, effects, |core, _| core.renew_lease(now, node, echo.stamp_us));
            }
        }
    }

    fn commit_acknowledged(&mut self, now: Now, link: usize, upto: u64, effects: &mut Vec<Effect>) {
        let node = self.links.all[link].node;
        let next = |link: &mut Link| link.sender.next_acknowledged(upto, now.mono_us);
        self.commit_each(link, effects, next, |core, seq, effects| core.acknowledge(now, node, seq, effects));
    }

    /// Advances the commit mark, gives up a stream that has stalled, and stamps the batch if that is due.
    #[inline]
    pub(super) fn flush_sender(&mut self, now: Now, link: usize, effects: &mut Vec<Effect>) {
        while let Some(late) = self.links.all[link].sender.advance_mark(now.mono_us, |partition, seq| {
            core_in(&self.units, self.setup.workers, partition).is_some_and(|core| core.position().seq >= seq)
        }) {
            self.detach(link, late);
        }
        let Link { node, ref mut sender, ref mut backoff, .. } = self.links.all[link];
        if sender.timeout_us() <= now.mono_us {
            self.router.detour(node, backoff.begin(now.mono_us, self.setup.timing.failure_us));
            effects.push(Effect::LinkTimeout);
            self.restart_stream(link);
        } else if sender.stamp(now.mono_us) {
            for partition in sender.attached() {
                self.with_core(partition, effects, |core, effects| core.note_stamp(now, node, effects));
            }
        }
    }

    pub(super) fn detach(&mut self, link: usize, partition: PartitionId) {
        if self.links.all[link].sender.detach(partition) {
            self.resume_frames(link, partition);
        }
    }

    /// Detaches all partitions, and begins another stream.
    pub(super) fn restart_stream(&mut self, link: usize) {
        let next = self.new_sender();
        for partition in mem::replace(&mut self.links.all[link].sender, next).attached() {
            self.resume_frames(link, partition);
        }
    }

    fn resume_frames(&mut self, link: usize, partition: PartitionId) {
        if let Some(unit) = self.unit(partition)
            && let Some(replica) = &mut self.units[unit].replica
        {
            replica.core.detach(self.links.all[link].node);
            self.touch(unit);
        }
    }
}
