//! Presents a pending change to a user: its summary, and the difference that it makes to each resource.

use std::collections::BTreeMap;

use embergrid_api::{
    admin::Done,
    report::change::{ChangeSummary, ResourceDifference},
    resource::{Json, Resource, binding::BindingSpec, diff, map::MapSpec, toml_file},
};
use embergrid_types::Result;
use serde::Serialize;

use super::{
    PendingChange,
    serving::{Difference, Serving, ServingBinding, ServingCandidate, ServingMap, ServingRevision},
};
use crate::{access::user::Action, command::Command};

/// A map as a diff shows it.
#[derive(Serialize)]
struct ShownMap<'a> {
    #[serde(flatten)]
    spec: &'a MapSpec,
    /// One text, because a diff compares arrays as sets, and a name can be dropped twice.
    #[serde(skip_serializing_if = "Option::is_none")]
    dropped_columns: Option<String>,
}

/// A revision of a binding as a diff shows it: its spec, and what a diff of specs would miss.
#[derive(Serialize)]
struct ShownRevision {
    #[serde(flatten)]
    spec: BindingSpec,
    /// The version that an alias resolves to.
    model_version: Option<String>,
    /// The meaning of each score column.
    holds: BTreeMap<String, String>,
    /// A diff compares arrays as sets, and the first rule that is true decides.
    rule_order: Option<String>,
    /// The stage of the binding's candidate.
    candidate: Option<String>,
}

impl PendingChange {
    /// The change in brief, for a user who `may` perform some actions.
    pub fn summary(&self, may: &dyn Fn(Action<'_>) -> bool) -> ChangeSummary {
        let maps = self.impact.maps.iter().filter(|map| may(Action::Describe(map)));
        let resources = self.readable(may).map(|Difference { kind, name, .. }| format!("{kind} {name}"));
        ChangeSummary {
            change: self.number,
            author: self.author_name.clone(),
            proposed_at: self.at.to_string(),
            request: self.request(),
            maps: maps.cloned().collect(),
            resources: resources.collect(),
        }
    }

    /// The difference of each resource whose map the user `may` read.
    ///
    /// # Errors
    /// `internal` if a definition cannot be printed.
    pub fn differences(&self, may: &dyn Fn(Action<'_>) -> bool) -> Result<Vec<ResourceDifference>> {
        self.readable(may).map(Difference::report).collect()
    }

    fn readable(&self, may: &dyn Fn(Action<'_>) -> bool) -> impl Iterator<Item = &Difference> {
        let is_readable = |difference: &&Difference| difference.maps().all(|map| may(Action::Read(map)));
        self.impact.differences.iter().filter(is_readable)
    }

    /// What the author has asked for. It does not name the resources of an apply, because some of them may
    /// belong to maps that the reader has no grant for.
    pub(crate) fn request(&self) -> String {
        let (request, is_forced) = match &self.command {
            Command::Apply(set) if set.definitions.len() == 1 => ("apply".to_owned(), set.force),
            Command::Apply(set) => (format!("apply of {} resources", set.definitions.len()), set.force),
            Command::AddModel { version, force, .. } => {
                (format!("deploy of {}@{} with an alias", version.name, version.version), *force)
            }
            Command::Rollout(rollout) => (rollout.change.to_string(), rollout.force),
            Command::Delete { kind, .. } => (format!("delete {kind}"), false),
            _ => ("another request".to_owned(), false),
        };
        let request = match &self.command {
            Command::Apply(set) if !set.dropped.is_empty() => format!("{request} --drop"),
            _ => request,
        };
        if is_forced { format!("{request} --force") } else { request }
    }
}

impl ServingMap {
    fn show(&self) -> Json {
        let dropped_columns = if self.dropped.is_empty() { None } else { Some(self.dropped.join(", ")) };
        Json::of(&ShownMap { spec: &self.spec, dropped_columns })
    }
}

impl Difference {
    fn report(&self) -> Result<ResourceDifference> {
        // The new side of a binding is its candidate, if it has one. So the approver of each step of a
        // rollout sees all that the candidate changes, and not only its share of the traffic.
        let before = self.before.as_ref().map(|side| match side {
            Serving::Map(map) => map.show(),
            Serving::Binding(binding) => binding.show(&binding.stable),
        });
        let after = match &self.after {
            Some(Serving::Map(map)) => map.show(),
            Some(Serving::Binding(binding)) => binding.show(binding.newest()),
            None => Json::of(&Done {}),
        };

        Ok(ResourceDifference {
            kind: self.kind.clone(),
            name: self.name.clone(),
            diff: diff(before.as_ref(), &after)?,
            file: self.file_to_backtest()?,
        })
    }

    /// The binding file of the revision that would serve beside the stable one or in its place.
    fn file_to_backtest(&self) -> Result<Option<String>> {
        let (Some(Serving::Binding(before)), Some(Serving::Binding(after))) = (&self.before, &self.after)
        else {
            return Ok(None);
        };
        let spec = after.newest().pinned_spec();
        if spec == before.stable.pinned_spec() {
            return Ok(None);
        }

        let kind = self.kind.clone();
        let name = self.name.clone();
        toml_file(&[Resource { kind, name, spec: Json::of(&spec), status: Json::of(&Done {}) }]).map(Some)
    }
}

impl ServingBinding {
    /// The candidate, or else the stable revision.
    fn newest(&self) -> &ServingRevision {
        self.candidate.as_ref().map_or(&self.stable, |candidate| &candidate.revision)
    }

    /// One of its revisions, for a diff.
    fn show(&self, revision: &ServingRevision) -> Json {
        // A candidate names its version by number. That is no difference from an alias of the same version.
        let mut spec = revision.spec.clone();
        if revision.model == self.stable.model {
            spec.model.clone_from(&self.stable.spec.model);
        }

        let model_version = revision.model.as_ref().map(|model| {
            let deployer = model.provenance.as_ref().and_then(|provenance| provenance.by.as_ref());
            let deployer = deployer.map(|user| format!(", deployed by {user}")).unwrap_or_default();
            format!("{} ({}){deployer}", model.version, model.digest)
        });
        let holds = revision.quantities.iter().map(|(column, held)| (column.clone(), held.to_string()));
        let rule_order = spec.decision.as_ref().map(|decision| {
            decision.rules.iter().map(|rule| rule.name.as_str()).collect::<Vec<_>>().join(", ")
        });
        let candidate = self.candidate.as_ref().map(ServingCandidate::stage);
        Json::of(&ShownRevision { spec, model_version, holds: holds.collect(), rule_order, candidate })
    }
}

impl ServingCandidate {
    fn stage(&self) -> String {
        let by = self.by.as_ref().map(|column| format!(" by {column}")).unwrap_or_default();
        match self.percent {
            Some(percent) => format!("canary for {percent}{by}"),
            None => format!("guarded rollout{by}, up to its promotion"),
        }
    }
}
