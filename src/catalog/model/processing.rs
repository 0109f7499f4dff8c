//! The pre- and postprocessing that a model's manifest (its TOML description) can ask for: a tokenizer, an
//! image decoder, pooling and activations.
//!
//! A deploy adds these steps to the model's graph, so that it reads texts or images, and gives embeddings or
//! probabilities. This module has only their settings.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::manifest::{Manifest, OutputFile};

/// The steps that a deploy has added to the uploaded model file. The text lists the manifest's settings for
/// them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rewrite {
    /// The file is unchanged.
    #[default]
    None,
    /// An output is pooled, normalised or has an activation.
    Outputs(String),
    /// It tokenizes texts or decodes images, and may have such outputs too.
    Inputs(String),
}

impl Rewrite {
    pub(crate) fn of(manifest: &Manifest) -> Rewrite {
        let text = manifest.text.iter().map(TextFile::settings);
        let image = manifest.image.iter().map(ImageFile::settings);
        let inputs: Vec<String> = text.chain(image).collect();
        let outputs: Vec<String> = manifest.outputs.iter().flat_map(output_settings).collect();

        if !inputs.is_empty() {
            Rewrite::Inputs([inputs, outputs].concat().join(", "))
        } else if !outputs.is_empty() {
            Rewrite::Outputs(outputs.join(", "))
        } else {
            Rewrite::None
        }
    }

    /// The settings, such as `max_tokens = 256, mean pooling, normalized`.
    pub fn settings(&self) -> Option<&str> {
        match self {
            Rewrite::None => None,
            Rewrite::Outputs(settings) | Rewrite::Inputs(settings) => Some(settings),
        }
    }
}

fn output_settings(output: &OutputFile) -> Vec<String> {
    let mut settings = Vec::new();
    match output.pooling {
        Some(Pooling::Mean) => settings.push("mean pooling".to_owned()),
        Some(Pooling::First) => settings.push("first token".to_owned()),
        None => {}
    }
    if output.normalize {
        settings.push("normalized".to_owned());
    }
    match output.activation {
        Some(Activation::Softmax) => settings.push("softmax".to_owned()),
        Some(Activation::Sigmoid) => settings.push("sigmoid".to_owned()),
        None => {}
    }
    settings
}

impl TextFile {
    fn settings(&self) -> String {
        let mut settings = vec![format!("max_tokens = {}", self.max_tokens)];
        if !self.prefix.is_empty() {
            settings.push(format!("prefix = \"{:.64}\"", self.prefix));
        }
        if let Some(query_prefix) = &self.query_prefix {
            settings.push(format!("query_prefix = \"{query_prefix:.64}\""));
        }
        settings.join(", ")
    }
}

impl ImageFile {
    fn settings(&self) -> String {
        let ImageFile { size, crop, crop_rounding, interpolation, mean, std, .. } = self;
        let rounding = if *crop_rounding == CropRounding::Down { " (rounded down)" } else { "" };
        let crop = crop.map(|crop| format!(", crop = {crop}{rounding}")).unwrap_or_default();
        let filter = if *interpolation == Interpolation::Bicubic { "bicubic" } else { "bilinear" };
        format!("size = {size}{crop}, {filter}, mean = {mean:?}, std = {std:?}")
    }
}

impl fmt::Display for Extent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Extent::Side(side) => write!(f, "{side}"),
            Extent::Sides(sides) => write!(f, "{sides:?}"),
        }
    }
}

/// The section `[embedded]`, which a fetched model has in place of the settings that added steps to its
/// graph: the file has those steps already.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EmbeddedFile {
    /// The settings of the steps, as `model show` lists them.
    pub settings: String,
    /// Whether the graph tokenizes texts or decodes images.
    pub preprocesses: bool,
}

impl EmbeddedFile {
    pub(super) fn of(rewrite: &Rewrite) -> Option<EmbeddedFile> {
        let settings = rewrite.settings()?.to_owned();
        Some(EmbeddedFile { settings, preprocesses: matches!(rewrite, Rewrite::Inputs(_)) })
    }

    pub(super) fn rewrite(&self) -> Rewrite {
        let settings = self.settings.clone();
        if self.preprocesses { Rewrite::Inputs(settings) } else { Rewrite::Outputs(settings) }
    }
}

/// The section `[text]`: a tokenizer fills the graph's inputs `input_ids`, `attention_mask` and
/// `token_type_ids`.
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
    /// Precedes it instead if the text is a search query, as from SQL's `AS_QUERY`. By default `prefix`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub query_prefix: Option<String>,
}

/// The section `[image]`: a decoder fills the graph's input of pixels.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ImageFile {
    /// The feature with the bytes of a JPEG, PNG or WebP file.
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

/// The rounding of a central crop's offset, which is half the margin, if that margin is odd.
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
