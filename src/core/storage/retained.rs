//! Reads older entries of one partition, for subscribers and learners (protocol rules 40 and 43).

use std::sync::Arc;

use embergrid_types::{PartitionId, Seq};

use super::{File, Storage, chain::Logged, record};
use crate::partition::{Entry, LogRange};

impl Storage {
    /// The first entries of a range, without gaps: as many as the disk has and the range's bytes allow.
    pub fn read(&self, partition: PartitionId, range: LogRange) -> Vec<Arc<Entry>> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        let mut after = range.after.seq;
        let purged = self.log.lock().horizon.version;
        while after < range.upto && bytes < range.max_bytes {
            let mut span = self.read_span(partition, after);
            let Some(last) = span.first().map(|last| last.position.seq) else { break };
            // Purged entries may still be here, but must not reach the disk of a learner.
            span.retain(|entry| entry.view >= purged);
            let has_gap = span.last().is_none_or(|first| first.position.seq.0 != after.0 + 1);
            if has_gap && !(range.may_skip && entries.is_empty()) {
                break;
            }
            after = last;
            bytes += span.iter().map(|entry| entry.payload()).sum::<usize>();
            entries.extend(span.into_iter().rev());
        }
        entries.retain(|entry| {
            entry.position.seq <= range.upto && entry.position.generation == range.after.generation
        });
        entries
    }

    /// The entries from the next point of the index back to the one that follows `after`, or as far as the
    /// disk has them.
    fn read_span(&self, partition: PartitionId, after: Seq) -> Vec<Arc<Entry>> {
        let mut span: Vec<Arc<Entry>> = Vec::new();
        let Some(mut at) = self.log.lock().slot(partition).chain.as_ref().map(|chain| chain.after(after))
        else {
            return span;
        };
        while let Ok(Some((header, Logged::Entry(entry, _)))) =
            record::read::<Logged>(&*self.disk, File::Segment(at.segment()), at.offset())
        {
            let seq = entry.position.seq;
            // Otherwise a later record has replaced it.
            if seq > after && span.last().is_none_or(|later| seq < later.position.seq) {
                span.push(Arc::new(entry));
            }
            if seq.0 <= after.0 + 1 {
                break;
            }
            at = header.link.previous;
        }
        span
    }
}
