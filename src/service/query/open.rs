//! The memory budget that the pages of all open queries share.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

/// The approximate total size of all pages for clients. Each query has one page in flight to a client that may never read it.
const MAX_BYTES: usize = 64 << 20;
/// The maximum page size.
const MAX_PAGE_BYTES: usize = 256 << 10;
/// The minimum page size. A call uses this much memory even without a page.
const MIN_PAGE_BYTES: usize = 8 << 10;

/// The most pages that one query reads at a node at a time, each on a core.
const MAX_PARALLEL_READS: usize = 4;

/// The queries that clients have open at this node.
#[derive(Clone, Debug, Default)]
pub(crate) struct OpenQueries(Arc<AtomicUsize>);

impl OpenQueries {
    /// Registers a new query.
    pub(crate) fn begin(&self) -> OpenQuery {
        self.0.fetch_add(1, Relaxed);
        OpenQuery(self.0.clone())
    }
}

/// A guard that counts as one open query until it is dropped.
#[derive(Debug)]
pub(crate) struct OpenQuery(Arc<AtomicUsize>);

impl OpenQuery {
    /// The approximate size of the next page, in bytes. Pages shrink as more queries are open.
    pub(super) fn page_bytes(&self) -> usize {
        // The count includes this query, so it is not zero.
        (MAX_BYTES / self.0.load(Relaxed)).clamp(MIN_PAGE_BYTES, MAX_PAGE_BYTES)
    }

    /// The number of pages that it may read at a node at a time. It falls to one as more queries are open: those use the other cores,
    /// and each read takes a page of memory and a stream to the node.
    pub(super) fn parallel_reads(&self) -> usize {
        (2 * MAX_PARALLEL_READS / self.0.load(Relaxed)).clamp(1, MAX_PARALLEL_READS)
    }
}

impl Drop for OpenQuery {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_that_nobody_reads_do_not_fill_the_memory() {
        let queries = OpenQueries::default();
        let mut bytes = 0;
        let unread: Vec<OpenQuery> = (0..8_000)
            .map(|_| {
                let query = queries.begin();
                bytes += query.page_bytes();
                query
            })
            .collect();
        assert!(bytes < 5 * MAX_BYTES, "{bytes}");
        assert_eq!(queries.begin().parallel_reads(), 1);
        drop(unread);
        assert_eq!(queries.begin().parallel_reads(), MAX_PARALLEL_READS);
        assert_eq!(queries.begin().page_bytes(), MAX_PAGE_BYTES);
    }
}
