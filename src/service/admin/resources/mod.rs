//! Apply (create or change), get, list and delete, for all kinds of resources: the objects that users define,
//! such as maps, connectors, and bindings, which tie a model to a map.
//!
//! An apply is optimistic. Its documents become a [`ChangeSet`], which is first *previewed* on a copy of the
//! catalog and checked there. The set is then proposed with the versions of the resources that the preview
//! has seen. If another request has changed one of them meanwhile, the apply starts over.
//!
//! Before an apply changes a map, [`stored_rows`] works out what that means for the stored rows, and
//! [`trial`] tries the new definitions on them. An empty map that cannot change in place is left to
//! [`recreation`].

mod assumed;
pub(crate) mod recreation;
mod stored_rows;
pub(crate) mod trial;

use std::sync::Arc;

use embergrid_api::{
    admin::{AdminCall, AllApplied, Apply, AssumedVersion, Delete, Get, Leftovers, List, Resources},
    resource::{
        Applied, Json, Outcome, Resource, Spec, binding::BindingSpec, map::MapSpec, model::ModelSpec,
        provider::ProviderSpec, source::SourceSpec,
    },
};
use embergrid_catalog::{
    Action, Catalog, ChangeSet, Command, Need, ResourceKind, Response, kind_named, kinds,
};
use embergrid_control::random_token;
use embergrid_core::binding::{
    admit, describe_reasons, lost_rollbacks, mixed_vectors, rollbacks_lost_by_deletion,
};
use embergrid_types::{AccessToken, Class, Error, MapId, Result, shown_name};
use futures_util::FutureExt;

use crate::{
    access::{Act, Caller, Context, Handle, audit::detail},
    flow_control::offload::offload,
    service::Service,
};

/// The name of an apply in the audit log.
const APPLY: &str = Apply::INFO.audit_name;
/// The most previews of one apply. Each one after the first means that another change of the same resources
/// has succeeded.
const MAX_ATTEMPTS: usize = 16;

/// The result of applying a set to a copy of the catalog.
struct Preview {
    report: Vec<Applied>,
    after: Catalog,
    /// The maps whose change is allowed only because they are empty.
    to_freeze: Vec<MapId>,
}

impl Handle<Apply> for Service {
    async fn handle(&self, cx: &mut Context, request: Apply) -> Result<AllApplied> {
        let Apply { documents, dry_run, create_only, force, drop, target, assumed } = request;
        if !dry_run && !assumed.is_empty() {
            return Err(Error::invalid("only a dry run can assume versions").hint("deploy them first"));
        }
        let caller = &cx.caller;
        let bytes = documents.iter().map(|document| document.text.len()).sum();
        // Each resource gets an audit record of its own.
        cx.act.discard();
        let set =
            offload(bytes, move || ChangeSet::parse(&documents, target.as_ref())?.with_dropped(&drop)).await;
        let set = set.inspect_err(|error| caller.note_rejection(APPLY, None, error))?;
        let set = ChangeSet { create_only, force, by: caller.id(), ..set };

        let mut acts = Vec::new();
        let outcome = self.apply_with_retries(caller, &set, &assumed, bytes, dry_run, &mut acts).await;
        for (at, act) in acts.iter_mut().enumerate() {
            let applied = outcome.as_ref().ok().and_then(|report| report.get(at));
            // A real change is audited at once. Anything else can be repeated cheaply, so its record is
            // rate-limited.
            if !dry_run && applied.is_some_and(|applied| applied.outcome != Outcome::Unchanged) {
                act.end(None).await;
            } else if let Err(error) = &outcome {
                act.end(Some(error)).await;
            } else {
                act.end_rate_limited(None);
            }
        }
        Ok(AllApplied { applied: outcome? })
    }
}

impl Handle<Get> for Service {
    async fn handle(&self, cx: &mut Context, Get { kind, name }: Get) -> Result<Resource> {
        let kind = kind_named(&kind)?;
        let catalog = cx.catalog.clone();
        cx.check(kind.to_see(&catalog, &name))?;
        self.observe_one(&cx.caller, &catalog, kind, &name).await
    }
}

impl Handle<List> for Service {
    async fn handle(&self, cx: &mut Context, List { kind }: List) -> Result<Resources> {
        let only = kind.as_deref().map(kind_named).transpose()?;
        cx.check(Need::Direct(only.map_or(Action::Connect, |kind| kind.info().to_list)))?;
        self.list_kinds(&cx.caller, only.as_ref().map_or(kinds(), std::slice::from_ref)).await
    }
}

