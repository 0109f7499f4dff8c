//! Reads and changes the [queued labels](crate::partition::replica::queued_labels) at the end of the log.

use embergrid_types::{MapId, Result, RowVersion};

use super::log_writer::LogWriter;
use crate::{
    partition::replica::{entry::Change, queued_labels::LabelQueue},
    store::Record,
};

impl LogWriter<'_> {
    /// The queue of a packed key, including uncommitted changes. It is empty if none is stored.
    pub(crate) fn label_queue(&self, map: MapId, key: &[u8]) -> Result<LabelQueue> {
        match self.latest_by_key(map.queued_labels(), key) {
            Some(record) => LabelQueue::unpack(&record),
            None => Ok(LabelQueue::default()),
        }
    }

    /// The change by which the next entry stores the queue of a packed key, or `None` if the log has it
    /// already.
    pub(crate) fn store_label_queue(&self, map: MapId, key: &[u8], queue: &LabelQueue) -> Option<Change> {
        let table = map.queued_labels();
        let old = self.latest_by_key(table, key);
        if queue.is_empty() {
            return Some(Change::Remove { map: table, old: old? });
        }

        let value = queue.pack();
        if old.as_ref().is_some_and(|old| old.value() == value) {
            return None;
        }
        let new = Record::with_version(key, &value, RowVersion(self.next_seq().0));
        Some(Change::Put { map: table, old, new })
    }
}
