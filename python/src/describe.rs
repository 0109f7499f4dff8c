//! The views of maps, models and bindings that the Python package needs to encode rows and to name scores. A
//! *binding* ties a model to a map, and stores the model's outputs in score columns. In Python the views are
//! dicts.

use std::collections::{BTreeMap, HashMap};

use embergrid_client::{
    Description, Error, Key, KeyKind, Kind, Result, Schema,
    resource::{
        Resource,
        binding::{BindingSpec, BindingStatus},
        model::{ModelSpec, ModelStatus, OutputStatus},
    },
};
use embergrid_types::label_words;
use pyo3::prelude::*;

#[derive(IntoPyObject)]
pub(crate) struct MapInfo {
    key: Option<String>,
    affinity: Option<String>,
    columns: Vec<ColumnInfo>,
    /// The columns that clients write and models read.
    model_inputs: Vec<String>,
}

#[derive(IntoPyObject)]
pub(crate) struct BindingInfo {
    name: String,
    map: String,
    model: Option<String>,
    model_version: Option<u32>,
    /// The model output of each score column.
    outputs: BTreeMap<String, String>,
}

impl From<Resource<BindingSpec, BindingStatus>> for BindingInfo {
    fn from(binding: Resource<BindingSpec, BindingStatus>) -> Self {
        BindingInfo {
            name: binding.name,
            map: binding.spec.map,
            model: binding.spec.model.map(|model| model.name),
            model_version: binding.status.model_version,
            outputs: binding.status.outputs,
        }
    }
}

#[derive(IntoPyObject)]
struct ColumnInfo {
    name: String,
    is_score: bool,
    kind: String,
}

impl MapInfo {
    pub(crate) fn new(map: &Description) -> Result<Self> {
        let schema = schema(map)?;
        let columns = schema.columns().iter().map(|column| ColumnInfo {
            name: column.name.clone(),
            is_score: column.is_score,
            kind: column.kind.to_string(),
        });
        let names = |indices: &[usize]| {
            Vec::from_iter(indices.iter().filter_map(|at| Some(schema.columns().get(*at)?.name.clone())))
        };

        Ok(MapInfo {
            key: map.key_name.clone(),
            affinity: schema.affinity().map(|at| schema.columns()[at].name.clone()),
            columns: columns.collect(),
            model_inputs: names(&map.model_inputs),
        })
    }
}

/// The schema. Fails for a plain map.
pub(crate) fn schema(map: &Description) -> Result<&Schema> {
    Ok(map.require_schema().map_err(|error| error.hint("this call needs a map with columns"))?)
}

/// The type of a column that holds these keys. A plain map need not declare one.
pub(crate) fn key_kind<'a>(map: &Description, keys: impl Iterator<Item = &'a Key>) -> Result<Kind> {
    let mut kinds = map.key_kind.into_iter().chain(keys.map(|key| key.payload().kind()));
    let first = kinds.next().unwrap_or(KeyKind::Str);
    if kinds.any(|kind| kind != first) {
        return Err(Error::invalid(format!(
            "the keys of the map `{}` have several types, which no column holds",
            map.name
        ))
        .hint("read its values with `get_all` or `subscribe`"));
    }
    Ok(Kind::of_key(Some(first)))
}

#[derive(IntoPyObject)]
pub(crate) struct ModelInfo {
    versions: HashMap<u32, VersionInfo>,
    aliases: BTreeMap<String, u32>,
}

#[derive(IntoPyObject)]
struct VersionInfo {
    /// For each input of the model, its type and the names of its features.
    inputs: Vec<(String, Vec<String>)>,
    outputs: Vec<OutputInfo>,
}

#[derive(IntoPyObject)]
struct OutputInfo {
    name: String,
    kind: String,
    /// The text that the grid reports for a column that is bound to the whole output.
    selector: String,
    is_classifier: bool,
    /// The classes of a classifier; otherwise the labels of the elements.
    labels: Vec<String>,
    /// The labels, as they are spelled in the names of columns.
    words: Vec<String>,
    /// For each label, the text that the grid reports for a column that is bound to it.
    selectors: Vec<String>,
    /// The number of elements per row. It is one fewer than the labels if the first class has no element.
    width: usize,
}

impl From<OutputStatus> for OutputInfo {
    fn from(output: OutputStatus) -> Self {
        let width = output.elements.len();
        let is_classifier = output.standard_name.as_deref() == Some("probabilities");

        // An output has labels of its own unless its elements are just named `0`, `1` and so on.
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
            kind: output.kind,
            is_classifier,
            words: label_words(&labels),
            selectors: labels.iter().map(selector).collect(),
            selector: stem,
            labels,
            width,
        }
    }
}

impl From<Resource<ModelSpec, ModelStatus>> for ModelInfo {
    fn from(model: Resource<ModelSpec, ModelStatus>) -> Self {
        let versions = model.status.versions.into_iter().map(|version| {
            let inputs = version.inputs.into_iter().map(|input| (input.kind, input.features));
            let outputs = version.outputs.into_iter().map(OutputInfo::from);
            (version.version, VersionInfo { inputs: inputs.collect(), outputs: outputs.collect() })
        });
        let aliases = model.spec.aliases.into_iter();
        let aliases = aliases.filter_map(|(alias, version)| Some((alias, version.number()?)));
        ModelInfo { versions: versions.collect(), aliases: aliases.collect() }
    }
}
