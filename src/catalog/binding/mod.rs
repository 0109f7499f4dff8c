//! Bindings as the cluster stores them. A binding says how the rows of a map are scored when they are
//! written: it feeds *features*, computed from a row's columns, to a model, and stores the outputs in *score
//! columns*. It may also have *rules*, which decide an outcome such as `block`.
//!
//! Stored scores and decisions outlive the definition that produced them. So a [`Binding`] also remembers its
//! former definitions, and which columns each has read.
//!
//! - [`quantity`] defines what a score column means, whichever version of the model fills it.
//! - [`revision_log`] keeps the revisions of a binding: every change of its definition makes a new one.
//! - [`rollout`] tries a candidate revision beside the stable one, and then promotes it or rolls it back.
//! - [`shares`] counts outcomes, rules and labels, as a reference for detecting drift.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

pub(crate) mod quantity;
pub(crate) mod revision_log;
pub(crate) mod rollout;
pub(crate) mod shares;

use std::{collections::BTreeMap, ops::RangeInclusive, sync::Arc};

use embergrid_api::resource::binding::{BindingFile, BindingSpec, ModelReference, Target};
use embergrid_types::{BindingId, MapId, Result};
use serde::{Deserialize, Serialize};

use self::{quantity::Quantity, rollout::Candidate};
use crate::model::ModelVersion;

/// The words that precede the rules of a binding in a report of changes. A user needs the grant `read` to see
/// those rules.
pub const RULE_ORDER: &str = "decides new writes by the rules";

/// The most former definitions that a binding remembers.
const MAX_FORMER: usize = 32;

/// A binding as the cluster stores it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Binding {
    /// The id, which is never reused. A definition that changes the meaning of
    /// the scores gets a new one.
    pub id: BindingId,
    /// Its name.
    pub name: String,
    /// Its definition.
    pub spec: BindingSpec,
    /// The number of its definition under this name, from 1. It rises with every change of the spec or of the
    /// model's version.
    pub revision: u32,
    /// The map it scores.
    pub map: MapId,
    /// The model version that the reference in the spec resolves to now; none without a model.
    pub model_version: Option<u32>,
    /// The quantity of each score column. It stays the same when the version changes.
    pub quantities: BTreeMap<String, Quantity>,
    /// For each feature, the lowest and the highest of its model's versions that have read it. Stored scores
    /// outlive the version that computed them, and depend on what that version has read.
    pub read_by: BTreeMap<String, RangeInclusive<u32>>,
    /// For each column, the first and the last revision whose rules have read it. The range ends at
    /// `u32::MAX` while the present rules read it.
    pub read_by_rules: BTreeMap<String, RangeInclusive<u32>>,
    /// The definitions with other ids that it has replaced or served beside, newest first. Rows may still
    /// have their scores.
    pub former: Vec<FormerBinding>,
    /// The revision that a rollback returns to.
    pub previous: Option<u32>,
    /// Whether a promotion or a rollback has chosen its model version.
    pub is_pinned: bool,
    /// The alias that it followed until a promotion or a rollback pinned its version.
    pub left_alias: Option<ModelReference>,
    /// The revision that is tried beside it.
    pub candidate: Option<Arc<Candidate>>,
}

/// A definition of a binding that another has replaced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerBinding {
    /// The binding id that rows record beside its scores.
    pub id: BindingId,
    /// The name of its model; `NAME (removed)` once that is removed.
    pub model: String,
    /// Its score columns, without those that a binding of another name has taken since.
    pub columns: Vec<String>,
    /// The expression or the column of each feature, with the lowest and the highest version that has read
    /// it.
    pub sources: Vec<(String, RangeInclusive<u32>)>,
}

impl Binding {
    /// The first revision of a binding.
    pub fn new(
        id: BindingId,
        file: BindingFile,
        map: MapId,
        quantities: BTreeMap<String, Quantity>,
        model: Option<&ModelVersion>,
    ) -> Self {
        Binding {
            id,
            name: file.name,
            spec: file.spec,
            revision: 1,
            map,
            model_version: None,
            quantities,
            read_by: BTreeMap::new(),
            read_by_rules: BTreeMap::new(),
            former: Vec::new(),
            previous: None,
            is_pinned: false,
            left_alias: None,
            candidate: None,
        }
        .with_version(model)
    }

    /// The name and the version of its model.
    pub fn model(&self) -> Option<(&str, u32)> {
        Some((self.spec.model_name()?, self.model_version?))
    }

    /// The alias that it follows.
    pub(crate) fn alias(&self) -> Option<&ModelReference> {
        self.spec.model.as_ref().filter(|model| matches!(model.target, Target::Alias(_)))
    }

