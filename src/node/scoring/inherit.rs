//! A file without a manifest inherits the description of the version before it.
//!
//! What the file itself says wins: the names of its features, and the order of its classes.

use super::{Signature, element_kind, find_feature, signature::declared_width};
use embergrid_base::types::{Error, Result};
use embergrid_core::catalog::{ElementKind, InputFile, InputSignature, ModelVersion, NullPolicy};
use embergrid_engine::{Labels, Model, Port};

impl Signature {
    /// The signature of `model` with the features, nulls and labels of `before`.
    ///
    /// Fails if an input whose features the file does not name has another width now.
    pub fn inherited(model: &Model, before: &ModelVersion) -> Result<Signature> {
        // The only input is the same one, whatever an exporter calls it.
        let is_only = before.inputs.len() == 1 && model.inputs().len() == 1;
        let inputs = model.inputs().iter().filter_map(|port| {
            let old = before.inputs.iter().find(|old| is_only || old.name == port.name)?;
            Some(input(port, &model.summary().features, old, before.version))
        });
        let mut signature = Signature::described(model, &inputs.collect::<Result<Vec<_>>>()?, &[])?;
        for (output, port) in signature.outputs.iter_mut().zip(model.outputs()) {
            let Some(old) = before.outputs.iter().find(|old| old.name == output.name) else { continue };
            if is_numbered(port) && old.elements.len() == output.elements.len() {
                output.elements.clone_from(&old.elements);
            }
        }
        Ok(signature)
    }
}

/// Whether the file knows the elements of an output by their positions alone.
fn is_numbered(port: &Port) -> bool {
    match &port.labels {
        Some(Labels::Ints(labels)) => labels.iter().copied().eq(0..labels.len() as i64),
        Some(Labels::Strings(_)) => false,
        None => true,
    }
}

/// `named` are the features as the file names them; empty if it does not.
fn input(port: &Port, named: &[String], old: &InputSignature, version: u32) -> Result<InputFile> {
    let width = declared_width(port)?.unwrap_or(old.width);
    if named.is_empty() && width != old.width {
        return Err(Error::invalid(format!(
            "input `{}` takes {width} elements a row, and took {} in version {version}",
            port.name, old.width
        ))
        .hint("add a manifest that lists its features; `embergrid init` writes one"));
    }
    let known = || old.features.iter().map(String::as_str);
    let column = |name: &String| find_feature(name, known()).map_or(name, |at| &old.features[at]).clone();
    let kind = element_kind(port)?;
    Ok(InputFile {
        name: port.name.clone(),
        kind,
        features: if named.is_empty() { old.features.clone() } else { named.iter().map(column).collect() },
        null: if matches!(kind, ElementKind::F32 | ElementKind::F64) { old.null } else { NullPolicy::Reject },
        missing: old.missing.clone().filter(|_| kind == ElementKind::Str),
    })
}
