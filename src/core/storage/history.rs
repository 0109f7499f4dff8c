//! Reads older entries of one partition, for subscribers and learners (protocol rules 40 and 43).

use std::sync::Arc;

use embergrid_base::types::{PartitionId, Seq};

use super::{File, Storage, chain::Logged, record};
use crate::partition::{Entry, LogRange};

impl Storage {
    /// The first entries of a range, without gaps: as many as the disk has and the range's bytes allow.
    pub fn read(&self, partition: PartitionId, range: LogRange) -> Vec<Arc<Entry>> {
        let (mut entries, mut bytes, mut after) = (Vec::new(), 0, range.after.seq);
        while after < range.upto
            && bytes < range.max_bytes
            && let Some(span) = self.read_span(partition, after)
        {
            after = Seq(after.0 + span.len() as u64);
            bytes += span.iter().map(|entry| entry.payload()).sum::<usize>();
            entries.extend(span.into_iter().rev());
        }
        entries.retain(|entry| {
            entry.position.seq <= range.upto && entry.position.generation == range.after.generation
        });
        entries
    }

    /// The entries from the next point of the index back to the one that follows `after`.
    fn read_span(&self, partition: PartitionId, after: Seq) -> Option<Vec<Arc<Entry>>> {
        let mut at = self.log.lock().slot(partition).chain.as_ref()?.after(after);
        let mut span: Vec<Arc<Entry>> = Vec::new();
        loop {
            let read = record::read(&*self.disk, File::Segment(at.segment()), at.offset()).ok()??;
            let (header, Logged::Entry(entry, _)) = read else { return None };
            let seq = entry.position.seq;
            // Otherwise a later record has replaced it.
            if span.last().is_none_or(|later| seq < later.position.seq) {
                span.push(entry);
            }
            if seq.0 <= after.0 + 1 {
                return (seq > after).then_some(span);
            }
            at = header.link.previous;
        }
    }
}
