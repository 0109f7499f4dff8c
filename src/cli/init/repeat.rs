//! Recognises a model that `embergrid init` has seen before.
//!
//! A release job may be retried, in the same directory or in a fresh one. If the second run wrote another
//! version of the same model, a rollback would return to that model.

use std::{fs, path::Path};

use embergrid_catalog::Manifest;
use embergrid_engine::Model;
use embergrid_types::Result;

use super::{existing::InCluster, files::Sketch, pretrained::TOKENIZER, trial::model_version};

/// Whether the model is the same as the latest version in each place that has it: the cluster and the output
/// directory.
pub(super) fn is_repeat(sketch: &Sketch<'_>, model: &Model) -> Result<bool> {
    if sketch.existing.version == 0 {
        return Ok(false);
    }

    let repeated = Sketch { is_repeat: true, ..*sketch };
    match &sketch.existing.in_cluster {
        InCluster::Unused => is_written(&repeated),
        InCluster::Deployed(latest) => {
            if !model_version(&repeated, model)?.is_described_by(latest) {
                return Ok(false);
            }
            if repeated.version_path().exists() { is_written(&repeated) } else { Ok(true) }
        }
        InCluster::Removed => Ok(false),
    }
}

/// Whether the version's directory has the files that `init` would write. Comments in the manifest may
/// differ, because they say where the features came from.
fn is_written(sketch: &Sketch<'_>) -> Result<bool> {
    let dir = sketch.version_path();
    let manifest = Manifest::parse("the manifest", &sketch.manifest())?;
    let text = fs::read_to_string(dir.join("manifest.toml")).unwrap_or_default();
    if !Manifest::parse("the manifest", &text).is_ok_and(|written| written == manifest) {
        return Ok(false);
    }

    let tokenizer = sketch.pretrained.and_then(|pretrained| pretrained.tokenizer.as_deref());
    Ok(has_content(&dir.join(&manifest.file), sketch.model_bytes)
        && tokenizer.is_none_or(|tokenizer| has_content(&dir.join(TOKENIZER), tokenizer)))
}

/// Whether a file has these bytes. It is read only if it has their length.
fn has_content(path: &Path, bytes: &[u8]) -> bool {
    fs::metadata(path).is_ok_and(|metadata| metadata.len() == bytes.len() as u64)
        && fs::read(path).is_ok_and(|content| content == bytes)
}
