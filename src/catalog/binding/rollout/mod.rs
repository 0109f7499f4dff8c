//! Rollouts, which change a binding (the model and the rules that score a map's rows) gradually. A candidate
//! revision is tried beside the stable one, and then promoted or rolled back (protocol rules 80 and 81).
//!
//! As a *shadow*, the [`Candidate`] is only compared with the stable revision, and serves no row. As a
//! *canary*, it serves a percentage of the entities (the subjects of rows, such as cards). Every change is a
//! [`RolloutCommand`], which comes from a user or from the [`guard`]s that judge each step.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

pub(crate) mod guard;
pub mod jackknife;
pub(crate) mod losses;
pub(crate) mod outcome;

use std::{collections::BTreeSet, fmt, sync::Arc};

use embergrid_api::resource::{
    binding::{BindingFile, BindingSpec},
    rollout::{CandidateSource, CandidateStatus, Percent, RolloutAction, RolloutSpec},
};
use embergrid_types::{Error, Result, Timestamp};
use serde::{Deserialize, Serialize};

use super::Binding;
use crate::{access::user::UserId, command::Command, resource::syntaxes, state::Catalog};

/// A revision that is tried beside the stable one. A map has at most one, so that a difference has one cause.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Candidate {
    /// Its definition, with a pinned version and without former definitions: see [`Catalog::with_promoted`].
    pub binding: Arc<Binding>,
    /// The outcomes that the rules of the stable revision have, and its own lack.
    pub abolished: BTreeSet<String>,
    /// The number of the step, which rises with every change of the fields below. Guards count the rows of
    /// one step.
    pub step: u32,
    /// The part of the entities that it serves.
    pub percent: Percent,
    /// The column that names a row's entity. If there is none, the entity is the key's affinity (the part of
    /// the key that selects the partition), or else the whole key.
    pub by: Option<String>,
    /// The plan of the guarded rollout that is in progress.
    pub plan: Option<RolloutSpec>,
    /// The start of the step.
    pub since: Timestamp,
}

impl Candidate {
    pub(crate) fn status(&self) -> CandidateStatus {
        CandidateStatus {
            revision: self.binding.revision,
            model: self.binding.spec.model.as_ref().map(ToString::to_string),
            percent: self.percent,
            by: self.by.clone(),
            guarded: self.plan.is_some(),
            since: self.since.to_string(),
        }
    }
}

/// Its stage: `shadow`, or `canary for 5 %`.
impl fmt::Display for Candidate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let guarded = if self.plan.is_some() { "guarded " } else { "" };
        match self.percent {
            Percent::ZERO => write!(f, "{guarded}shadow"),
            percent => write!(f, "{guarded}canary for {percent}"),
        }
    }
}

/// A change of the revisions that serve under a binding's name.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RolloutCommand {
    /// The binding's name.
    pub binding: String,
    /// Compare-and-set: the revision of the candidate, or of the stable one if there is none.
    pub revision: u32,
    /// The change.
    pub change: RolloutChange,
    /// The present time.
    pub at: Timestamp,
    /// Whether another model version may begin to fill a vector column.
    pub force: bool,
    /// The user who asks for it; none for the guards, and in a cluster without users.
    pub by: Option<UserId>,
}

/// The change of a [`RolloutCommand`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RolloutChange {
    /// A user's request.
    Action(RolloutAction),
    /// The guards end a step.
    Verdict {
        /// Compare-and-set: the step whose rows were counted.
        step: u32,
        /// Whether the rollout advances. Otherwise it is rolled back.
        has_passed: bool,
        /// The evidence, for the revision log and the audit log.
        figures: String,
    },
}

/// As the audit log records it.
impl fmt::Display for RolloutChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RolloutChange::Action(action) => action.fmt(f),
            RolloutChange::Verdict { has_passed: true, figures, .. } => write!(f, "passed: {figures}"),
            RolloutChange::Verdict { figures, .. } => write!(f, "rolled back: {figures}"),
        }
    }
}

impl Binding {
    /// The revision that a rollout acts on: the candidate, or else the stable one.
    pub fn newest_revision(&self) -> u32 {
        self.candidate.as_ref().map_or(self.revision, |candidate| candidate.binding.revision)
    }

