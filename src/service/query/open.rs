//! Open queries: their pages share one budget of memory.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

/// Bytes of the pages of all queries, about. Each has one on its way to the client, who may never read it.
const MAX_BYTES: usize = 64 << 20;
/// The longest page.
const LONGEST: usize = 256 << 10;
/// The shortest page. A call takes as much memory without any.
const SHORTEST: usize = 8 << 10;

/// The queries that clients have open at this node.
#[derive(Clone, Debug, Default)]
pub(crate) struct OpenQueries(Arc<AtomicUsize>);

impl OpenQueries {
    /// Counts another one.
    pub(crate) fn begin(&self) -> OpenQuery {
        self.0.fetch_add(1, Relaxed);
        OpenQuery(self.0.clone())
    }
}

/// One of them, until it is dropped.
#[derive(Debug)]
pub(crate) struct OpenQuery(Arc<AtomicUsize>);

impl OpenQuery {
    /// The size of its next page, about, in bytes: the more queries are open, the shorter.
    pub(super) fn page_bytes(&self) -> usize {
        // It is counted itself.
        (MAX_BYTES / self.0.load(Relaxed)).clamp(SHORTEST, LONGEST)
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
        drop(unread);
        assert_eq!(queries.begin().page_bytes(), LONGEST);
    }
}
