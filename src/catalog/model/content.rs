//! Finds the version of a model or a processor that a file names by its content.
//!
//! Several versions may have the same content, for example if an old model was deployed again. The version
//! that the alias or the binding names already is then preferred, so that applying a file again changes
//! nothing. Otherwise the highest is taken.

use embergrid_api::resource::{
    binding::{BindingSpec, Target},
    version::ContentName,
};
use embergrid_types::{Error, Result};

use crate::state::Catalog;

impl Catalog {
    /// The number of a version of the model `name` that has this fingerprint.
    pub(crate) fn model_version_with(
        &self,
        name: &str,
        content: ContentName,
        preferred: Option<u32>,
    ) -> Result<u32> {
        let versions = self.models().get(name).into_iter().flat_map(|model| model.versions.values());
        let matching = versions.filter(|version| version.fingerprint() == content.0);
        choose(matching.map(|version| version.version), preferred)
            .ok_or_else(|| absent("model", name, content))
    }

    /// The number of a version of the processor `name` whose module has this digest.
    pub(crate) fn processor_version_with(
        &self,
        name: &str,
        content: ContentName,
        preferred: Option<u32>,
    ) -> Result<u32> {
        let versions = self.processors().versions();
        let matching = versions.filter(|version| version.name == name && version.module.digest == content.0);
        choose(matching.map(|version| version.version), preferred)
            .ok_or_else(|| absent("processor", name, content))
    }

    /// A spec for the binding `name`, with a version's number in place of its content name.
    pub(crate) fn with_version_number(&self, name: &str, mut spec: BindingSpec) -> Result<BindingSpec> {
        if let Some(model) = &mut spec.model
            && let Target::Content(content) = model.target
        {
            let present = self.binding(name).ok().and_then(|binding| binding.model_version);
            model.target = Target::Version(self.model_version_with(&model.name, content, present)?);
        }
        Ok(spec)
    }
}

/// `preferred` if it is among the numbers, or else the highest.
fn choose(numbers: impl Iterator<Item = u32>, preferred: Option<u32>) -> Option<u32> {
    numbers.max_by_key(|number| (Some(*number) == preferred, *number))
}

fn absent(kind: &str, name: &str, content: ContentName) -> Error {
    Error::not_found(format!("the {kind} `{name}` has no version `{content}`")).hint(format!(
        "apply the whole directory of the export, which must have its files in `{kind}s/{name}/{}`",
        content.0
    ))
}
