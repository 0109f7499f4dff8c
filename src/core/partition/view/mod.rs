//! The part of the catalog that partitions work with, in compiled form.
//!
//! The catalog holds the cluster's metadata as definitions with names. For each version of it, a node
//! compiles one [`View`], in which names are resolved to ids and column indices. The view is immutable, and
//! all partitions of the node share it. It has a [`MapView`] for each map, with the map's bindings (the
//! models and rules that score and decide its rows), its rolling features and its context.
//!
//! A partition switches to a new version at one entry of its own log, the *cut-over*, so all its replicas
//! agree on which entries come before the change (protocol rule 9). That entry carries a [`Cutover`].
//!
//! The other files of this directory compile single parts of a view, or answer questions about a map for one
//! subject.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

mod archive;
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
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use embergrid_api::resource::binding::Mode;
use embergrid_base::row::{Editor, Kind, schema_file::WhenFull, written_under};
use embergrid_catalog::{Catalog, Map, Processors, Purge, Restoring};
use embergrid_definitions::{
    enrich::{Enricher, Incident, Section, WindowsLookup},
    rolling::{Layout, Plan},
};
use embergrid_types::{
    BindingId, CatalogVersion, ConnectorId, Error, JobId, Key, KeyRef, MapId, Result, SplitId,
};
use serde::{Deserialize, Serialize};

use self::{
    candidate::CandidateView,
    dependencies::Dependencies,
    latest::LatestPlan,
    sources::SplitView,
    update_job::{UpdateJob, UpdatePlan},
};
use crate::{
    binding::{Compiled, Decider, compile_all},
    query::EntityWindows,
};

/// The maps and compiled bindings of one catalog version, shared by all partitions of a node.
#[derive(Clone, Debug, Default)]
pub struct View {
    /// The catalog's version.
    pub version: CatalogVersion,
    /// The maps.
    pub maps: BTreeMap<MapId, Arc<MapView>>,
    /// The layouts of all window states, which summarize the recent events of entities. The key is the map,
    /// or the section of its context (a group of windows over another entity) that keeps them. They are
    /// listed here so that a cut-over need not visit every map.
    pub layouts: BTreeMap<MapId, Arc<Layout>>,
    /// The `max_idle` of the maps that have one, listed for the same reason.
    pub max_idle_ms: BTreeMap<MapId, u64>,
    /// The maps that have an archive.
    pub archived: Vec<MapId>,
    /// The maps whose rows may be evicted.
    pub caches: Vec<MapId>,
    /// The pools of the maps with a `max_memory`. They belong to the node, and later versions of the view
    /// share them.
    pub memory_pools: BTreeMap<MapId, Arc<memory_pool::MemoryPool>>,
    /// Whether any map has `[rolling.latest]`.
    pub has_latest_maps: bool,
    /// The open splits of all sources. A split is an ordered sequence of records, such as a topic partition.
    pub splits: BTreeMap<SplitId, SplitView>,
    /// For each source, the stand-in for a split through which its dead letters are retried.
    pub retries: BTreeMap<ConnectorId, SplitView>,
    /// The labels that only a source may change, for each map that has any.
    pub owned_labels: BTreeMap<MapId, Vec<sources::OwnedLabel>>,
    /// The entry processors.
    pub processors: Processors,
    /// The update jobs that are not over.
    pub updates: BTreeMap<JobId, UpdateJob>,
    /// The cuts of the backups that are being taken (rule 115).
    pub backups: Vec<CatalogVersion>,
    /// The restore that is in progress. Its maps are not served, because decisions and features would rest on
    /// only a part of their rows.
    pub restoring: Option<Arc<Restoring>>,
    /// The version at which an operator has last reset the time. A cut-over to that version, or past it, sets
    /// partition time back to cluster time (rule 56).
    pub time_reset: CatalogVersion,
    /// The progress of purges, which delete the logs from before an erasure (rule 96).
    pub purge: Arc<Purge>,
}

