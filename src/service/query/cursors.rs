//! A cache of the cursors of partly read partitions. A query reads a partition page by page in the order of
//! its keys, and without a cursor it would have to sort the partition again for each page.
//!
//! A cursor holds the rows of a partition that a scan has yet to read. It may be evicted at any time, since a
//! request for a page also carries the last key that was read.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use embergrid_core::query::ScanCursor;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::{task::spawn_blocking, time::sleep};

const MAX_CURSORS: usize = 1_024;
/// This many cursors stay whatever their size: without its cursor, a scan sorts the partition again for each
/// page.
const MIN_CURSORS: usize = 8;
/// The lifetime of an unused cursor. It is short, because a cursor keeps rows alive that have been replaced.
const KEEP_FOR: Duration = Duration::from_secs(2);
/// The most rows of a cursor that is dropped on the caller's thread.
const INLINE_ROWS: usize = 1_000;

/// The id of a cursor. It is random, so that it means nothing to another node, or after a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CursorId(u64);

/// The cursors of a node, oldest first.
#[derive(Clone, Default)]
pub(super) struct Cursors(Arc<Mutex<VecDeque<(CursorId, ScanCursor)>>>);

impl Cursors {
    /// Adds a cursor, and drops the oldest ones that do not fit into `max_bytes`.
    pub(super) fn keep(&self, cursor: ScanCursor, max_bytes: usize) -> CursorId {
        let id = CursorId(fastrand::u64(..));
        let cursors = self.clone();

        let evicted: Vec<_> = {
            let mut kept = self.0.lock();
            let mut bytes = 0;
            kept.push_back((id, cursor));
            let fits = |(_, cursor): &&(CursorId, ScanCursor)| {
                bytes += cursor.bytes();
                bytes <= max_bytes
            };
            let fitting = kept.iter().rev().take_while(fits).count().clamp(MIN_CURSORS, MAX_CURSORS);
            let excess = kept.len().saturating_sub(fitting);
            kept.drain(..excess).collect()
        };
        for (_, cursor) in evicted {
            discard(cursor);
        }

        tokio::spawn(async move {
            sleep(KEEP_FOR).await;
            if let Some(expired) = cursors.take(id) {
                discard(expired);
            }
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

/// Drops a cursor: on a blocking thread if it has many rows, each of which is a cache miss.
pub(super) fn discard(cursor: ScanCursor) {
    if cursor.remaining() > INLINE_ROWS {
        spawn_blocking(move || drop(cursor));
    }
}

#[cfg(test)]
mod tests {
    use embergrid_core::store::Record;

    use super::*;

    #[tokio::test]
    async fn the_newest_cursors_stay_while_they_fit_and_a_few_always() {
        let cursor = |rows| ScanCursor::new(vec![Record::of(b"key", b""); rows], None);
        for (rows, expected) in [(1, 50), (10, 20), (1_000, MIN_CURSORS)] {
            let cursors = Cursors::default();
            let ids = [rows; 50].map(|rows| cursors.keep(cursor(rows), cursor(200).bytes()));
            let kept = ids.into_iter().rev().take_while(|id| cursors.take(*id).is_some());
            assert_eq!(kept.count(), expected);
        }
    }
}
