//! The [`Scanner`] trait: the work that a distributed scan does on each row.
//!
//! Counts, queries for stored rows and `SELECT`s differ only in their scanner. The node that was asked sends
//! a serializable *spec* with each request for a page, from which a primary compiles its own
//! [`CompiledScan`].

use std::{future::ready, sync::Arc};

use embergrid_api::report::query::QueryKind;
use embergrid_base::row::Schema;
use embergrid_catalog::Map;
use embergrid_core::{
    filter::Matches,
    partition::MapView,
    query::{Access, Join, WindowTable},
    store::Record,
};
use embergrid_definitions::expr::{Expr, LaneMask, Predicate, StepBudget, compiled_bytes};
use embergrid_node::runtime::Grid;
use embergrid_types::{Key, MapId, Result, SchemaId};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{Scans, windows};
use crate::{flow_control::offload::offload, pipeline::no_map, service::Service};

/// Turns rows into pages, at their primary.
pub(super) trait Scanner: Sized + Send + Sync + 'static {
    /// The name of the call between nodes: unique among all calls.
    const NAME: &'static str;
    /// The kind under which its queries are listed.
    const KIND: QueryKind;

    /// The description from which any node compiles the same scanner.
    type Spec: Clone + Serialize + DeserializeOwned + Send + Sync + 'static;
    type Page: Default + Serialize + DeserializeOwned + Send + 'static;

    fn compile(node: LocalNode<'_>, map: &Arc<MapView>, spec: &Self::Spec) -> Result<Self>;

    /// The condition on the stored rows, which its join or else [`add`](Self::add) applies.
    fn condition(&self) -> Option<&Predicate>;

    /// The keys of the only rows to read, if the spec lists them. Otherwise the condition chooses the rows.
    fn keys(_: &Self::Spec) -> Option<&[Key]> {
        None
    }

    /// The join through which the stored rows pass before they reach [`add`](Self::add).
    fn join(&self) -> Option<&Join> {
        None
    }

    /// Whether the client gets nothing until all pages are merged, as with groups or sorted rows.
    fn is_blocking(&self) -> bool;

    /// The SQL of the query.
    fn text(spec: &Self::Spec) -> &str;

    /// The size of the spec without its text, such as its parameters. The text is left out because its length
    /// is bounded.
    fn compile_bytes(_: &Self::Spec) -> usize {
        0
    }

    /// The memory of the scanner and its spec.
    fn plan_bytes(&self, spec: &Self::Spec) -> usize {
        compiled_bytes(Self::text(spec))
    }

    /// The memory of a page.
    fn bytes(page: &Self::Page) -> usize;

    /// Whether a page takes no further row, whatever its size.
    fn is_full(&self, _: &Self::Page) -> bool {
        false
    }

    /// Offers a row to a page, and returns the page's new size. The work is charged to `steps`, the row's
    /// limit on computation.
    fn add(&self, page: &mut Self::Page, record: &Record, steps: &StepBudget) -> Result<PageSize>;

    /// Whether a page may be offered the rows of whole partitions in any order. Its [`bytes`](Self::bytes)
    /// must then be all that can make it full.
    fn takes_any_order(&self) -> bool {
        self.is_blocking()
    }

    /// The values that [`add_batch`](Self::add_batch) needs of each row, or `None` if it must not be called.
    fn batch_values(&self) -> Option<Vec<&Expr>> {
        None
    }

    /// Offers a page a batch of rows that satisfy the condition, and returns the lanes of those that it has
    /// used up. The others are offered to [`add`](Self::add) afterwards. This is called only if the scanner
    /// [takes any order](Self::takes_any_order), and under a lock for which writes may be waiting.
    fn add_batch(&self, _: &mut Self::Page, _: &Matches<'_>) -> Result<LaneMask> {
        Ok(LaneMask::default())
    }

    /// Completes a page that has been offered its last row. Until the given time on the monotonic clock, long
    /// work on it pauses for live requests.
    fn finish(
        &self,
        _: &Grid,
        _pauses_until_us: u64,
        page: Self::Page,
    ) -> impl Future<Output = Result<Finished<Self::Page>>> + Send {
        ready(Ok(Finished { page, truncated_after: None }))
    }
}

