//! Converts between two enums for the file format of a model: the catalog's [`ModelKind`], which a model's
//! manifest states, and the inference engine's [`Format`].

use embergrid_catalog::ModelKind;
use embergrid_engine::Format;

/// The format of a kind's files.
pub fn format_of(kind: ModelKind) -> Format {
    match kind {
        ModelKind::Onnx => Format::Onnx,
        ModelKind::Xgboost => Format::Xgboost,
        ModelKind::Lightgbm => Format::Lightgbm,
    }
}

/// The kind of a format's files.
pub fn kind_of(format: Format) -> ModelKind {
    match format {
        Format::Onnx => ModelKind::Onnx,
        Format::Xgboost => ModelKind::Xgboost,
        Format::Lightgbm => ModelKind::Lightgbm,
    }
}