/// The part of a catalog version that is replicated in a partition's log.
///
/// It has as much as replicas need to apply the entries after it. The rest comes to every node from the
/// control group, and matters only to primaries and readers.
///
/// It holds only the differences from the previous version. Every new map adds such an entry to every
/// partition, so a list of all maps in each would take memory by the square of their number.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Cutover {
    /// The catalog's version.
    pub version: CatalogVersion,
    /// The maps that the partition gains, sorted by id.
    pub created: Vec<MapId>,
    /// Those of them that have an index on their affinity.
    pub indexed: Vec<MapId>,
    /// The maps that the partition loses with their rows, sorted by id.
    pub dropped: Vec<MapId>,
    /// The state of the purges, if one is enforced that the partition has not applied yet (rule 96).
    pub purge: Option<Arc<Purge>>,
    /// The cuts of the backups that are being taken. A replica keeps its state for each (rule 115).
    pub backups: Vec<CatalogVersion>,
}

/// One map, with everything that is compiled for it. Columns are given as indices in its present schema.
#[derive(Debug)]
pub struct MapView {
    /// The map's definition.
    pub map: Arc<Map>,
    /// Its [layout](Map::layout): a token for all that a client must know to encode keys and rows.
    pub layout: String,
    /// The bindings that score its rows with a model, by stage and then by id: each follows those whose
    /// scores it reads.
    pub bindings: Vec<Arc<Compiled>>,
    /// The rules of its bindings, sorted by the binding's name.
    pub deciders: Vec<Arc<Decider>>,
    /// The rolling features of its own entity.
    pub rolling: Option<Arc<Plan>>,
    /// Its labels, its context (the values that its writes read from other partitions) and its computed
    /// columns.
    pub enricher: Option<Arc<Enricher>>,
    /// The columns that windows read, whether of its own entity or of others.
    pub(crate) window_inputs: BTreeSet<usize>,
    /// The columns that clients write and models or rules read, directly or through derived columns, in
    /// ascending order. No label is among them.
    pub model_inputs: Vec<usize>,
    /// The candidate revision, if one of its bindings is being rolled out.
    pub candidate: Option<CandidateView>,
    /// The plan for its latest map, if it has `[rolling.latest]`.
    pub(crate) latest: Option<LatestPlan>,
    /// The score columns of the type `str`. They may hold the names of rules or stored reasons, which some
    /// replies must not show.
    pub(crate) text_scores: Vec<usize>,
    /// The columns that the grid no longer fills: retired features, and scores, decisions or reasons that no
    /// binding names.
    pub(crate) retired: Vec<usize>,
    /// The columns of the rolling features that were added after the map was created.
    pub(crate) added_features: Vec<usize>,
    /// The columns that have replaced a dropped one of the same name. Scores may have read the old values.
    pub redefined: Vec<usize>,
    /// Its [column of the event time](Map::time_column).
    pub(crate) time_column: Option<usize>,
    /// The windows of each entity as queries read them, once one has asked for any.
    entity_windows: OnceLock<Vec<Arc<EntityWindows>>>,
    /// The definitions that this view was compiled from.
    dependencies: Dependencies,
}

impl MapView {
    /// Compiles the bindings, the rolling features and the enrichment of one map of a catalog.
    pub fn compile(catalog: &Catalog, map: &Arc<Map>) -> Result<MapView> {
        let bindings = compile_all(catalog, map)?;
        let mut deciders = Vec::new();
        for binding in catalog.bindings_of(map.id) {
            if let Some(decider) = Decider::compile(catalog, binding)? {
                deciders.push(Arc::new(decider.with_earlier_scores(&bindings)));
            }
        }

        let rolling = map.shape().own_plan()?.map(Arc::new);
        let shape_of = |name: &str| Ok(catalog.map(name)?.shape());
        let enricher = Enricher::compile(map.shape(), catalog.partition_count, &shape_of)?.map(Arc::new);

        let columns = map.schema().into_iter().flat_map(|schema| schema.columns()).enumerate();
        let text_scores = columns
            .filter(|(_, column)| column.is_score && column.kind == Kind::Str)
            .map(|(index, _)| index)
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
            redefined: map.schema().into_iter().flat_map(|schema| schema.redefined()).collect(),
            retired: retired_columns(catalog, map),
            entity_windows: OnceLock::new(),
            dependencies: Dependencies::of(catalog, map)?,
        };

