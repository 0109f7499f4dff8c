//! The parts of a manifest that a deploy adds to the graph: a tokenizer, an image decoder, pooling and activations.

use serde::{Deserialize, Serialize};

/// How far the file of a version differs from the one that was uploaded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rewrite {
    /// It is the same.
    #[default]
    None,
    /// An output is pooled, normalised or has an activation.
    Outputs,
    /// It tokenizes texts or decodes images, and may have such outputs too.
    Inputs,
}

/// The section `[text]`: a tokenizer fills the graph's inputs `input_ids`, `attention_mask` and `token_type_ids`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TextFile {
    /// A `tokenizer.json`, beside the manifest.
    pub tokenizer: String,
    /// One feature, or two for a model that reads pairs.
    pub features: Vec<String>,
    /// The most tokens of a row, with the special ones. Longer texts are cut.
    pub max_tokens: usize,
    /// Precedes the first feature's text.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub prefix: String,
}

/// The section `[image]`: a decoder fills the graph's input of pixels.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ImageFile {
    /// The feature with the bytes of a JPEG or PNG file.
    pub feature: String,
    /// The size after resizing. One number is the shorter side.
    pub size: Extent,
    /// The size of the central crop. One number is both sides.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub crop: Option<Extent>,
    /// The rounding of the crop's offset.
    #[serde(default)]
    pub crop_rounding: CropRounding,
    /// The filter for resizing.
    #[serde(default)]
    pub interpolation: Interpolation,
    /// Subtracted from red, green and blue, which are scaled to 0..1.
    pub mean: [f64; 3],
    /// Divides each of them afterwards.
    pub std: [f64; 3],
}

/// A size in pixels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, expecting = "expected a number of pixels, or [height, width]")]
pub enum Extent {
    /// One number.
    Side(usize),
    /// The height and the width.
    Sides([usize; 2]),
}

/// The rounding of half an odd margin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CropRounding {
    /// To the even number, as in torchvision and timm.
    #[default]
    HalfEven,
    /// Down, as in transformers.
    Down,
}

/// An antialiasing filter of Pillow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Interpolation {
    /// Linear in each direction.
    #[default]
    Bilinear,
    /// Cubic in each direction.
    Bicubic,
}

/// The reduction of the tokens' vectors to one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Pooling {
    /// Their mean.
    Mean,
    /// That of the first token.
    First,
}

/// The function from logits to probabilities.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Activation {
    /// The classes exclude each other.
    Softmax,
    /// Each class has a probability of its own.
    Sigmoid,
}
