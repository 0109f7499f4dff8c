//! The formats of model files: their names in a model's directory, and how a file's format is detected.

use std::{fmt, path::Path};

use super::xgboost;

/// The format of a model file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Format {
    /// ONNX protobuf.
    Onnx,
    /// XGBoost's `save_model` output: JSON or UBJSON, distinguished by content.
    Xgboost,
    /// LightGBM's `save_model` output: text.
    Lightgbm,
}

impl Format {
    /// Every format.
    pub const ALL: [Format; 3] = [Format::Onnx, Format::Xgboost, Format::Lightgbm];

    /// The file names that a model of this format may have in its directory.
    pub fn files(self) -> &'static [&'static str] {
        match self {
            Format::Onnx => &["model.onnx"],
            Format::Xgboost => &["model.json", "model.ubj"],
            Format::Lightgbm => &["model.txt"],
        }
    }

    /// The file name for a model of this format with this content.
    pub fn file(self, bytes: &[u8]) -> &'static str {
        match self {
            Format::Xgboost if xgboost::is_ubjson(bytes) => "model.ubj",
            _ => self.files()[0],
        }
    }

    /// Detects the format from the content if that is unambiguous, since boosters are saved under any name;
    /// otherwise from the file name.
    pub fn detect(file: &Path, bytes: &[u8]) -> Format {
        let head = &bytes[..bytes.len().min(32)];
        if head.starts_with(b"tree\n") || head.starts_with(b"tree\r\n") {
            Format::Lightgbm
        } else if head.starts_with(b"{") && head.windows(7).any(|word| word == b"learner") {
            Format::Xgboost
        } else {
            Format::of(file)
        }
    }

    /// The format that a file's extension implies; ONNX by default.
    pub fn of(file: &Path) -> Format {
        match file.extension().and_then(|extension| extension.to_str()) {
            Some("json" | "ubj") => Format::Xgboost,
            Some("txt") => Format::Lightgbm,
            _ => Format::Onnx,
        }
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Format::Onnx => "ONNX",
            Format::Xgboost => "XGBoost",
            Format::Lightgbm => "LightGBM",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_what_its_name_says() {
        for format in Format::ALL {
            assert!(format.files().iter().all(|file| Format::of(file.as_ref()) == format));
        }
        assert_eq!(Format::of("a/churn.ubj".as_ref()), Format::Xgboost);
        assert_eq!(Format::of("model.json/noname".as_ref()), Format::Onnx);
    }

    #[test]
    fn a_file_is_called_by_its_content() {
        assert_eq!(Format::Xgboost.file(b"{L\0"), "model.ubj");
        assert_eq!(Format::Xgboost.file(b"{\"learner\""), "model.json");
        assert!(Format::ALL.iter().all(|format| format.files().contains(&format.file(b""))));
    }
}