        // The remaining lists of columns follow from the compiled parts.
        if let Some(plan) = &view.rolling {
            view.added_features = plan.columns_named(&map.features_added(None));
            if !plan.is_retired() {
                view.window_inputs.extend(plan.inputs().chain([plan.time]));
            }
        }
        if let Some(enricher) = &view.enricher {
            view.window_inputs.extend(enricher.window_inputs());
        }
        view.model_inputs = view.find_model_inputs();
        Ok(view)
    }

    /// An upper bound of the time that a write waits for its context and its scores, in microseconds. The
    /// deadlines of chained bindings add up.
    fn longest_wait_us(&self) -> u64 {
        let context_us = self.enricher.as_ref().map_or(0, |enricher| enricher.deadline_us);
        let awaited = self.bindings.iter().filter(|binding| binding.mode == Mode::Sync);
        let scores_us: u64 = awaited.map(|binding| binding.deadline_us).sum();
        let candidate_us = self.candidate.as_ref().map_or(0, |candidate| candidate.view.longest_wait_us());
        candidate_us.max(context_us + scores_us)
    }

    /// A packed row in the present layout, if a column has been dropped or widened since it was packed.
    ///
    /// # Errors
    /// `invalid` if the row is malformed, or too long with its wider columns.
    #[inline]
    pub fn repacked_if_moved(&self, row: &[u8]) -> Result<Option<Bytes>> {
        match self.map.schema() {
            Some(schema) if written_under(row).is_some_and(|id| schema.has_moved_since(id)) => {
                Ok(Some(Editor::new(schema, row)?.finish()?.into()))
            }
            _ => Ok(None),
        }
    }

    /// The retired columns that hold the outcomes of decisions.
    pub(crate) fn retired_outcomes(&self) -> &[usize] {
        &self.dependencies.retired_outcomes
    }

    /// The plans of all its window states, each with the id that they are kept under: first that of its own
    /// entity, then those of the sections with windows over other entities.
    pub fn plans(&self) -> impl Iterator<Item = (MapId, &Arc<Plan>)> {
        let sections = self.enricher.iter().flat_map(|enricher| &enricher.sections);
        let others = sections.filter_map(Section::windows).map(|windows| (windows.id, &windows.plan));
        self.rolling.iter().map(|plan| (self.map.id, plan)).chain(others)
    }

    /// Its lookups of other maps' windows, each with its section.
    pub fn windows_lookups(&self) -> impl Iterator<Item = (&Section, &WindowsLookup)> {
        let sections = self.enricher.iter().flat_map(|enricher| &enricher.sections);
        sections.filter_map(|section| Some((section, section.windows_lookup()?)))
    }

    /// Whether anything depends on the times and the order of its events: a rolling feature that is not
    /// retired, a latest map, or a lookup of windows.
    pub(crate) fn counts_events(&self) -> bool {
        self.latest.is_some()
            || self.plans().any(|(_, plan)| !plan.is_retired())
            || self.windows_lookups().next().is_some()
    }

    /// The packed row with the computed columns that read no score evaluated, which must come after its
    /// features and its context are set. `report` is called for each expression that fails.
    ///
    /// Returns `None` if the row stays as it is, as in a map without computed columns.
    pub fn with_computed(&self, key: &Key, row: &[u8], mut report: impl FnMut(Incident)) -> Option<Vec<u8>> {
        let Enricher { schema, computed, .. } = &**self.enricher.as_ref()?;
        if computed.is_empty() {
            return None;
        }

        let failed = |column: usize| report(Incident::ComputeError(schema.columns()[column].name.clone()));
        computed.apply(schema, key.payload(), row, failed).ok()
    }

    /// Like [`with_computed`](Self::with_computed), for the columns that are computed from scores. It must
    /// follow every change of a row's scores (protocol rule 68). `key` is packed.
    #[inline]
    pub(crate) fn with_computed_from_scores(
        &self,
        key: &[u8],
        row: &[u8],
        mut report: impl FnMut(Incident),
    ) -> Option<Vec<u8>> {
        let Enricher { schema, computed_from_scores, .. } = &**self.enricher.as_ref()?;
        if computed_from_scores.is_empty() {
            return None;
        }

        let failed = |column: usize| report(Incident::ComputeError(schema.columns()[column].name.clone()));
        computed_from_scores.apply(schema, KeyRef::from_packed(key).ok()?, row, failed).ok()
    }

    /// Computes [`model_inputs`](Self::model_inputs).
    fn find_model_inputs(&self) -> Vec<usize> {
        let Some(schema) = self.map.schema() else { return Vec::new() };
        let mut unvisited: Vec<usize> =
            self.bindings.iter().flat_map(|binding| binding.input_columns()).collect();
        unvisited.extend(self.deciders.iter().flat_map(|decider| &decider.inputs));

        // A derived column leads on to the columns that it is made from.
        let mut read = BTreeSet::new();
        while let Some(column) = unvisited.pop() {
            if !read.insert(column) {
                continue;
            }
            if let Some(plan) = &self.rolling {
                unvisited.extend(plan.inputs_of(column));
            }
            if let Some(enricher) = &self.enricher {
                unvisited.extend(enricher.inputs_of(column));
            }
        }

        // The columns that clients write come first in a schema.
        read.into_iter().filter(|column| *column < schema.data_columns()).collect()
    }
}

