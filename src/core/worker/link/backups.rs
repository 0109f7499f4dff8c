//! Connects the receivers of a worker's links with its backups.

use embergrid_base::types::{Now, PartitionId, Seq};
use smallvec::SmallVec;

use super::message::{Batch, LinkRecord};
use crate::{
    store::{PREFETCH_BATCH, PrefetchGuard},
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
        self.apply_committed(link, batch.mark, effects);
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

    /// Applies the entries up to the commit mark. Their rows are prefetched together.
    fn apply_committed(&mut self, link: usize, mark: u64, effects: &mut Vec<Effect>) {
        let mut entries = SmallVec::<[(PartitionId, Seq); PREFETCH_BATCH]>::new();
        loop {
            while entries.len() < PREFETCH_BATCH
                && let Some(entry) = self.links.all[link].receiver.next_committed(mark)
            {
                entries.push(entry);
            }
            match entries.len() {
                0 => return,
                1 => {}
                _ => self.prefetch_entries(&entries),
            }
            for &(partition, seq) in &entries {
                self.with_core(partition, effects, |core, effects| core.apply_upto(seq, effects));
            }
            entries.clear();
        }
    }

    fn prefetch_entries(&self, entries: &[(PartitionId, Seq)]) {
        let mut rows = SmallVec::<[_; 4 * PREFETCH_BATCH]>::new();
        for &(partition, seq) in entries {
            if let Some(core) = self.core(partition) {
                core.rows_of_entry(seq, |row| rows.push(row));
            }
        }
        PrefetchGuard::load_all(rows.drain(..));
    }
}
