//! Descriptions of maps and models, which in Python are dicts.

use std::collections::HashMap;

use embergrid_client::{Description, KeyKind, Kind, Result, wire::v1};
use pyo3::prelude::*;

#[derive(IntoPyObject)]
pub(crate) struct MapInfo {
    key: Option<String>,
    key_type: String,
    affinity: Option<String>,
    has_rolling: bool,
    ttl_ms: Option<u64>,
    max_idle_ms: Option<u64>,
    columns: Vec<ColumnInfo>,
    /// The score columns of each binding.
    bindings: HashMap<String, Vec<String>>,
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
        });
        Ok(MapInfo {
            key: map.key_name.clone(),
            key_type: key_kind(map).to_string(),
            affinity: schema.affinity().map(|at| schema.columns()[at].name.clone()),
            has_rolling: schema.columns().iter().any(|column| column.is_rolling),
            ttl_ms: map.expiry.ttl_ms,
            max_idle_ms: map.expiry.max_idle_ms,
            columns: columns.collect(),
            bindings: map
                .bindings
                .iter()
                .map(|binding| (binding.name.clone(), binding.columns.clone()))
                .collect(),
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
    /// Name, type and labels.
    outputs: Vec<(String, String, Vec<String>)>,
}

impl From<v1::ModelDescription> for ModelInfo {
    fn from(model: v1::ModelDescription) -> Self {
        let versions = model.versions.into_iter().map(|version| {
            let inputs = version.inputs.into_iter().map(|input| (input.r#type, input.features));
            let outputs =
                version.outputs.into_iter().map(|output| (output.name, output.r#type, output.elements));
            (version.version, VersionInfo { inputs: inputs.collect(), outputs: outputs.collect() })
        });
        ModelInfo { versions: versions.collect(), aliases: model.aliases, next_version: model.next_version }
    }
}