impl View {
    /// Compiles a version of the catalog. An error is a bug, because bindings that do not compile are
    /// rejected before they are proposed.
    pub fn compile(catalog: &Catalog) -> Result<View> {
        View::default().recompile(catalog)
    }

    /// Like [`compile`](Self::compile), but shares with this view the maps whose definitions are the same in
    /// `catalog`.
    pub fn recompile(&self, catalog: &Catalog) -> Result<View> {
        let maps: BTreeMap<_, _> = catalog
            .maps()
            .map(|map| Ok((map.id, self.reuse_or_compile(catalog, map)?)))
            .collect::<Result<_>>()?;
        let layouts =
            maps.values().flat_map(|map| map.plans()).map(|(id, plan)| (id, plan.layout.clone())).collect();
        let max_idle_ms = catalog.maps().filter_map(|map| Some((map.id, map.expiry.max_idle_ms?))).collect();

        // A pool counts the bytes that the primaries of this node use, so it has to outlive the view.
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
            archived: catalog.maps().filter(|map| map.archive.is_some()).map(|map| map.id).collect(),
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
            backups: catalog.open_backups().keys().copied().collect(),
            restoring: catalog.restoring.clone(),
            time_reset: catalog.time_reset,
            purge: catalog.purge.clone(),
        })
    }

    /// This view's compiled form of a map if that is still valid under `catalog`, and otherwise a new one.
    fn reuse_or_compile(&self, catalog: &Catalog, map: &Arc<Map>) -> Result<Arc<MapView>> {
        if let Some(view) = self.maps.get(&map.id)
            && view.dependencies == Dependencies::of(catalog, map)?
        {
            return Ok(view.clone());
        }
        Ok(Arc::new(MapView::compile(catalog, map)?))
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

    /// Whether any map has, or has had, windows of other entities. Their events travel between partitions
    /// through outboxes.
    pub fn has_outboxes(&self) -> bool {
        self.layouts.keys().any(|id| *id != id.owner())
    }

    /// Rejects access to the rows of a map while it is being restored: those that are yet to come would seem
    /// absent (protocol rule 53).
    #[inline]
    pub fn check_not_restoring(&self, map: MapId) -> Result<()> {
        match &self.restoring {
            Some(restore) if restore.fills(map) => Err(restore.rejection()),
            _ => Ok(()),
        }
    }

    /// Rejects work while the whole cluster is being restored.
    #[inline]
    pub fn check_cluster_not_restoring(&self) -> Result<()> {
        match &self.restoring {
            Some(restore) if restore.fills_cluster() => Err(restore.rejection()),
            _ => Ok(()),
        }
    }

    /// The cut-over to this version, for a partition that has the maps `known` of an earlier version, sorted
    /// by id.
    pub fn cutover(
        &self,
        known: impl DoubleEndedIterator<Item = MapId> + ExactSizeIterator + Clone,
    ) -> Cutover {
        // Ids rise and are never reused, so a map is new if its id is above all that the partition knows.
        // That makes a new map cost the same however many there are.
        let after_known = known.clone().next_back().map_or(Unbounded, Excluded);
        let created: Vec<MapId> = self.maps.range((after_known, Unbounded)).map(|(map, _)| *map).collect();

        // All maps are visited only if the numbers show that some have been dropped.
        let has_dropped = known.len() + created.len() > self.maps.len();
        let dropped =
            if has_dropped { known.filter(|map| !self.maps.contains_key(map)).collect() } else { Vec::new() };
        self.cutover_with(created, dropped)
    }

    /// The time that the definitions of these maps allow a write to wait. A node that forwards writes adds it
    /// to the timeout of its call, which would otherwise end before a slow model's deadline.
    pub fn longest_wait(&self, maps: impl IntoIterator<Item = MapId>) -> Duration {
        let views = maps.into_iter().filter_map(|map| self.maps.get(&map));
        Duration::from_micros(views.map(|view| view.longest_wait_us()).max().unwrap_or(0))
    }

    /// Like [`cutover`](Self::cutover), for a new primary, which has only the maps in its store to compare
    /// with.
    ///
    /// These need not be the maps of an earlier version: after `cluster force-new`, the catalog may be older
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
        Cutover {
            version: self.version,
            created,
            indexed,
            dropped,
            purge: None,
            backups: self.backups.clone(),
        }
    }
}

