//! Descriptions of maps and models, which in Python are dicts.

use std::collections::{BTreeMap, HashMap};

use embergrid_base::types::label_words;
use embergrid_client::{Binding, Description, KeyKind, Kind, Result, wire::v1};
use pyo3::prelude::*;

#[derive(IntoPyObject)]
pub(crate) struct MapInfo {
    key: Option<String>,
    key_type: String,
    affinity: Option<String>,
    /// The `[rolling]` section of its schema file.
    rolling: Option<String>,
    ttl_ms: Option<u64>,
    max_idle_ms: Option<u64>,
    columns: Vec<ColumnInfo>,
    /// The columns that clients write and models read.
    model_inputs: Vec<String>,
    bindings: Vec<BindingInfo>,
}

#[derive(IntoPyObject)]
pub(crate) struct BindingInfo {
    name: String,
    model: String,
    model_version: u32,
    /// The model output of each score column.
    outputs: BTreeMap<String, String>,
}

impl BindingInfo {
    pub(crate) fn new(binding: &Binding) -> Self {
        BindingInfo {
            name: binding.name.clone(),
            model: binding.model.clone(),
            model_version: binding.model_version,
            outputs: binding.outputs.clone(),
        }
    }
}

#[derive(IntoPyObject)]
struct ColumnInfo {
    name: String,
    #[pyo3(item("type"))]
    kind: String,
    nullable: bool,
    min: Option<f64>,
    max: Option<f64>,
    is_score: bool,
    is_rolling: bool,
}

impl MapInfo {
    pub(crate) fn new(map: &Description) -> Result<Self> {
        let schema = map.require_schema()?;
        let columns = schema.columns().iter().map(|column| ColumnInfo {
            name: column.name.clone(),
            kind: column.kind.to_string(),
            nullable: column.nullable,
            min: column.min,
            max: column.max,
            is_score: column.is_score,
            is_rolling: column.is_rolling,
        });
        let bindings = map.bindings.iter().map(|binding| BindingInfo::new(binding));
        Ok(MapInfo {
            key: map.key_name.clone(),
            key_type: key_kind(map).to_string(),
            affinity: schema.affinity().map(|at| schema.columns()[at].name.clone()),
            rolling: map.rolling.clone(),
            ttl_ms: map.expiry.ttl_ms,
            max_idle_ms: map.expiry.max_idle_ms,
            columns: columns.collect(),
            model_inputs: map
                .model_inputs
                .iter()
                .filter_map(|at| Some(schema.columns().get(*at)?.name.clone()))
                .collect(),
            bindings: bindings.collect(),
        })
    }
}

/// The type of a column that holds the keys of a feature map.
pub(crate) fn key_kind(map: &Description) -> Kind {
    match map.key_kind {
        Some(KeyKind::I64) => Kind::I64,
        Some(KeyKind::Str) => Kind::Str,
        Some(KeyKind::Bytes) | None => Kind::Bytes,
    }
}

#[derive(IntoPyObject)]
pub(crate) struct ModelInfo {
    versions: HashMap<u32, VersionInfo>,
    aliases: HashMap<String, u32>,
    next_version: u32,
}

#[derive(IntoPyObject)]
struct VersionInfo {
    /// Type and features.
    inputs: Vec<(String, Vec<String>)>,
    outputs: Vec<OutputInfo>,
}

#[derive(IntoPyObject)]
struct OutputInfo {
    name: String,
    kind: String,
    is_classifier: bool,
    /// Of a classifier the classes, else the labels of the elements.
    labels: Vec<String>,
    /// The labels, as they are spelled in the names of columns.
    words: Vec<String>,
    /// For each label, the text that the grid reports for a column that is bound to it.
    selectors: Vec<String>,
    /// Elements a row: one fewer than labels if the first class has none.
    width: usize,
}

impl From<v1::OutputDescription> for OutputInfo {
    fn from(output: v1::OutputDescription) -> Self {
        let (width, is_classifier) = (output.elements.len(), output.standard_name() == "probabilities");
        let is_position = |(at, label): (usize, &String)| *label == at.to_string();
        let has_labels = !output.classes.is_empty() || !output.elements.iter().enumerate().all(is_position);
        let labels = if is_classifier { output.classes } else { output.elements };
        let stem = output.standard_name.unwrap_or_else(|| output.name.clone());
        let selector = |label: &String| match (has_labels, width) {
            (true, _) => format!("{stem}.{label}"),
            (false, 1) => stem.clone(),
            (false, _) => format!("{stem}[{label}]"),
        };
        OutputInfo {
            name: output.name,
            kind: output.r#type,
            is_classifier,
            words: label_words(&labels),
            selectors: labels.iter().map(selector).collect(),
            labels,
            width,
        }
    }
}

impl From<v1::ModelDescription> for ModelInfo {
    fn from(model: v1::ModelDescription) -> Self {
        let versions = model.versions.into_iter().map(|version| {
            let inputs = version.inputs.into_iter().map(|input| (input.r#type, input.features));
            let outputs = version.outputs.into_iter().map(OutputInfo::from);
            (version.version, VersionInfo { inputs: inputs.collect(), outputs: outputs.collect() })
        });
        ModelInfo { versions: versions.collect(), aliases: model.aliases, next_version: model.next_version }
    }
}
