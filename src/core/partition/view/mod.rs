//! The part of the catalog that partitions work with.

pub(super) mod candidate;
mod dependencies;
pub(super) mod drift;
pub(super) mod entities;
pub(super) mod latest;
mod loads;
pub(super) mod memory_pool;
pub(super) mod redaction;
pub(super) mod sources;
pub(super) mod update_job;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound::{Excluded, Unbounded},
    sync::Arc,
};

use embergrid_base::row::{Kind, schema_file::WhenFull};
use embergrid_catalog::{Catalog, Map, Processors, Purge, Restoring};
use embergrid_definitions::{
    enrich::{Enricher, Incident, Section},
    rolling::{Layout, Plan},
};
use embergrid_types::{BindingId, CatalogVersion, ConnectorId, Error, JobId, Key, MapId, Result, SplitId};
use serde::{Deserialize, Serialize};

use self::{
    candidate::CandidateView,
    dependencies::Dependencies,
    latest::LatestPlan,
    sources::SplitView,
    update_job::{UpdateJob, UpdatePlan},
};
use crate::binding::{Compiled, Decider, compile_all};

/// The maps and compiled bindings of one catalog version, shared by all partitions of a node.
#[derive(Clone, Debug, Default)]
pub struct View {
    /// The catalog's version.
    pub version: CatalogVersion,
    /// The maps.
    pub maps: BTreeMap<MapId, Arc<MapView>>,
    /// The layouts of the maps with rolling features, and of their sections, so that a cut-over need not look
    /// at the others.
    pub layouts: BTreeMap<MapId, Arc<Layout>>,
    /// The `max_idle` of the maps that have one, for the same reason.
    pub max_idle_ms: BTreeMap<MapId, u64>,
    /// The maps whose rows may be evicted.
    pub caches: Vec<MapId>,
    /// The pools of the maps with a `max_memory`. They belong to the node, and later versions of the view
    /// share them.
    pub memory_pools: BTreeMap<MapId, Arc<memory_pool::MemoryPool>>,
    /// Whether any map has `[rolling.latest]`.
    pub has_latest_maps: bool,
    /// The open splits of all sources.
    pub splits: BTreeMap<SplitId, SplitView>,
    /// For each source, the stand-in for a split through which its dead letters are retried.
    pub retries: BTreeMap<ConnectorId, SplitView>,
    /// The labels that belong to sources, for each map that has any.
    pub owned_labels: BTreeMap<MapId, Vec<sources::OwnedLabel>>,
    /// The entry processors.
    pub processors: Processors,
    /// The update jobs that are not over.
    pub updates: BTreeMap<JobId, UpdateJob>,
    /// The open restore. Decisions and features would rest on a part of its rows.
    pub restoring: Option<Arc<Restoring>>,
    /// The cut-over to this version, or past it, resets partition time (rule 56).
    pub time_reset: CatalogVersion,
    /// The progress of purges (rule 96).
    pub purge: Arc<Purge>,
}

/// The part of a catalog version that is replicated in the log: as much as replicas need to apply the
/// entries after it. The rest comes to every node from the control group, and matters only to primaries and
/// readers. It holds differences: every partition has such entries, so a list of all maps in each would take
/// memory by the square of their number.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Cutover {
    /// The catalog's version.
    pub version: CatalogVersion,
    /// The maps that the partition gets, by id.
    pub created: Vec<MapId>,
    /// Those of them that have an index on their affinity.
    pub indexed: Vec<MapId>,
    /// The maps that it loses with their rows, by id.
    pub dropped: Vec<MapId>,
    /// The purges, if one is enforced that the partition has not applied (rule 96).
    pub purge: Option<Arc<Purge>>,
}