    /// The outcomes of its rules and of `otherwise`.
    pub(crate) fn outcomes(&self) -> BTreeSet<String> {
        let Some(decision) = &self.spec.decision else { return BTreeSet::new() };
        decision.rules.iter().map(|rule| &rule.then).chain([&decision.otherwise]).cloned().collect()
    }

    /// Whether another revision has the same model version, and the same spec but for `rules`, `otherwise`
    /// and `fallback`.
    pub fn differs_only_in_rules(&self, other: &Binding) -> bool {
        differ_only_in_rules(self.pinned_spec(), other.pinned_spec())
    }

    /// The command for a user's request, which fails if another revision has come or gone meanwhile.
    pub fn command(&self, action: RolloutAction, at: Timestamp) -> Command {
        self.command_with(action, at, false, None)
    }

    /// Like [`command`](Self::command), with values for [`force`](RolloutCommand::force) and
    /// [`by`](RolloutCommand::by).
    pub fn command_with(
        &self,
        action: RolloutAction,
        at: Timestamp,
        force: bool,
        by: Option<UserId>,
    ) -> Command {
        let binding = self.name.clone();
        let revision = self.newest_revision();
        Command::Rollout(RolloutCommand {
            binding,
            revision,
            change: RolloutChange::Action(action),
            at,
            force,
            by,
        })
    }

    /// The spec of a candidate for it.
    ///
    /// # Errors
    /// `invalid` for an error in the file, the file of another binding, or a model for a binding that has
    /// only rules.
    pub fn candidate_spec(&self, source: &CandidateSource) -> Result<BindingSpec> {
        match source {
            CandidateSource::Model(_) if self.spec.model.is_none() => {
                Err(Error::invalid(format!("the binding `{}` has only rules", self.name))
                    .hint("give a file with other rules, or add the model with `embergrid binding apply`"))
            }
            CandidateSource::Model(model) => {
                Ok(BindingSpec { model: Some(model.clone()), ..self.spec.clone() })
            }
            CandidateSource::File(text) => {
                Ok(BindingFile::pick("the candidate's file", text, &self.name, &syntaxes())?.spec)
            }
        }
    }
}

/// Whether two specs have rules, and are the same but for `rules`, `otherwise` and `fallback`.
pub(crate) fn differ_only_in_rules(one: BindingSpec, other: BindingSpec) -> bool {
    let without_rules = |mut spec: BindingSpec| {
        let decision = spec.decision.as_mut()?;
        decision.rules = Default::default();
        decision.otherwise = Default::default();
        decision.fallback = Default::default();
        Some(spec)
    };
    let Some(one) = without_rules(one) else { return false };
    without_rules(other) == Some(one)
}

impl Catalog {
    /// The candidate of the binding of this name.
    pub fn candidate(&self, name: &str) -> Option<&Arc<Candidate>> {
        self.stored.bindings.get(name)?.candidate.as_ref()
    }

    /// A warning for each alias of a model that has moved since `before`, and that a binding followed until
    /// it was pinned. It does not name the binding, for which the user may have no grant.
    pub fn unfollowed_moves(&self, before: &Catalog, model: &str) -> Vec<String> {
        let mut moved = BTreeSet::new();
        for binding in self.bindings() {
            if let Some(alias) = &binding.left_alias
                && alias.name == model
                && before.resolve(alias).ok() != self.resolve(alias).ok()
            {
                moved.insert(alias);
            }
        }

        let warning = |alias| {
            format!(
                "a binding no longer follows `{alias}`, because a promotion or a rollback has pinned \
                 its version: see `embergrid binding list`"
            )
        };
        moved.into_iter().map(warning).collect()
    }

    /// A copy of the catalog in which `candidate` has replaced the binding `stable`.
    pub fn with_promoted(&self, stable: &Binding, candidate: &Binding) -> Catalog {
        let successor = stable.succeeded_by(candidate.clone());
        let mut promoted = self.clone();
        promoted.stored.bindings.insert(stable.name.clone(), Arc::new(successor));
        promoted
    }
}