/// A complete page.
pub(super) struct Finished<P> {
    pub(super) page: P,
    /// The key of the page's last row, if later rows that it was offered did not fit. The scan reads those
    /// again.
    pub(super) truncated_after: Option<Key>,
}

/// The node at which a scanner is compiled.
#[derive(Clone, Copy)]
pub(super) struct LocalNode<'a> {
    pub(super) grid: &'a Grid,
    pub(super) scans: &'a Scans,
}

impl Service {
    pub(super) fn node(&self) -> LocalNode<'_> {
        LocalNode { grid: &self.grid, scans: &self.scans }
    }
}

/// The size of a page, or the size at which it is full.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct PageSize {
    /// The rows that count towards the query's limit.
    pub(super) rows: u64,
    pub(super) bytes: usize,
}

/// A scanner for one schema of a map, with its access path.
pub(super) struct CompiledScan<S: Scanner> {
    pub(super) map: MapId,
    pub(super) spec: S::Spec,
    pub(super) scanner: S,
    pub(super) access: Access,
    /// The schema for which the scanner was compiled; `None` for a plain map.
    pub(super) schema: Option<Arc<Schema>>,
}

impl<S: Scanner> CompiledScan<S> {
    /// Compiles for the newest schema that a row of this node may have.
    pub(super) fn compile(node: LocalNode<'_>, id: MapId, spec: S::Spec) -> Result<Self> {
        let grid = node.grid;
        let map = grid.newest_view().maps.get(&id).cloned().ok_or_else(|| no_map(grid, id))?;
        Ok(CompiledScan::new(grid, &map.map, S::compile(node, &map, &spec)?, spec))
    }

    /// Like [`compile`](Self::compile), on a blocking thread if the spec is large.
    pub(super) async fn compile_offloaded(node: LocalNode<'_>, id: MapId, spec: S::Spec) -> Result<Self> {
        let grid = node.grid.clone();
        let scans = node.scans.clone();
        offload(S::compile_bytes(&spec), move || {
            Self::compile(LocalNode { grid: &grid, scans: &scans }, id, spec)
        })
        .await
    }

    /// Takes a scanner that was compiled for `map` from `spec`.
    pub(super) fn new(grid: &Grid, map: &Map, scanner: S, spec: S::Spec) -> Self {
        let access = match S::keys(&spec) {
            Some(keys) => Access::of_keys(keys, grid.partition_count()),
            None => Access::choose(map, scanner.condition(), grid.partition_count()),
        };
        CompiledScan { map: map.id, spec, scanner, access, schema: map.schema().cloned() }
    }

    /// Offers a stored row to a page, through the scanner's join if it has one. `tables` are those that the
    /// join reads in the row's partition. Returns the page's new size, unless the join has dropped the row.
    #[inline]
    pub(super) fn offer(
        &self,
        page: &mut S::Page,
        tables: &[Vec<WindowTable>],
        record: &Record,
        steps: &StepBudget,
    ) -> Result<Option<PageSize>> {
        let Some(join) = self.scanner.join() else { return self.scanner.add(page, record, steps).map(Some) };
        match join.apply(tables, record, steps)? {
            Some(joined) => self.scanner.add(page, &joined, steps).map(Some),
            None => Ok(None),
        }
    }

    /// Whether the map still exists, and no row or window state that was read so far can have a later
    /// definition.
    pub(super) fn is_current(&self, grid: &Grid) -> bool {
        let compiled_for = self.schema.as_ref().map(|schema| schema.id());
        let view = grid.newest_view();
        let joined = self.scanner.join().map(Join::windows).unwrap_or_default();
        view.maps.get(&self.map).is_some_and(|map| schema_id(&map.map) == compiled_for)
            && joined.iter().all(|joined| windows::is_current(joined, &view))
    }
}

pub(super) fn schema_id(map: &Map) -> Option<SchemaId> {
    map.schema().map(|schema| schema.id())
}