/// One map and its bindings.
#[derive(Debug)]
pub struct MapView {
    /// The map.
    pub map: Arc<Map>,
    /// Its [layout](Map::layout).
    pub layout: String,
    /// The bindings that score its rows, by stage and then by id: each follows those whose scores it reads.
    pub bindings: Vec<Arc<Compiled>>,
    /// The rules of its bindings, by the binding's name.
    pub deciders: Vec<Arc<Decider>>,
    /// Its rolling features.
    pub rolling: Option<Arc<Plan>>,
    /// Its labels, context and computed columns.
    pub enricher: Option<Arc<Enricher>>,
    /// The columns that windows read, of its own entity or of others.
    pub(crate) window_inputs: BTreeSet<usize>,
    /// The columns that clients write and models or rules read, directly or through derived columns, in
    /// ascending order. None is a label.
    pub model_inputs: Vec<usize>,
    /// The candidate of one of its bindings.
    pub candidate: Option<CandidateView>,
    /// Its `[rolling.latest]`.
    pub(crate) latest: Option<LatestPlan>,
    /// The score columns of the type `str`, which may hold rules.
    pub(crate) text_scores: Vec<usize>,
    /// The columns that the grid no longer fills: retired features, and scores, decisions or reasons that no
    /// binding names.
    pub(crate) retired: Vec<usize>,
    /// The columns of the rolling features that were added after the map was created.
    pub(crate) added_features: Vec<usize>,
    /// Its [column of the event time](Map::time_column).
    pub(crate) time_column: Option<usize>,
    dependencies: Dependencies,
}

impl MapView {
    /// Compiles the bindings, the rolling features and the enrichment of one map of a catalog.
    pub fn compile(catalog: &Catalog, map: &Arc<Map>) -> Result<MapView> {
        let bindings = compile_all(catalog, map)?;
        let deciders =
            catalog.bindings_of(map.id).filter_map(|binding| Decider::compile(catalog, binding).transpose());
        let deciders = deciders.map(|decider| Ok(Arc::new(decider?.with_earlier_scores(&bindings))));
        let deciders = deciders.collect::<Result<_>>()?;
        let rolling = map.shape().own_plan()?.map(Arc::new);
        let other = |name: &str| Ok(catalog.map(name)?.shape());
        let enricher = Enricher::compile(map.shape(), catalog.partition_count, &other)?.map(Arc::new);
        let columns = map.schema().into_iter().flat_map(|schema| schema.columns()).enumerate();
        let text_scores = columns
            .filter(|(_, column)| column.is_score && column.kind == Kind::Str)
            .map(|(at, _)| at)
            .collect();
        let mut view = MapView {
            time_column: map.time_column(),
            map: map.clone(),
            layout: map.layout(catalog.cluster),
            bindings,
            deciders,
            rolling,
            enricher,
            window_inputs: BTreeSet::new(),
            model_inputs: Vec::new(),
            candidate: CandidateView::compile(catalog, map)?,
            latest: LatestPlan::compile(catalog, map)?,
            text_scores,
            added_features: Vec::new(),
            retired: retired_columns(catalog, map),
            dependencies: Dependencies::of(catalog, map)?,
        };
        if let Some(plan) = &view.rolling {
            view.added_features = plan.columns_named(&map.features_added(None));
        }
        if let Some(plan) = &view.rolling
            && !plan.is_retired()
        {
            view.window_inputs.extend(plan.inputs().chain([plan.time]));
        }
        if let Some(enricher) = &view.enricher {
            view.window_inputs.extend(enricher.window_inputs());
        }
        view.model_inputs = view.find_model_inputs();
        Ok(view)
    }

    /// The retired columns that hold the outcomes of decisions.
    pub(crate) fn retired_outcomes(&self) -> &[usize] {
        &self.dependencies.retired_outcomes
    }

    /// The plans of its own entity and of its sections of windows, each with the id of its window states.
    pub fn plans(&self) -> impl Iterator<Item = (MapId, &Arc<Plan>)> {
        let sections = self.enricher.iter().flat_map(|enricher| &enricher.sections);
        let others = sections.filter_map(Section::windows).map(|windows| (windows.id, &windows.plan));
        self.rolling.iter().map(|plan| (self.map.id, plan)).chain(others)
    }

    /// Whether the map has a rolling feature that is not retired, or a latest map.
    pub(crate) fn counts_events(&self) -> bool {
        self.latest.is_some() || self.plans().any(|(_, plan)| !plan.is_retired())
    }

    /// The packed row with its computed columns, which follow all of its other columns; none if the map has
    /// none.
    pub fn with_computed(&self, key: &Key, row: &[u8], mut report: impl FnMut(Incident)) -> Option<Vec<u8>> {
        let Enricher { schema, computed, .. } = &**self.enricher.as_ref()?;
        let failed = |column: usize| report(Incident::ComputeError(schema.columns()[column].name.clone()));
        (!computed.is_empty()).then(|| computed.apply(schema, key.payload(), row, failed).ok())?
    }

