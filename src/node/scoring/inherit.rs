//! Derives the signature of a model file that is deployed without a manifest, from the previous version.
//!
//! A manifest is the file that names the features of a model's inputs, and the labels of its outputs. The
//! signature is the resulting description in the catalog.
//!
//! Feature names in the file take precedence. Labels are inherited only by an identical file: after
//! retraining, the same number may stand for another class.

use embergrid_catalog::{ElementKind, InputFile, InputSignature, ModelVersion, NullPolicy, Rewrite};
use embergrid_engine::{Model, Port};
use embergrid_types::{Digest, Error, Result};

use super::{
    Signature, element_kind, find_feature,
    shape::{declared_width, fits},
};

impl Signature {
    /// The signature of `model`, with the features and null policies of `before`. `digest` is that of its
    /// file.
    ///
    /// Fails if the width of an input has changed and the file does not name its features, or if the graph of
    /// `before` was rewritten to include pre- or postprocessing.
    pub fn inherited(model: &Model, digest: Digest, before: &ModelVersion) -> Result<Signature> {
        if before.rewrite != Rewrite::None {
            return Err(Error::invalid(format!(
                "version {} has a tokenizer, an image decoder, pooling or an activation, which a bare file \
                 does not inherit",
                before.version
            ))
            .hint("deploy a directory with a manifest"));
        }

        // A sole input matches whatever its name, because exporters name it differently.
        let is_only = before.inputs.len() == 1 && model.inputs().len() == 1;
        let inputs = model.inputs().iter().filter_map(|port| {
            let old = before.inputs.iter().find(|old| is_only || old.name == port.name)?;
            Some(input(port, &model.summary().features, old, before.version))
        });
        let mut signature = Signature::described(model, &inputs.collect::<Result<Vec<_>>>()?, &[])?;
        if digest == before.digest {
            signature.outputs.clone_from(&before.outputs);
        }
        Ok(signature)
    }
}

/// Describes the input `port` after `old`, the same input in `version`. `named` are the features as the file
/// names them; empty if it does not.
fn input(port: &Port, named: &[String], old: &InputSignature, version: u32) -> Result<InputFile> {
    let width = declared_width(port)?.unwrap_or(old.width);
    if named.is_empty() && width != old.width {
        return Err(Error::invalid(format!(
            "input `{}` takes {width} elements per row, but took {} in version {version}",
            port.name, old.width
        ))
        .hint("add a manifest that lists its features; `embergrid init` writes one"));
    }

    let known = || old.features.iter().map(String::as_str);
    let column = |name: &String| find_feature(name, known()).map_or(name, |at| &old.features[at]).clone();
    let kind = element_kind(port)?;

    // The same width in another shape would give the features another meaning, so several dimensions must
    // stay as they were.
    let is_flat = old.shape.is_empty();
    let shape =
        if is_flat && named.is_empty() && fits(port, &[width]) { vec![width] } else { old.shape.clone() };

    Ok(InputFile {
        shape,
        name: port.name.clone(),
        kind,
        features: if named.is_empty() { old.features.clone() } else { named.iter().map(column).collect() },
        null: if matches!(kind, ElementKind::F32 | ElementKind::F64) { old.null } else { NullPolicy::Reject },
        missing: if kind == ElementKind::Str { old.missing.clone() } else { None },
    })
}
