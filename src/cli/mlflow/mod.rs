//! Reads an MLflow model directory, so that `init` and the `model` commands can take one.
//!
//! Embergrid describes a model's file and inputs in a *manifest*. This module derives one from MLflow's own
//! description, the file `MLmodel`.

mod descriptor;
mod inputs;
mod yaml;

use std::path::Path;

use embergrid_catalog::Manifest;
use embergrid_engine::{Contents, Limits, file_within, golden::read_file, read_model};
use embergrid_node::scoring::kind_of;
use embergrid_row_files::unreadable;
use embergrid_types::{Error, Result};

use self::descriptor::Descriptor;
use crate::model::MANIFEST;

const DESCRIPTOR: &str = "MLmodel";
const MAX_DESCRIPTOR_BYTES: usize = 1 << 20;

/// The model of an MLflow directory.
pub(super) struct MlflowModel {
    /// The model file, with its external data.
    pub(super) bytes: Vec<u8>,
    /// The derived manifest. It names the model `model`, because the directory has no name for it.
    pub(super) manifest: Manifest,
}

impl MlflowModel {
    /// Reads a directory that has an `MLmodel` and no manifest; none for any other path.
    pub(super) fn read(path: &Path) -> Result<Option<Self>> {
        let place = path.join(DESCRIPTOR);
        if !place.is_file() || path.join(MANIFEST).exists() {
            return Ok(None);
        }

        let dir = path.canonicalize().map_err(|error| unreadable(path, &error))?;
        let text = read_file(&place, MAX_DESCRIPTOR_BYTES)?;
        let model = Descriptor::parse(&String::from_utf8_lossy(&text))
            .and_then(|descriptor| Self::described(&dir, descriptor));
        model.map(Some).map_err(|error| error.within(place.display()))
    }

    fn described(dir: &Path, Descriptor { file, format, columns, mut training }: Descriptor) -> Result<Self> {
        let limits = Limits::default();
        let in_file = |error: embergrid_engine::Error| Error::from(error).within(&file);
        let path = file_within(dir, &file).map_err(|error| unreadable(file.as_ref(), &error))?;
        let bytes = read_model(&path, &limits)?;

        let inputs = inputs::describe(&Contents::read(&bytes, format, &limits).map_err(in_file)?, &columns)?;
        training.source.get_or_insert_with(|| dir.display().to_string());
        let manifest = Manifest { inputs, training, ..Manifest::new("model", &file, kind_of(format)) };
        Ok(MlflowModel { bytes, manifest })
    }
}
