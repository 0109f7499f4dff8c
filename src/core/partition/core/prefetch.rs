//! Prefetches the rows that requests are about to touch: see [`crate::store::prefetch`].

use std::hint::black_box;

use smallvec::SmallVec;

use super::Core;
use crate::{
    partition::{Entry, Request},
    store::{PREFETCH_BATCH, PrefetchGuard, Record},
};

impl Core {
    /// Prefetches the rows of requests to these cores, and the entries that their logs are about to drop.
    pub fn prefetch(requests: &[(&Core, &Request)]) {
        for requests in requests.chunks(PREFETCH_BATCH) {
            let places: SmallVec<[_; PREFETCH_BATCH]> =
                requests.iter().map(|(core, request)| core.prefetch_places(request)).collect();
            let seen: SmallVec<[_; PREFETCH_BATCH]> = places
                .iter()
                .map(|(row, oldest)| (row.as_ref().and_then(PrefetchGuard::row), oldest.map(replaced)))
                .collect();
            let touch = |row: Option<&Record>| row.map_or(0, Record::touch);
            let touched = seen.iter().map(|(row, oldest)| {
                let (old, new) = oldest.unwrap_or_default();
                touch(*row) + touch(old) + new.map_or(0, Record::size)
            });
            black_box(touched.sum::<usize>());
        }
    }

    fn prefetch_places(&self, request: &Request) -> (Option<PrefetchGuard<'_>>, Option<&Entry>) {
        let hash = self.state.store.hash(request.key.packed());
        (self.state.store.prefetch(request.map, hash), self.state.log.oldest())
    }
}

/// The rows before and after an entry's first change.
fn replaced(entry: &Entry) -> (Option<&Record>, Option<&Record>) {
    let row = entry.changes.first().and_then(|change| change.row());
    row.map_or((None, None), |(_, old, new)| (old, new))
}
