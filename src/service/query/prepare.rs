//! Prepares a `SELECT` at the node that the client has asked. It reads the statement's *lookups*, rows whose
//! columns become parameters. It also resolves the models that `predict` calls, and runs those that read no
//! column.
//!
//! Compilation is staged. When the compiler meets a `predict` that reads no column, it stops and asks for the
//! result. The model is run once, and the statement is compiled again with that value among its arguments.

use std::{cell::RefCell, collections::BTreeSet, sync::Arc};

use embergrid_base::row::{Builder, Column, Parameter};
use embergrid_catalog::{Action, Catalog, supervisor::MemoryOwner};
use embergrid_core::{
    partition::MapView,
    query::{Arguments, Batch, Context, EntityWindows, Join, Plan, Predictor, explain, model_reference},
    store::Record,
};
use embergrid_definitions::expr::{ParsedSelect, Staged};
use embergrid_node::{budget::FREE_BYTES, runtime::Grid};
use embergrid_types::{Error, Key, Result, unversioned};

use super::{
    pinned::PinnedModel,
    scanner::{CompiledScan, Scanner, schema_id},
    select::{SelectScanner, SelectSpec},
    sql::{CALL, RowLookup, SqlQuery},
    windows::PinnedWindows,
};
use crate::{access::Caller, flow_control::offload::offload, service::Service};

/// A compiled `SELECT`.
pub(super) enum PreparedSelect {
    /// It has no `FROM`.
    Constant(Plan, SelectSpec),
    Scan(PreparedScan),
}

/// A compiled `SELECT` over a map.
pub(super) struct PreparedScan {
    pub(super) map: Arc<MapView>,
    /// The scan to begin with: the subquery's, if the statement has one.
    pub(super) scan: CompiledScan<SelectScanner>,
    /// The plan of the statement around the subquery.
    pub(super) outer: Option<Plan>,
}

impl PreparedScan {
    /// Whether it is a point read: it finds its rows by their keys or by an index.
    pub(super) fn is_point_read(&self) -> bool {
        self.scan.access.is_lookup(&self.map.map)
    }

    /// The names of the maps whose rows or windows it reads.
    pub(super) fn map_names(&self) -> BTreeSet<&str> {
        let plans = [&*self.scan.scanner.plan].into_iter().chain(&self.outer);
        let windows = plans.filter_map(Plan::join).flat_map(Join::windows);
        windows.map(|windows| windows.name.map.as_str()).chain([self.map.map.name.as_str()]).collect()
    }
}

/// A `SELECT` between the stages of its compilation. It owns all that it reads, so that another thread can
/// compile it.
struct Compilation {
    grid: Grid,
    caller: Caller,
    /// One version for all stages, in which aliases do not move.
    catalog: Arc<Catalog>,
    parsed: Arc<ParsedSelect>,
    map: Option<Arc<MapView>>,
    /// The windows of each join, with all their features.
    joined: Vec<Arc<EntityWindows>>,
    spec: SelectSpec,
}

impl Compilation {
    /// Compiles the statement. If that needs the result of a model first, returns the predictor to run, and
    /// this compilation for the next stage.
    fn next_stage(mut self: Box<Self>) -> Result<Staged<PreparedSelect, (Predictor, Box<Self>)>> {
        let models = RefCell::new(Vec::<PinnedModel>::new());
        let map = self.map.as_deref();
        let bindings = map.map_or(&[][..], |map| &map.bindings[..]);
        let model = |reference: &str| {
            self.caller.check(CALL, Action::Predict(unversioned(reference)))?;
            let version = self.catalog.select_model(&model_reference(bindings, reference)?)?;
            let mut models = models.borrow_mut();
            if models.iter().all(|model| model.reference != reference) {
                models.push(PinnedModel::new(reference, version, &self.catalog));
            }
            Ok(version.clone())
        };

        let context =
            Context { map: map.map(|map| &*map.map), bindings, joined: &self.joined, model: &model };
        let compile = |parsed: &ParsedSelect| Plan::compile(parsed, &context, &self.spec.arguments);
        let plan = match compile(self.parsed.subquery.as_deref().unwrap_or(&self.parsed))? {
            Staged::Ready(plan) => plan,
            Staged::Needs(site, predictor) => return Ok(Staged::Needs(site, (predictor, self))),
        };

        // The outer statement is compiled now too, so that it fails before the subquery has run.
        let mut outer = None;
        if self.parsed.subquery.is_some() {
            match compile(&self.parsed)? {
                Staged::Ready(plan) => outer = Some(plan),
                Staged::Needs(site, predictor) => return Ok(Staged::Needs(site, (predictor, self))),
            }
        }

        self.spec.models = models.take();
        if outer.is_some() {
            // The phases read different features, and each must expand the subquery's `*` to the same
            // columns.
            self.spec.joined = self.joined.iter().map(|windows| PinnedWindows::new(windows)).collect();
        } else if let Some(join) = plan.join() {
            self.spec.joined = join.windows().iter().map(PinnedWindows::new).collect();
        }

        let Compilation { grid, map, spec, .. } = *self;
        Ok(Staged::Ready(match map {
            Some(map) => {
                let scan = CompiledScan::new(&grid, &map.map, SelectScanner::new(&grid, plan, &spec), spec);
                PreparedSelect::Scan(PreparedScan { map, scan, outer })
            }
            None => PreparedSelect::Constant(plan, spec),
        }))
    }
}