    fn find_model_inputs(&self) -> Vec<usize> {
        let Some(schema) = self.map.schema() else { return Vec::new() };
        let mut open: Vec<usize> = self.bindings.iter().flat_map(|binding| binding.input_columns()).collect();
        open.extend(self.deciders.iter().flat_map(|decider| &decider.inputs));
        let mut read = BTreeSet::new();
        while let Some(column) = open.pop() {
            if read.insert(column) {
                open.extend(self.rolling.iter().flat_map(|plan| plan.sources(column)));
                open.extend(self.enricher.iter().flat_map(|enricher| enricher.sources(column)));
            }
        }
        read.into_iter().filter(|at| *at < schema.data_columns()).collect()
    }
}

impl View {
    /// Compiles the bindings of a catalog. An error is a bug: bindings that do not compile are refused
    /// before they are proposed.
    pub fn compile(catalog: &Catalog) -> Result<View> {
        View::default().recompile(catalog)
    }

    /// Like [`compile`](Self::compile), but shares with this view the maps whose definitions are the same in
    /// `catalog`.
    pub fn recompile(&self, catalog: &Catalog) -> Result<View> {
        let view = |map: &Arc<Map>| match self.maps.get(&map.id) {
            Some(view) if view.dependencies == Dependencies::of(catalog, map)? => Ok((map.id, view.clone())),
            _ => Ok((map.id, Arc::new(MapView::compile(catalog, map)?))),
        };
        let maps: BTreeMap<_, _> = catalog.maps().map(view).collect::<Result<_>>()?;
        let layouts =
            maps.values().flat_map(|map| map.plans()).map(|(id, plan)| (id, plan.layout.clone())).collect();
        let max_idle_ms = catalog.maps().filter_map(|map| Some((map.id, map.expiry.max_idle_ms?))).collect();
        let limited = catalog.maps().filter(|map| map.max_memory.is_some());
        let memory_pools = limited
            .map(|map| (map.id, self.memory_pools.get(&map.id).cloned().unwrap_or_default()))
            .collect();

        Ok(View {
            version: catalog.version,
            maps,
            layouts,
            max_idle_ms,
            memory_pools,
            caches: catalog.maps().filter(|map| map.when_full == WhenFull::Evict).map(|map| map.id).collect(),
            has_latest_maps: catalog.maps().any(|map| map.latest_of.is_some()),
            splits: catalog
                .sources()
                .values()
                .flat_map(|source| sources::split_views(catalog, source))
                .collect(),
            retries: catalog.sources().values().map(|source| sources::retry_view(catalog, source)).collect(),
            owned_labels: sources::owned_labels(catalog),
            processors: catalog.processors().clone(),
            updates: catalog
                .jobs()
                .filter_map(|job| Some((job.id, UpdateJob::compile(catalog, job)?)))
                .collect(),
            restoring: catalog.restoring.clone(),
            time_reset: catalog.time_reset,
            purge: catalog.purge.clone(),
        })
    }

    /// The plan of an update job.
    ///
    /// # Errors
    /// `unavailable` unless it runs at this version; `invalid` if it no longer fits its map.
    pub fn update_plan(&self, job: JobId) -> Result<&UpdatePlan> {
        match self.updates.get(&job) {
            Some(UpdateJob::Running(plan)) => plan.as_ref().map_err(Error::clone),
            Some(UpdateJob::Paused) | None => Err(Error::unavailable(format!("job {job} is not running"))),
        }
    }

    /// Whether any map has, or has had, windows of other entities.
    pub fn has_outboxes(&self) -> bool {
        self.layouts.keys().any(|id| *id != id.owner())
    }

    /// Refuses access to the rows of a map while it is being restored: those that are yet to come would seem
    /// absent (protocol rule 53).
    #[inline]
    pub fn check_not_restoring(&self, map: MapId) -> Result<()> {
        self.restoring.as_ref().filter(|open| open.fills(map)).map_or(Ok(()), |open| Err(open.refusal()))
    }

    /// Refuses work while the whole cluster is being restored.
    #[inline]
    pub fn check_cluster_not_restoring(&self) -> Result<()> {
        self.restoring.as_ref().filter(|open| open.fills_cluster()).map_or(Ok(()), |open| Err(open.refusal()))
    }

