//! Carries the sections that `init` does not generate, such as `[decision]`, over from earlier definitions of
//! a binding.
//!
//! A binding says how a map is scored with a model, and users add sections to it by hand. Without this step,
//! applying the file for a new model version would drop them.

use std::collections::BTreeMap;

use embergrid_api::resource::{
    Json,
    binding::{BindingFile, BindingSpec},
    toml_section,
};
use embergrid_types::Result;
use serde::de::IgnoredAny;

use super::{existing::Document, files::Sketch};

/// The tables that depend on the model's version.
const GENERATED: [&str; 2] = ["features", "outputs"];

/// Appends the sections that a binding file lacks, from the latest file or else from the cluster. The result
/// is then a new file.
pub(super) fn carry_over(sketch: &Sketch<'_>, binding: Document) -> Result<Document> {
    let parse = |file: &Document| BindingFile::parse(&file.path.to_string_lossy(), &file.text);
    let own = parse(&binding)?;
    let latest = sketch.existing.binding.as_ref().map(parse).transpose()?;

    let mut lacking = BTreeMap::new();
    for earlier in
        sketch.existing.applied.get(&own.name).into_iter().chain(latest.as_ref().map(|file| &file.spec))
    {
        lacking.extend(sections(earlier)?);
    }
    for name in sections(&own.spec)?.keys() {
        lacking.remove(name);
    }
    if lacking.is_empty() {
        return Ok(binding);
    }

    // The sections follow the form of the file: `[binding.NAME.decision]`, or `[decision]` in a shorthand.
    let prefix = if has_header(&binding.text) { format!("binding.{}.", own.name) } else { String::new() };
    let mut text = binding.text;
    for (name, section) in &lacking {
        text.push_str("\n# Kept from the binding's earlier definition.\n");
        text.push_str(&toml_section(&format!("{prefix}{name}"), section)?);
    }
    Ok(Document { path: sketch.path(sketch.map, "binding.toml"), text, is_new: true })
}

/// Whether a binding file has its keys in a table `[binding.NAME]`.
fn has_header(text: &str) -> bool {
    text.parse::<toml::Table>().is_ok_and(|root| root.contains_key("binding"))
}

/// The tables of a binding that `init` does not generate, by name.
fn sections(spec: &BindingSpec) -> Result<BTreeMap<String, Json>> {
    let is_table = |value: &Json| value.parse::<BTreeMap<String, IgnoredAny>>().is_ok();
    let mut members: BTreeMap<String, Json> = Json::of(spec).parse()?;
    members.retain(|name, value| is_table(value) && !GENERATED.contains(&name.as_str()));
    Ok(members)
}