impl Handle<Delete> for Service {
    async fn handle(&self, cx: &mut Context, Delete { kind, name }: Delete) -> Result<Leftovers> {
        let kind = kind_named(&kind)?;
        let catalog = cx.catalog.clone();
        cx.check(kind.to_change(&catalog, &name))?;
        cx.act.set_subject(subject(kind, &name));
        cx.act.add_details(detail::deleted(&catalog, kind.name(), &name));

        // Fail here if this node does not know the resource. The grant may depend on the stored resource, so
        // the leader could otherwise delete one for which it was never checked.
        kind.get(&catalog, &name, self.grid.time_of_day())?;
        let mut leftovers = kind.leftovers(&catalog, &name);
        if kind.name() == BindingSpec::KIND {
            // The deletion itself reports an error.
            leftovers.extend(rollbacks_lost_by_deletion(&catalog, &name).unwrap_or_default());
        }

        let at = self.grid.time_of_day();
        let command =
            Command::Delete { kind: kind.name().to_owned(), name: name.clone(), at, by: cx.caller.id() };
        self.grid.change_resources(command).await?;
        cx.act.add_details(leftovers.clone());
        // The resource is gone, even if a source's replication slot or session cannot be removed.
        cx.act.end(None).await;
        if let Some(source) = catalog.sources().get(&name)
            && kind.name() == SourceSpec::KIND
        {
            self.clean_up_source(&catalog, source).boxed().await?;
        }
        Ok(Leftovers { leftovers })
    }
}

impl Service {
    /// Authorizes and applies a set, and starts over when another request changes one of its resources first.
    /// Fills `acts` with one audit record for each resource, once the set is authorized.
    async fn apply_with_retries(
        &self,
        caller: &Caller,
        set: &ChangeSet,
        assumed: &[AssumedVersion],
        bytes: usize,
        dry_run: bool,
        acts: &mut Vec<Act>,
    ) -> Result<Vec<Applied>> {
        for attempt in 0..MAX_ATTEMPTS {
            // Grants depend on the catalog: another request may have moved a binding to another map.
            let catalog =
                assumed::with_versions(self.grid.catalog(), caller, assumed, self.grid.time_of_day())?;
            set.authorize(&catalog, &|need| caller.check_need(APPLY, need))?;
            if attempt == 0 {
                *acts = begin_acts(caller, set, dry_run)?;
            }
            if let Some(report) =
                self.check_and_commit(caller, set.clone(), catalog, bytes, dry_run, acts).await?
            {
                return Ok(report);
            }
        }
        Err(Error::conflict("other requests keep changing the same resources")
            .hint("nothing was applied: try again"))
    }

    /// Applies an authorized set to a copy of the catalog, and then to the cluster. `bytes` is the size of
    /// its documents. Returns `None`, without a change, if the preview is outdated by then.
    async fn check_and_commit(
        &self,
        caller: &Caller,
        mut set: ChangeSet,
        before: Arc<Catalog>,
        bytes: usize,
        dry_run: bool,
        acts: &mut [Act],
    ) -> Result<Option<Vec<Applied>>> {
        let tokens = issue_tokens(&mut set)?;
        self.request_jobs(&mut set);

        set.at = self.grid.time_of_day();
        let Preview { mut report, after, to_freeze } =
            self.preview_with_recreation(&mut set, &before, bytes).await?;

        self.check_footprint(&before, &after)?;
        self.check_conversions(&set, &before, &after).await?;
        for (act, applied) in acts.iter_mut().zip(&report) {
            act.may_take_effect = !dry_run && applied.outcome != Outcome::Unchanged;
            act.set_details(detail::applied(&after, applied));
            act.add_details(detail::lost_values(&before, &after, applied));
            act.add_details(set.force.then(|| "forced".to_owned()));
        }

        self.check_connectors(caller, &set, &before, &after, dry_run, &mut report).boxed().await?;
        self.check_providers(&after, &mut report).boxed().await;
        self.warn_of_slow_models(&after, &mut report);
        self.warn_of_waiting_labels(&before, &after, &mut report).boxed().await?;
        set.expected = Some(set.resource_versions(&before)?);
        self.prepare_jobs(caller, &mut set, &before, &after).await?;
        stored_rows::warn_of_readers(caller, &set, &before, &after, &mut report)?;
        if dry_run {
            stored_rows::describe_costs(&set, &before, &after, &mut report);
            warn_of_approval(&before, &after, &mut report);
            return Ok(Some(report));
        }

        let outcomes = match self.commit(set, &to_freeze).await? {
            Response::Applied(outcomes) => outcomes,
            Response::Outdated => return Ok(None),
            _ => return Err(Error::internal("unexpected kind of reply to an apply")),
        };

        // An outcome also depends on resources outside the set, such as the alias that a binding follows.
        for ((applied, outcome), token) in report.iter_mut().zip(outcomes).zip(tokens) {
            applied.outcome = outcome;
            applied.token = if outcome == Outcome::Created { token } else { None };
        }

        self.await_applied_connectors(&mut report).await;
        Ok(Some(report))
    }