    /// Its spec with the number of its version in place of an alias.
    pub(crate) fn pinned_spec(&self) -> BindingSpec {
        let pin = |(name, version): (&str, u32)| ModelReference {
            name: name.to_owned(),
            target: Target::Version(version),
        };
        BindingSpec { model: self.model().map(pin), ..self.spec.clone() }
    }

    /// Resolves the outputs of a spec to the quantity of each score column, for a version of the model.
    ///
    /// A column keeps the quantity that it has in `before`, the binding's previous definition, unless the
    /// spec names something else for it. Resolving it again would be wrong: in a retrained model, the same
    /// position or output name may stand for another class.
    pub fn resolve_outputs(
        spec: &BindingSpec,
        model: &ModelVersion,
        before: Option<&Binding>,
    ) -> Result<BTreeMap<String, Quantity>> {
        let mut quantities = BTreeMap::new();
        for (column, text) in &spec.outputs {
            let quantity = if let Some(before) = before
                && let Some(held) = before.quantities.get(column)
                && (before.spec.outputs.get(column) == Some(text) || held.to_string() == *text)
            {
                held.clone()
            } else {
                Quantity::select_for(column, text, model)
                    .map_err(|error| error.within(format_args!("[outputs] {column}")))?
            };
            quantities.insert(column.clone(), quantity);
        }
        Ok(quantities)
    }

    /// Returns `next` as the successor of this revision. It inherits the scores that this one has stored.
    pub(crate) fn succeeded_by(&self, mut next: Binding) -> Binding {
        next.adopt_decisions_of(self);
        let former = self.as_former().into_iter().chain(self.former.iter().cloned());
        let former = former.filter(|former| former.id != next.id).take(MAX_FORMER).collect();
        Binding { former, previous: Some(self.revision), ..next }
    }

    /// Makes this binding the owner of the scores that a candidate stores while it serves some rows as a
    /// canary, so that rows keep them after a rollback (protocol rule 57).
    pub(crate) fn adopt_scores_of(&mut self, candidate: &Binding) {
        self.adopt_decisions_of(candidate);
        if candidate.id == self.id {
            self.read_by.clone_from(&candidate.read_by);
        } else if self.former.iter().all(|former| former.id != candidate.id) {
            let former = candidate.as_former().into_iter().chain(self.former.drain(..));
            self.former = former.take(MAX_FORMER).collect();
        }
    }

    /// Remembers the columns that the rules of another revision have read.
    fn adopt_decisions_of(&mut self, other: &Binding) {
        for (column, theirs) in &other.read_by_rules {
            // A range that is still open ends with the other revision.
            let first = *theirs.start();
            let last = if *theirs.end() == u32::MAX { other.revision } else { *theirs.end() };

            let ours = self.read_by_rules.entry(column.clone()).or_insert(first..=last);
            *ours = first.min(*ours.start())..=last.max(*ours.end());
        }
    }

    /// The record that a successor keeps of this definition. `None` without a model: then there are no
    /// scores.
    fn as_former(&self) -> Option<FormerBinding> {
        let model = self.spec.model_name()?;

        let mut sources = Vec::with_capacity(self.read_by.len());
        for (feature, versions) in &self.read_by {
            // A feature without an expression is the column of the same name.
            let source = self.spec.features.get(feature).unwrap_or(feature);
            sources.push((source.clone(), versions.clone()));
        }

        let columns = self.spec.outputs.keys().cloned().collect();
        Some(FormerBinding { id: self.id, model: model.to_owned(), columns, sources })
    }

    /// Whether another definition computes the same features for the same model, in whichever version, and
    /// stores the same quantities. It may add expressions for features that no version has read: no stored
    /// score depends on them.
    pub(crate) fn has_meaning_of(&self, spec: &BindingSpec, quantities: &BTreeMap<String, Quantity>) -> bool {
        let is_unchanged = |name: &String| self.spec.features.get(name) == spec.features.get(name);
        self.spec.model_name() == spec.model_name()
            && self.spec.features.keys().chain(self.read_by.keys()).all(is_unchanged)
            && self.quantities == *quantities
    }

    /// The binding with another version of its model.
    pub(crate) fn with_version(mut self, model: Option<&ModelVersion>) -> Self {
        let Some(model) = model else { return self };
        let version = model.version;
        for feature in model.inputs.iter().flat_map(|input| &input.features) {
            let versions = self.read_by.entry(feature.clone()).or_insert(version..=version);
            *versions = version.min(*versions.start())..=version.max(*versions.end());
        }
        Binding { model_version: Some(version), ..self }
    }
}