impl PreparedSelect {
    /// The plan that gives the result.
    pub(super) fn plan(&self) -> &Plan {
        match self {
            PreparedSelect::Constant(plan, _) => plan,
            PreparedSelect::Scan(PreparedScan { outer: Some(plan), .. }) => plan,
            PreparedSelect::Scan(PreparedScan { scan, .. }) => &scan.scanner.plan,
        }
    }

    /// The result of `EXPLAIN`.
    pub(super) fn explain(&self, partition_count: u16) -> (Vec<Column>, Batch) {
        match self {
            PreparedSelect::Constant(plan, _) => explain(plan, None, None, partition_count),
            PreparedSelect::Scan(PreparedScan { map, scan, outer }) => {
                explain(&scan.scanner.plan, outer.as_ref(), Some(&map.map), partition_count)
            }
        }
    }

    /// The versions of its models, each as `name@version`.
    pub(super) fn models(&self) -> Vec<String> {
        let spec = match self {
            PreparedSelect::Constant(_, spec) => spec,
            PreparedSelect::Scan(prepared) => &prepared.scan.spec,
        };
        let versions: BTreeSet<_> = spec.models.iter().map(|model| model.version.clone()).collect();
        versions.into_iter().collect()
    }
}

/// The parameters that a statement may read from its lookups.
///
/// `predict` also reads a parameter without a placeholder, if a feature of its model has that name. The name
/// of the model may itself be a looked-up value, so the features of all models count.
fn used_parameters(parsed: &ParsedSelect, lookups: &[RowLookup], catalog: &Catalog) -> BTreeSet<String> {
    if lookups.is_empty() {
        return BTreeSet::new();
    }

    let mut used = parsed.parameters.clone();
    if parsed.calls_predict {
        let versions = catalog.models().values().flat_map(|model| model.versions().values());
        for feature in versions.flat_map(|version| &version.inputs).flat_map(|input| &input.features) {
            if lookups.iter().any(|lookup| feature.starts_with(&lookup.name)) {
                used.insert(feature.clone());
            }
        }
    }
    used
}

impl Service {
    /// Compiles a `SELECT` over `map`, which the caller may read.
    pub(super) async fn prepare_select(
        &self,
        caller: &Caller,
        parsed: Arc<ParsedSelect>,
        map: Option<Arc<MapView>>,
        SqlQuery { statement, parameters, lookups }: SqlQuery,
    ) -> Result<PreparedSelect> {
        let joined = parsed.joins.iter().map(|join| self.open_windows(caller, &join.windows));
        let joined = joined.collect::<Result<Vec<_>>>()?;

        // The looked-up values count here until the scan reserves the memory of its plan.
        let memory =
            self.grid.budget().reservation(MemoryOwner::Queries, caller.tenant()).with_allowance(FREE_BYTES);
        let catalog = self.grid.catalog();
        let used = used_parameters(&parsed, &lookups, &catalog);
        let now = self.grid.cluster_time();
        let arguments = Arguments {
            parameters: self.with_lookups(caller, parameters, &lookups, &used, now, &memory).await?,
            now,
            began_under: map.as_ref().and_then(|map| schema_id(&map.map)),
            predicted: Vec::new(),
            seed: fastrand::u64(..),
        };

        let grid = self.grid.clone();
        let spec =
            SelectSpec { statement, arguments, models: Vec::new(), joined: Vec::new(), subquery_keys: None };
        let mut compilation =
            Box::new(Compilation { catalog, grid, caller: caller.clone(), parsed, map, joined, spec });

        loop {
            match offload(SelectScanner::compile_bytes(&compilation.spec), move || compilation.next_stage())
                .await?
            {
                Staged::Ready(prepared) => return Ok(prepared),
                Staged::Needs(site, (predictor, rest)) => {
                    compilation = rest;
                    compilation.spec.arguments.predicted.push((site, self.predict_once(&predictor).await?));
                }
            }
        }
    }

    /// Runs a predictor that reads no column, on an empty row.
    async fn predict_once(&self, predictor: &Predictor) -> Result<Parameter> {
        let no_columns = Record::of(Key::from(0).packed(), &Builder::new(&predictor.schema).finish()?);
        let (mut scores, _) = self.grid.predict_stored(predictor, [no_columns].into()).await?;
        let scores = scores.pop().ok_or_else(|| Error::internal("the model has returned no score"))??;
        Ok(Predictor::value(&scores).scalar().into())
    }
}
