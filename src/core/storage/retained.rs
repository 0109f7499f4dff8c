//! Reads older entries of one partition from the log on disk, for subscribers and for learners, the replicas
//! that are being filled (protocol rules 40 and 43).
//!
//! The records of a partition are linked backwards only, and a sparse index has the addresses of some of
//! them. So a range is read in *spans*: each starts at the next point of the index, and follows the links
//! back to the entry that is wanted first.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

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
            let Some(newest_seq) = span.first().map(|newest| newest.position.seq) else { break };

            // A purge removes erased data, by dropping all entries from before a catalog version. Some may
            // still be here, but must not reach the disk of a learner. `view` is an entry's catalog version.
            span.retain(|entry| entry.view >= purged);

            // A gap is allowed only before the first entry, and only if the range permits it.
            let has_gap = span.last().is_none_or(|oldest| oldest.position.seq.0 != after.0 + 1);
            let may_skip = range.may_skip && entries.is_empty();
            if has_gap && !may_skip {
                break;
            }

            after = newest_seq;
            bytes += span.iter().map(|entry| entry.payload()).sum::<usize>();
            entries.extend(span.into_iter().rev());
        }

        // The last span may reach beyond the range, and the disk may have another generation by now.
        entries.retain(|entry| {
            entry.position.seq <= range.upto && entry.position.generation == range.after.generation
        });
        entries
    }

    /// The entries from the next point of the index back to the one that follows `after`, or as far back as
    /// the disk has them. The newest comes first.
    fn read_span(&self, partition: PartitionId, after: Seq) -> Vec<Arc<Entry>> {
        let start = self.log.lock().slot(partition).chain.as_ref().map(|chain| chain.after(after));
        let Some(mut lsn) = start else { return Vec::new() };

        let mut span: Vec<Arc<Entry>> = Vec::new();
        while let Ok(Some((header, Logged::Entry(entry, _)))) =
            record::read::<Logged>(&*self.disk, File::Segment(lsn.segment()), lsn.offset())
        {
            // After a failover, the log may have the seqs 5, 6, 7, 6: the second 6 replaces the first 6 and
            // the 7.
            let seq = entry.position.seq;
            let is_replaced = span.last().is_some_and(|later| seq >= later.position.seq);
            if seq > after && !is_replaced {
                span.push(Arc::new(entry));
            }

            if seq.0 <= after.0 + 1 {
                break;
            }
            lsn = header.link.previous;
        }
        span
    }
}
