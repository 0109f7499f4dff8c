//! The registry of the queries that are open at a node.
//!
//! Operators list and cancel queries through it. It also divides a fixed amount of memory among them: the
//! more queries are open, the smaller are their pages, and the fewer each reads at a time.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;

use super::{
    running::{QueryId, Running, Subject},
    slow::{Stopwatch, log_if_slow},
};

/// The approximate total size of all pages. Each query has pages in flight to a client that may never read
/// them.
const MAX_BYTES: usize = 64 << 20;
/// The maximum size of a page for the client.
const MAX_PAGE_BYTES: usize = 256 << 10;
/// The maximum size of a page of groups or sorted rows. The more groups it holds, the less often each is
/// sent.
const MAX_BLOCKING_PAGE_BYTES: usize = 1 << 20;
/// The minimum page size. A call uses this much memory even without a page.
const MIN_PAGE_BYTES: usize = 8 << 10;

/// The most pages that one query reads at a node at a time, each on a core.
const MAX_PARALLEL_READS: usize = 4;

/// The queries that clients have open at this node.
#[derive(Clone, Debug, Default)]
pub(super) struct OpenQueries(Arc<Mutex<BTreeMap<QueryId, Arc<Running>>>>);

impl OpenQueries {
    /// Registers a new query. The pages of all queries together take about `max_bytes` at most. The query is
    /// logged as slow if it works for `slow_ms` or longer.
    pub(super) fn begin(&self, subject: Subject, max_bytes: usize, slow_ms: u32) -> OpenQuery {
        let running = Arc::new(Running::new(subject));
        self.0.lock().insert(running.id, running.clone());
        let stopwatch = Stopwatch::start();
        let total_bytes = max_bytes.min(MAX_BYTES);
        OpenQuery { all: self.clone(), running, stopwatch, slow_ms, total_bytes }
    }

    pub(super) fn get(&self, id: QueryId) -> Option<Arc<Running>> {
        self.0.lock().get(&id).cloned()
    }

    pub(super) fn list(&self) -> Vec<Arc<Running>> {
        self.0.lock().values().cloned().collect()
    }
}

/// A guard that keeps a query registered until it is dropped.
#[derive(Debug)]
pub(super) struct OpenQuery {
    all: OpenQueries,
    pub(super) running: Arc<Running>,
    pub(super) stopwatch: Stopwatch,
    slow_ms: u32,
    total_bytes: usize,
}

impl OpenQuery {
    /// The approximate size of the next page for the client, in bytes. Pages shrink as more queries are open.
    pub(super) fn page_bytes(&self) -> usize {
        self.share().clamp(MIN_PAGE_BYTES, MAX_PAGE_BYTES)
    }

    /// The approximate size of a page of groups or sorted rows, in bytes, if `pages` of them are read at
    /// once.
    pub(super) fn blocking_page_bytes(&self, pages: usize) -> usize {
        (self.share() / pages).clamp(MIN_PAGE_BYTES, MAX_BLOCKING_PAGE_BYTES)
    }

    /// The number of open queries, this one included.
    fn count(&self) -> usize {
        self.all.0.lock().len().max(1)
    }

    fn share(&self) -> usize {
        self.total_bytes / self.count()
    }

    /// The number of pages that it may read at a node at a time. It falls to one as more queries are open:
    /// those use the other cores, and each read takes a page of memory and a stream to the node.
    pub(super) fn parallel_reads(&self) -> usize {
        (2 * MAX_PARALLEL_READS / self.count()).clamp(1, MAX_PARALLEL_READS)
    }
}

impl Drop for OpenQuery {
    fn drop(&mut self) {
        self.all.0.lock().remove(&self.running.id);
        log_if_slow(&self.running, self.stopwatch.pause(self.running.age()), self.slow_ms);
    }
}

#[cfg(test)]
mod tests {
    use embergrid_api::report::query::QueryKind;

    use super::*;

    fn begin(queries: &OpenQueries, max_bytes: usize) -> OpenQuery {
        let subject = Subject {
            user: None,
            map: "m".into(),
            kind: QueryKind::Rows,
            text: String::new(),
            partitions: 1,
        };
        queries.begin(subject, max_bytes, 0)
    }

    #[test]
    fn queries_that_nobody_reads_do_not_fill_the_memory() {
        let queries = OpenQueries::default();
        let mut bytes = 0;
        let unread: Vec<OpenQuery> = (0..8_000)
            .map(|_| {
                let query = begin(&queries, usize::MAX);
                bytes += query.page_bytes();
                query
            })
            .collect();
        assert!(bytes < 5 * MAX_BYTES, "{bytes}");
        assert_eq!(begin(&queries, usize::MAX).parallel_reads(), 1);
        drop(unread);
        assert_eq!(begin(&queries, usize::MAX).parallel_reads(), MAX_PARALLEL_READS);
        assert_eq!(begin(&queries, usize::MAX).page_bytes(), MAX_PAGE_BYTES);
    }

    #[test]
    fn the_pages_of_a_small_node_take_a_small_part_of_it() {
        let queries = OpenQueries::default();
        let allowance = 2 << 20;
        let open = Vec::from_iter((0..30).map(|_| begin(&queries, allowance)));
        assert!(open.iter().map(|query| 3 * query.blocking_page_bytes(3)).sum::<usize>() <= 2 << 20);
        assert!(open.iter().map(OpenQuery::page_bytes).sum::<usize>() <= 2 << 20);
    }
}