    /// The cut-over of a partition that has these maps, by id.
    ///
    /// Ids rise and are never reused, so a map is new if its id is above all that the partition knows. That
    /// makes a new map cost the same however many there are. Only a dropped map is searched for among all.
    pub fn cutover(
        &self,
        known: impl DoubleEndedIterator<Item = MapId> + ExactSizeIterator + Clone,
    ) -> Cutover {
        let last = known.clone().next_back().map_or(Unbounded, Excluded);
        let created: Vec<MapId> = self.maps.range((last, Unbounded)).map(|(map, _)| *map).collect();
        let dropped = match known.len() + created.len() > self.maps.len() {
            true => known.filter(|map| !self.maps.contains_key(map)).collect(),
            false => Vec::new(),
        };
        self.cutover_with(created, dropped)
    }

    /// Like `cutover`, but diffs against the maps in the store: the catalog of a forced cluster may be older
    /// than the rows.
    pub fn first_cutover(&self, stored: impl Iterator<Item = MapId>) -> Cutover {
        let stored: BTreeSet<MapId> = stored.collect();
        let created = self.maps.keys().copied().filter(|map| !stored.contains(map)).collect();
        let dropped = stored.into_iter().filter(|map| !self.maps.contains_key(map)).collect();
        self.cutover_with(created, dropped)
    }

    fn cutover_with(&self, created: Vec<MapId>, dropped: Vec<MapId>) -> Cutover {
        let is_indexed = |id: &MapId| self.maps.get(id).is_some_and(|view| view.map.has_affinity_index);
        let indexed = created.iter().copied().filter(is_indexed).collect();
        Cutover { version: self.version, created, indexed, dropped, purge: None }
    }
}

fn retired_outcomes(catalog: &Catalog, map: &Map) -> Vec<usize> {
    let holds_outcomes = |at: &usize| {
        map.schema().is_some_and(|schema| catalog.has_decided_into(map.id, &schema.columns()[*at].name))
    };
    retired_columns(catalog, map).into_iter().filter(holds_outcomes).collect()
}

fn retired_columns(catalog: &Catalog, map: &Map) -> Vec<usize> {
    let mut filled = map.active_columns();
    filled.extend(catalog.bindings_of(map.id).flat_map(|binding| binding.spec.columns().cloned()));
    let columns = map.schema().into_iter().flat_map(|schema| schema.columns()).enumerate();
    columns
        .filter(|(_, column)| column.is_generated() && !column.is_hidden() && !filled.contains(&column.name))
        .map(|(at, _)| at)
        .collect()
}

impl Cutover {
    /// Whether the partition loses a map, or the map of this section.
    pub fn drops(&self, map: MapId) -> bool {
        self.dropped.binary_search(&map.owner()).is_ok()
    }

    /// About how many bytes it takes.
    pub(crate) fn size(&self) -> usize {
        size_of::<Cutover>()
            + size_of::<MapId>() * (self.created.len() + self.indexed.len() + self.dropped.len())
    }
}

impl MapView {
    /// The binding with this id; none if it was deleted.
    pub fn binding(&self, id: BindingId) -> Option<&Arc<Compiled>> {
        self.bindings.iter().find(|binding| binding.id == id)
    }

    /// The binding of this name, if it has a model.
    pub fn binding_named(&self, name: &str) -> Option<&Arc<Compiled>> {
        self.bindings.iter().find(|binding| *binding.name == *name)
    }

    /// The binding that has this id, or had it in a former definition.
    pub fn owner(&self, id: BindingId) -> Option<&Arc<Compiled>> {
        self.bindings.iter().find(|binding| binding.has_had(id))
    }

    /// Whether both read the same context, and compute the same columns.
    pub(crate) fn enriches_like(&self, other: &MapView) -> bool {
        other.enricher.is_none() || self.map == other.map
    }

    /// Whether both decide by the same revisions of their bindings.
    pub(crate) fn decides_like(&self, other: &MapView) -> bool {
        let identity = |decider: &Arc<Decider>| (decider.binding, decider.revision);
        self.deciders.iter().map(identity).eq(other.deciders.iter().map(identity))
    }

    /// Whether both score rows with the same bindings and models, and read the lineage of stored scores
    /// alike.
    pub fn scores_like(&self, other: &MapView) -> bool {
        let alike = |(a, b): (&Arc<Compiled>, &Arc<Compiled>)| {
            a.id == b.id && a.revision == b.revision && a.schema == b.schema && a.owns_like(b)
        };
        self.bindings.len() == other.bindings.len() && self.bindings.iter().zip(&other.bindings).all(alike)
    }
}
