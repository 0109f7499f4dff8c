//! Finds an insert whose transaction has deleted the same key, as when a row moves between the partitions of a table.
//!
//! This is soft state. An insert that it misses is still no second event, because of its row's tombstone (protocol rule 97).

use std::collections::HashMap;

use embergrid_base::types::Key;
use embergrid_core::partition::{RecordOp, ReplacementKind};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::event::Event;
use crate::{
    decode::Writes,
    source::{Decoded, Half},
};

/// At this many deletes, all are forgotten.
const MAX_DELETES: usize = 1024;

/// The hashes of the transactions and keys of recent deletes, each with the labels that were true in its row.
#[derive(Default)]
pub(super) struct Reinserts(HashMap<u64, Vec<u16>>);

impl Reinserts {
    /// Notes the removal of a delete.
    pub(super) fn note_delete(&mut self, event: &Event<'_>, writes: &mut Writes, labels: Vec<u16>) {
        let Some(Ok(removal)) = &mut writes.removal else { return };
        let Some(hash) = hash(event, &removal.key).filter(|_| removal.op.is_removal()) else { return };
        if self.0.len() == MAX_DELETES {
            self.0.clear();
        }
        self.0.insert(hash, labels);
        removal.half = (removal.op == RecordOp::Remove).then_some(Half::Delete);
    }

    /// The withdrawal for an insert outside `where`, if it follows its delete.
    pub(super) fn match_dropped(
        &self,
        event: &Event<'_>,
        as_update: impl FnOnce() -> Writes,
        take_back: impl FnOnce(&[u16], &mut RecordOp),
    ) -> Option<Decoded> {
        if self.0.is_empty() {
            return None;
        }
        let mut removal = as_update().removal?.ok()?;
        take_back(self.0.get(&hash(event, &removal.key)?)?, &mut removal.op);
        Some(Decoded { half: Some(Half::Insert), ..removal })
    }

    /// Turns the put of an insert into a replacement, if it follows its delete.
    pub(super) fn match_insert(
        &mut self,
        event: &Event<'_>,
        writes: &mut Writes,
        take_back: impl FnOnce(&[u16], &mut RecordOp),
    ) {
        if !self.0.is_empty()
            && let Some(Ok(Some(put))) = &mut writes.write
            && let Some(labels) = hash(event, &put.key).and_then(|hash| self.0.remove(&hash))
        {
            put.op.mark_as(ReplacementKind::Upsert);
            put.half = Some(Half::Insert);
            take_back(&labels, &mut put.op);
        }
    }
}

fn hash(event: &Event<'_>, key: &Key) -> Option<u64> {
    Some(xxh3_64_with_seed(key.packed(), event.transaction()?))
}
