//! A cache of the cursors of partly read partitions, so that the next page need not sort the partition again.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use embergrid_core::query::ScanCursor;

/// The most cursors. One takes 16 bytes for each row of its partition, and keeps rows alive that have been replaced.
const MAX_CURSORS: usize = 32;
const KEEP_FOR: Duration = Duration::from_secs(2);

/// Random, so that it means nothing to another node, or after a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CursorId(u64);

/// The cursors of a node, oldest first.
#[derive(Clone, Default)]
pub(super) struct Cursors(Arc<Mutex<VecDeque<(CursorId, ScanCursor)>>>);

impl Cursors {
    pub(super) fn keep(&self, cursor: ScanCursor) -> CursorId {
        let (id, cursors) = (CursorId(fastrand::u64(..)), self.clone());
        let _evicted = {
            let mut kept = self.0.lock();
            kept.push_back((id, cursor));
            if kept.len() > MAX_CURSORS { kept.pop_front() } else { None }
        };
        tokio::spawn(async move {
            sleep(KEEP_FOR).await;
            cursors.take(id);
        });
        id
    }

    /// Removes a cursor. So a request that is repeated finds none, and starts from its position.
    pub(super) fn take(&self, id: CursorId) -> Option<ScanCursor> {
        let mut kept = self.0.lock();
        let at = kept.iter().position(|(other, _)| *other == id)?;
        kept.remove(at).map(|(_, cursor)| cursor)
    }
}