    /// Previews a set. If that meets a conflict, and the set has empty maps, it is previewed again with the
    /// permission to change anything in those, which it then keeps.
    async fn preview_with_recreation(
        &self,
        set: &mut ChangeSet,
        before: &Arc<Catalog>,
        bytes: usize,
    ) -> Result<Preview> {
        let conflict = match preview(set, before, before, bytes).await {
            Err(error) if error.class == Class::Conflict => error,
            previewed => return previewed,
        };

        // Rows are counted only now, so that other changes need no answer from the partitions.
        let token = fastrand::u64(..);
        let Ok(Some(frozen)) = self.with_empty_maps_frozen(set, before, token).await else {
            return Err(conflict);
        };
        set.freeze = Some(token);
        let previewed = preview(set, before, &frozen, bytes).await?;

        // A map cannot stay frozen until somebody approves.
        if before.needs_approval(&previewed.after) {
            return Err(conflict);
        }
        Ok(previewed)
    }

    /// Proposes a set. The maps that it takes for empty are frozen first, and it is outdated if one of them
    /// has received a row since the preview.
    async fn commit(&self, set: ChangeSet, to_freeze: &[MapId]) -> Result<Response> {
        let Some(token) = set.freeze else { return self.grid.change_resources(Command::Apply(set)).await };

        let response = match self.freeze(to_freeze, token).await {
            Ok(true) => self.grid.change_resources(Command::Apply(set)).await,
            Ok(false) => Ok(Response::Outdated),
            Err(error) => Err(error),
        };
        if !matches!(response, Ok(Response::Applied(_))) {
            self.unfreeze(to_freeze, token).await;
        }
        response
    }

    /// Like [`observe`](Self::observe), with the status of a connector on all nodes.
    pub(crate) async fn observe_one(
        &self,
        caller: &Caller,
        catalog: &Arc<Catalog>,
        kind: &dyn ResourceKind,
        name: &str,
    ) -> Result<Resource> {
        let mut resource = self.observe(caller, catalog, kind, name)?;
        self.observe_connectors(caller, catalog, std::slice::from_mut(&mut resource)).boxed().await?;
        Ok(resource)
    }

    /// A resource as the caller may see it, with its live status: the catalog's, completed with the state
    /// that this node has for models and identity providers.
    pub(crate) fn observe(
        &self,
        caller: &Caller,
        catalog: &Catalog,
        kind: &dyn ResourceKind,
        name: &str,
    ) -> Result<Resource> {
        let resource = kind.get(catalog, name, self.grid.time_of_day())?;
        let status = match kind.name() {
            ModelSpec::KIND => Json::of(&self.observe_model(catalog, name, resource.status.parse()?)?),
            ProviderSpec::KIND => Json::of(&self.observe_provider(name, resource.status.parse()?)),
            _ => resource.status,
        };
        let spec = kind.disclose(name, &resource.spec, &|action| caller.may(action))?;
        Ok(Resource { spec, status, ..resource })
    }

