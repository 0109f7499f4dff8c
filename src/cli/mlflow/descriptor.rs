//! Parses `MLmodel`, the YAML file that describes an MLflow model directory.
//!
//! It lists the model's *flavors* (the libraries that can load it) and its *signature* (its input columns).
//! Only flavors with a native model file are accepted, because the others need Python. The format is
//! described at <https://mlflow.org/docs/latest/ml/model/#storage-format>.

use embergrid_api::resource::model::Training;
use embergrid_engine::Format;
use embergrid_types::{Error, Result};
use serde::Deserialize;

use super::yaml::Yaml;

/// The flavors whose files the engine reads: name, key of the library's version, and format.
const FLAVORS: [(&str, &str, Format); 3] = [
    ("xgboost", "xgb_version", Format::Xgboost),
    ("lightgbm", "lgb_version", Format::Lightgbm),
    ("onnx", "onnx_version", Format::Onnx),
];

/// The parts of an `MLmodel` that a deploy needs.
pub(super) struct Descriptor {
    /// The model file, relative to the directory.
    pub(super) file: String,
    pub(super) format: Format,
    /// The columns of the signature, in order; empty if it has tensors or no names.
    pub(super) columns: Vec<String>,
    pub(super) training: Training,
}

impl Descriptor {
    /// Fails for a model that only Python can load.
    pub(super) fn parse(text: &str) -> Result<Self> {
        let yaml = Yaml::parse(text)?;
        let flavors = yaml.keys(&["flavors"]);
        if flavors.is_empty() {
            return Err(lacks("flavors"));
        }

        let known = FLAVORS.into_iter().find(|(name, ..)| flavors.contains(name));
        let (flavor, version, format) = known
            .ok_or_else(|| needs_python(&format!("a model with the flavors `{}`", flavors.join("`, `"))))?;
        let field = |key| yaml.text(&["flavors", flavor, key]);
        if let Some(class) = field("model_class")
            && format == Format::Lightgbm
            && class != "lightgbm.basic.Booster"
        {
            return Err(needs_python(&format!("a `{class}`")));
        }

        Ok(Descriptor {
            file: field("data").ok_or_else(|| lacks(&format!("flavors.{flavor}.data")))?.to_owned(),
            format,
            columns: columns(yaml.text(&["signature", "inputs"]).unwrap_or("[]"))?,
            training: Training {
                library: field(version).map(|version| format!("{flavor}=={version}")),
                source: yaml.text(&["model_id"]).map(|id| format!("models:/{id}")),
                run: yaml.text(&["run_id"]).map(str::to_owned),
                ..Training::default()
            },
        })
    }
}

/// The column names in `signature.inputs`, which is JSON within a YAML string. Empty unless every input is a
/// named column.
fn columns(inputs: &str) -> Result<Vec<String>> {
    #[derive(Deserialize)]
    struct Input {
        #[serde(rename = "type")]
        kind: String,
        /// A number for a data frame without names.
        #[serde(default)]
        name: serde_json::Value,
    }

    let inputs: Vec<Input> = serde_json::from_str(inputs)
        .map_err(|error| Error::invalid(format!("`signature.inputs` is invalid: {error}")))?;
    let name =
        |input: &Input| if input.kind == "tensor" { None } else { input.name.as_str().map(str::to_owned) };
    Ok(inputs.iter().map(name).collect::<Option<_>>().unwrap_or_default())
}

fn lacks(key: &str) -> Error {
    Error::invalid(format!("it has no `{key}`")).hint("name a directory that MLflow has written")
}

fn needs_python(model: &str) -> Error {
    Error::invalid(format!(
        "{model} needs Python: this command never loads pickle or skops files, which can run code"
    ))
    .hint("if you trust it, deploy it from Python: `grid.deploy(NAME, DIRECTORY, sample=X)`")
}
