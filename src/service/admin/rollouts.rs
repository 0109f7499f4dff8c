//! Shadow, canary, promote, rollback, and the revision log of a binding.

use std::sync::Arc;

use futures_util::FutureExt;

use crate::{Caller, Service, audit::detail, guards, offload::offload};
use embergrid_base::{
    report::revisions::RevisionLog,
    resource::{
        Applied, Json, Spec,
        binding::BindingSpec,
        rollout::{CandidateSource, RolloutAction},
    },
    types::{Error, Result, shown_name},
};
use embergrid_core::{
    binding::admit,
    catalog::{Action, Binding, Catalog, GuardVerdict, RULE_ORDER, Response, kind_named},
};

const CONTROL: &str = "Admin/ControlRollout";
const REVISIONS: &str = "Admin/BindingRevisions";

impl Service {
    /// Changes which revision of a binding serves. It takes `admin` on the map, `read` to define a candidate or the column of a
    /// canary, and `predict` for a candidate with another model.
    /// With `revision`, it acts only if that is the candidate, or the stable revision of a binding without one.
    ///
    /// # Errors
    /// `invalid` for a candidate that does not fit; `conflict` if the binding is in another state than the action needs.
    pub async fn control_rollout(
        &self,
        caller: &Caller,
        name: &str,
        action: RolloutAction,
        revision: Option<u32>,
    ) -> Result<Applied> {
        let catalog = self.grid.catalog();
        let binding = self.find_binding(caller, CONTROL, &catalog, name)?.clone();
        let subject = format!("binding {name}, revision {}: {action}", binding.newest_revision());
        let act = caller.begin_indirect(CONTROL, Action::Define(&binding.spec.map), &subject)?;
        let (service, caller, now) = (self.clone(), caller.clone(), self.grid.time_of_day());
        let bytes = match &action {
            RolloutAction::Shadow(CandidateSource::File(text)) => text.len(),
            _ => 0,
        };
        let preview = offload(bytes, move || {
            check_revision(&binding, revision)?;
            let read = Action::Read(&binding.spec.map);
            if matches!(action, RolloutAction::Shadow(_) | RolloutAction::Canary { by: Some(_), .. }) {
                caller.check(CONTROL, read)?;
            }
            if let RolloutAction::Shadow(source) = &action {
                caller.check_candidate(CONTROL, &binding, source)?;
            }
            let adds_candidate = matches!(action, RolloutAction::Shadow(_));
            let command = binding.command(action, now);
            let after = admit(&catalog, &command)?;
            if adds_candidate {
                service.check_footprint(&catalog, &after)?;
            }
            let mut report = kind_named(BindingSpec::KIND)?.report(&catalog, &after, &binding.name, now)?;
            report.resource.spec = caller.disclose_binding(&binding.name, &report.resource.spec)?;
            report.changes.extend(after.revision_log_warning(&catalog, binding.map));
            if !caller.may(read) {
                report.diff.clear();
                report.changes.retain(|change| !change.contains(RULE_ORDER));
            }
            Ok((command, report, detail::revisions(&after, &binding.name)))
        });
        let work = async {
            let (command, report, revisions) = preview.await?;
            match self.grid.propose(command).await? {
                // No retry: after a guard's rollback, the user's would hit the stable revision.
                Response::Outdated => Err(outdated(name, "has just changed")),
                _ => Ok((report, revisions)),
            }
        };
        Ok(self.perform_detailed(act, work.boxed(), &|(_, revisions)| revisions.clone()).await?.0)
    }

    /// The last revisions of a binding. It takes `read` or `admin` on the map; their expressions take `read`.
    /// Revisions outlive the binding: if its name has been on several maps, they are those of `map`, or of the last one that the caller has a grant for.
    pub async fn binding_revisions(
        &self,
        caller: &Caller,
        name: &str,
        map: Option<&str>,
    ) -> Result<RevisionLog> {
        let catalog = self.grid.catalog();
        caller.check(REVISIONS, Action::Connect)?;
        let is_granted = |map: &str| caller.may(Action::Define(map)) || caller.may(Action::Read(map));
        let last =
            || catalog.maps_of_revisions(name).map(|map| map.name.as_str()).find(|map| is_granted(map));
        let map = match map.or_else(last) {
            Some(map) => {
                if !is_granted(map) {
                    caller.check(REVISIONS, Action::Read(map))?;
                }
                catalog.map(map)?.id
            }
            None => {
                let binding = self.find_binding(caller, REVISIONS, &catalog, name)?;
                caller.check_indirect(REVISIONS, Action::Read(&binding.spec.map)).map(|()| binding.map)?
            }
        };
        let mut log = catalog.revision_log(map, name);
        for revision in &mut log.revisions {
            revision.spec = caller.disclose_binding(name, &revision.spec)?;
        }
        if let Some((candidate, newest)) = catalog
            .candidate(name)
            .filter(|candidate| candidate.binding.map == map)
            .zip(log.revisions.last_mut())
            && let Some(GuardVerdict::Wait(awaited)) = guards::judge(&self.grid, candidate).boxed().await
        {
            newest.event += &format!("; waits for {awaited}");
        }
        Ok(log)
    }

    /// The binding that a call names. The grant for its map is yet to be checked.
    pub(crate) fn find_binding<'a>(
        &self,
        caller: &Caller,
        call: &'static str,
        catalog: &'a Catalog,
        name: &str,
    ) -> Result<&'a Arc<Binding>> {
        caller.check(call, Action::Connect)?;
        let found = catalog
            .binding(name)
            .inspect_err(|error| caller.note_refusal(call, Some(shown_name(name)), error));
        found.map_err(|error| self.disclose(caller, error))
    }
}

impl Caller {
    fn disclose_binding(&self, name: &str, spec: &Json) -> Result<Json> {
        kind_named(BindingSpec::KIND)?.disclose(name, spec, &|action| self.may(action))
    }

    /// Checks the grant `predict` for a candidate whose model the binding does not run yet.
    pub(crate) fn check_candidate(
        &self,
        call: &'static str,
        binding: &Binding,
        source: &CandidateSource,
    ) -> Result<()> {
        let spec = binding.candidate_spec(source)?;
        let other = spec.model_name().filter(|model| Some(*model) != binding.spec.model_name());
        other.map_or(Ok(()), |model| self.check(call, Action::Predict(model)))
    }
}

fn check_revision(binding: &Binding, expected: Option<u32>) -> Result<()> {
    let newest = binding.newest_revision();
    match expected {
        Some(other) if other != newest => {
            Err(outdated(&binding.name, &format!("is at revision {newest}, not {other}")))
        }
        _ => Ok(()),
    }
}

fn outdated(name: &str, state: &str) -> Error {
    Error::conflict(format!("the binding `{name}` {state}"))
        .hint(format!("nothing was done: see `embergrid binding revisions {name}`"))
}