    /// The resources of some kinds that the caller may see.
    pub(crate) async fn list_kinds(
        &self,
        caller: &Caller,
        kinds: &[&'static dyn ResourceKind],
    ) -> Result<Resources> {
        let catalog = self.grid.catalog();
        let mut resources = Vec::new();
        for kind in kinds {
            for name in kind.names(&catalog) {
                if caller.may(kind.to_see(&catalog, name).action()) {
                    resources.push(self.observe(caller, &catalog, *kind, name)?);
                }
            }
        }
        self.observe_connectors(caller, &catalog, &mut resources).boxed().await?;
        Ok(Resources { resources })
    }
}

/// Applies a set to a copy of `base`, and reports how the result differs from `before`. The two catalogs are
/// the same, except that `base` may have frozen maps. `bytes` is the size of the set's documents.
async fn preview(
    set: &ChangeSet,
    before: &Arc<Catalog>,
    base: &Arc<Catalog>,
    bytes: usize,
) -> Result<Preview> {
    let set = set.clone();
    let before = before.clone();
    let base = base.clone();
    let preview = offload(bytes, move || {
        let after = admit(&base, &Command::Apply(set.clone()))?;

        // The report describes the set as it will be applied: after the maps that it takes for empty are
        // frozen.
        let mut to_freeze = Vec::new();
        let mut frozen = before.clone();
        if let Some(token) = set.freeze {
            to_freeze = recreation::to_freeze(&base, &after, token);
            for &map in &to_freeze {
                Arc::make_mut(&mut frozen).apply(&Command::Freeze { map, token })?;
            }
        }

        let mut report = set.report(&frozen, &after, set.at)?;
        if set.force {
            warn_of_lost_rollbacks(&before, &after, &mut report);
            warn_of_alias_evictions(&before, &after, &mut report);
            warn_of_mixed_vectors(&before, &after, &mut report);
        }

        for applied in report.iter_mut().filter(|applied| applied.resource.kind == BindingSpec::KIND) {
            let binding = after.binding(&applied.resource.name)?;
            if applied.outcome != Outcome::Unchanged {
                applied.changes.extend(describe_reasons(&after, binding)?);
            }
            applied.changes.extend(after.revision_log_warning(&before, binding.map));
        }

        Ok(Preview { report, after, to_freeze })
    });
    preview.await
}

/// Tells the user of a dry run that the apply would wait for a second approver.
fn warn_of_approval(before: &Catalog, after: &Catalog, report: &mut [Applied]) {
    if before.needs_approval(after)
        && let Some(applied) = report.iter_mut().rfind(|applied| applied.outcome != Outcome::Unchanged)
    {
        applied.changes.push("the apply would wait for a second approver".to_owned());
    }
}

/// Warns of each binding that can no longer be rolled back. The warning goes to the first changed resource
/// that may have caused it: the binding's map, or a binding of that map.
fn warn_of_lost_rollbacks(before: &Catalog, after: &Catalog, report: &mut [Applied]) {
    for lost in lost_rollbacks(before, after) {
        let map = &lost.binding.spec.map;
        let is_bound =
            |catalog: &Catalog, name: &str| catalog.binding(name).is_ok_and(|peer| peer.spec.map == *map);
        let is_cause = |Resource { kind, name, .. }: &Resource| match kind.as_str() {
            MapSpec::KIND => name == map,
            BindingSpec::KIND => is_bound(before, name) || is_bound(after, name),
            _ => false,
        };
        let mut changed = report.iter_mut().filter(|applied| applied.outcome != Outcome::Unchanged);
        if let Some(applied) = changed.find(|applied| is_cause(&applied.resource)) {
            applied.changes.push(format!("warning: {lost}"));
        }
    }
}

/// Adds a warning to each model whose moved aliases evict revisions (earlier definitions) of bindings. The
/// warning goes to the model, because the bindings that follow the alias need not be in the report.
fn warn_of_alias_evictions(before: &Catalog, after: &Catalog, report: &mut [Applied]) {
    for applied in report.iter_mut().filter(|applied| applied.resource.kind == ModelSpec::KIND) {
        applied.changes.extend(after.alias_eviction_warning(before, &applied.resource.name));
    }
}

/// Warns of each vector column that would mix the vectors of different embedding spaces. The warning goes to
/// the changed binding, or else to the model whose alias it follows.
fn warn_of_mixed_vectors(before: &Catalog, after: &Catalog, report: &mut [Applied]) {
    for mixed in mixed_vectors(before, after) {
        let is_cause = |Resource { kind, name, .. }: &Resource| match kind.as_str() {
            BindingSpec::KIND => *name == mixed.binding.name,
            ModelSpec::KIND => Some(name.as_str()) == mixed.binding.spec.model_name(),
            _ => false,
        };
        if let Some(applied) = report.iter_mut().rfind(|applied| is_cause(&applied.resource)) {
            applied.changes.push(mixed.to_string());
        }
    }
}

/// A resource as the audit log names it.
fn subject(kind: &dyn ResourceKind, name: &str) -> String {
    format!("{} {}", kind.name(), shown_name(name))
}

/// Begins one audit record for each resource.
fn begin_acts(caller: &Caller, set: &ChangeSet, dry_run: bool) -> Result<Vec<Act>> {
    let mode = if dry_run { "dry run of " } else { "" };
    let acts = set.entries()?.into_iter().map(|(kind, definition)| {
        let detail = kind.audit_detail(definition).map(|detail| format!(": {detail}")).unwrap_or_default();
        caller.act(APPLY, &format!("{mode}{}{detail}", subject(kind, &definition.name)))
    });
    Ok(acts.collect())
}

/// Draws a token for each definition whose kind issues them. The set gets only their digests.
fn issue_tokens(set: &mut ChangeSet) -> Result<Vec<Option<AccessToken>>> {
    let mut tokens = Vec::new();
    for definition in &mut set.definitions {
        let token = kind_named(&definition.kind)?.info().issues_token.then(random_token).transpose()?;
        definition.token = token.as_ref().map(AccessToken::digest);
        tokens.push(token);
    }
    Ok(tokens)
}