/// The [retired columns](retired_columns) in which some logged revision of a binding has stored the outcomes
/// of its decisions.
fn retired_outcomes(catalog: &Catalog, map: &Map) -> Vec<usize> {
    let holds_outcomes = |column: &usize| {
        map.schema().is_some_and(|schema| catalog.has_decided_into(map.id, &schema.columns()[*column].name))
    };
    retired_columns(catalog, map).into_iter().filter(holds_outcomes).collect()
}

/// The visible columns that the grid has filled once, and that no feature or binding fills any more.
fn retired_columns(catalog: &Catalog, map: &Map) -> Vec<usize> {
    let mut filled = map.active_columns();
    filled.extend(catalog.bindings_of(map.id).flat_map(|binding| binding.spec.columns().cloned()));

    let columns = map.schema().into_iter().flat_map(|schema| schema.columns()).enumerate();
    columns
        .filter(|(_, column)| column.is_generated() && !column.is_hidden() && !filled.contains(&column.name))
        .map(|(index, _)| index)
        .collect()
}

impl Cutover {
    /// Whether the partition loses a map. For a section or a hidden table, that is the map which owns it.
    pub fn drops(&self, map: MapId) -> bool {
        self.dropped.binary_search(&map.owner()).is_ok()
    }

    /// Its approximate size in memory, in bytes.
    pub(crate) fn size(&self) -> usize {
        size_of::<Cutover>()
            + size_of::<MapId>() * (self.created.len() + self.indexed.len() + self.dropped.len())
            + size_of_val(self.backups.as_slice())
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

    /// The binding that has this id, or had it in a former definition. A binding gets a new id when its
    /// definition changes, but stored scores still name the old one.
    pub fn owner(&self, id: BindingId) -> Option<&Arc<Compiled>> {
        self.bindings.iter().find(|binding| binding.has_had(id))
    }

    /// Whether a write that began under this view has read the same context, and computed the same columns,
    /// as it would under the later view `other`.
    pub(crate) fn enriches_like(&self, other: &MapView) -> bool {
        other.enricher.is_none() || self.map == other.map
    }

    /// Whether both views decide by the same revisions of their bindings.
    pub(crate) fn decides_like(&self, other: &MapView) -> bool {
        let identity = |decider: &Arc<Decider>| (decider.binding, decider.revision);
        self.deciders.iter().map(identity).eq(other.deciders.iter().map(identity))
    }

    /// Whether both views score rows with the same bindings and models, and agree on the binding and the
    /// inputs of each stored score.
    pub fn scores_like(&self, other: &MapView) -> bool {
        let alike = |(a, b): (&Arc<Compiled>, &Arc<Compiled>)| {
            a.id == b.id && a.revision == b.revision && a.schema == b.schema && a.owns_like(b)
        };
        self.bindings.len() == other.bindings.len() && self.bindings.iter().zip(&other.bindings).all(alike)
    }
}
