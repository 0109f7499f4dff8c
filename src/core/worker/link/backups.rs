//! Connects the receivers of a worker's links with its backups.

use embergrid_types::{Now, PartitionId};

use super::message::{Batch, LinkRecord};
use crate::{
    partition::Core,
    worker::{Effect, Worker, unit::core_in},
};

impl Worker {
    /// Takes the records of a batch, then its commit mark, then its stamp.
    pub(super) fn take_batch(&mut self, now: Now, link: usize, mut batch: Batch, effects: &mut Vec<Effect>) {
        if !self.links.all[link].receiver.take(&batch) {
            return;
        }
        while !batch.records.is_empty() {
            match LinkRecord::take(&mut batch.records) {
                Some((partition, record)) => self.take_record(link, partition, record, effects),
                None => return self.links.all[link].receiver.break_off(),
            }
        }
        self.commit_each(link, effects, |link| link.receiver.next_committed(batch.mark), Core::apply_upto);
        if batch.stamp_us.is_some() {
            for partition in self.links.all[link].receiver.attached() {
                if self.with_core(partition, effects, |core, _| core.grant_lease(now)) != Some(true) {
                    self.links.all[link].receiver.refuse(partition);
                }
            }
        }
    }

    /// Makes an acknowledgement due for the entries that the disk has by now.
    #[inline]
    pub(super) fn note_logged(&mut self, link: usize) {
        self.links.all[link].receiver.note_logged(|partition, seq| {
            core_in(&self.units, self.setup.workers, partition).is_some_and(|core| core.has_logged(seq))
        });
    }

    #[inline]
    fn take_record(
        &mut self,
        link: usize,
        partition: PartitionId,
        record: LinkRecord,
        effects: &mut Vec<Effect>,
    ) {
        match record {
            LinkRecord::Entry(_) if self.links.all[link].receiver.is_refused(partition) => {}
            LinkRecord::Entry(entry) => {
                let seq = entry.position().seq;
                match self.with_core(partition, effects, |core, _| core.append_packed(entry)) {
                    Some(true) => self.links.all[link].receiver.push(partition, seq),
                    _ => self.links.all[link].receiver.refuse(partition),
                }
            }
            LinkRecord::Attach(attachment) => {
                match self.core(partition).is_some_and(|core| core.accepts(attachment)) {
                    true => self.links.all[link].receiver.attach(partition, attachment.after),
                    false => self.links.all[link].receiver.refuse(partition),
                }
            }
            LinkRecord::Detach => _ = self.links.all[link].receiver.detach(partition),
        }
    }
}
