//! Preprocessing and postprocessing as operators of the graph, so that a model of texts or images is one file
//! like any other.
//!
//! [`Processing::embed`] rewrites an ONNX file once. A tokenizer or an image decoder becomes one operator of
//! the domain `ai.embergrid`, which only a build with the feature `media` runs. Pooling and activations
//! become standard operators.

mod head;
mod image;
mod load;
mod text;

use embergrid_types::{Error, Result};
pub(crate) use load::{examples, type_images};

pub use self::{
    head::{Head, Pooling},
    image::{CropRounding, Image, Interpolation, Resize},
    text::Text,
};
use crate::{Dim, Limits, budget::Budget, onnx::edit::Editor};

/// The input of texts: `str [rows, 1]`, or `[rows, 2]` for pairs.
pub const TEXT: &str = "text";
/// The input of JPEG, PNG and WebP files: `bytes [rows, 1]`.
pub const IMAGE: &str = "image";
/// The output of [`Head::Embedding`]: `f32 [rows, N]`.
pub const EMBEDDING: &str = "embedding";
/// The output of [`Head::Softmax`] and [`Head::Sigmoid`]: `f32 [rows, classes]`.
pub const PROBABILITIES: &str = "probabilities";
/// The second output of [`Head::Softmax`], the most probable class: `str [rows]`.
pub const LABEL: &str = "label";
/// The third output of [`Head::Softmax`], the probability of that class: `f32 [rows, 1]`.
pub const CONFIDENCE: &str = "confidence";

/// The largest [`Text::max_tokens`].
pub const MAX_TOKENS: usize = 1 << 16;
/// The largest tokenizer file, in bytes.
pub const MAX_TOKENIZER_BYTES: usize = 64 << 20;
/// The most pixels of an image file.
pub const MAX_PIXELS: usize = 1 << 26;
/// The most pixels along a side of an image file, as in JPEG.
pub const MAX_SIDE: usize = 65_535;

/// The domain of the operators that read texts and images.
pub(crate) const DOMAIN: &str = "ai.embergrid";
pub(crate) const TOKENIZE: &str = "Tokenize";
pub(crate) const DECODE_IMAGE: &str = "DecodeImage";

/// The steps to add around a graph.
#[derive(Clone, Debug, Default)]
pub struct Processing<'a> {
    /// Replaces the inputs of tokens with [`TEXT`].
    pub text: Option<Text<'a>>,
    /// Replaces the input of pixels with [`IMAGE`].
    pub image: Option<Image>,
    /// The inputs that stay as they are. With a text or an image, the graph may have no others.
    pub inputs: Vec<&'a str>,
    /// Outputs by name, each with the [`Head`] (pooling or an activation) that replaces it, if any. With a
    /// text or an image, the outputs that are not listed are dropped.
    pub outputs: Vec<(&'a str, Option<Head<'a>>)>,
}

impl Processing<'_> {
    /// Rewrites an ONNX file. The result keeps only the fields that the engine reads, and its outputs keep
    /// their order.
    ///
    /// # Errors
    /// `invalid` if the file is unreadable, or its inputs and outputs do not fit. The tokenizer is checked
    /// when the result is loaded.
    pub fn embed(&self, model: &[u8], limits: &Limits) -> Result<Vec<u8>> {
        let _budget = Budget::of_file(model.len(), limits);
        let mut editor = Editor::open(model, limits)?;

        if let Some(text) = &self.text {
            text.embed(&mut editor)?;
        }
        if let Some(image) = &self.image {
            image.embed(&mut editor)?;
        }
        if self.preprocesses() {
            self.check_other_inputs(&editor)?;
        }

        self.embed_outputs(&mut editor)?;
        editor.finish()
    }

    fn preprocesses(&self) -> bool {
        self.text.is_some() || self.image.is_some()
    }

    /// Fails if the graph has an input that neither preprocessing nor [`Self::inputs`] accounts for.
    fn check_other_inputs(&self, editor: &Editor) -> Result<()> {
        let Some(other) = editor.inputs().find(|input| !self.inputs.contains(&&*input.name)) else {
            return Ok(());
        };
        Err(Error::invalid(format!("nothing fills the graph's input `{}`", other.name))
            .hint("export the model without it, or list its features under [[inputs]]"))
    }

    /// Replaces, keeps or drops each of the graph's outputs, as [`Self::outputs`] specifies.
    fn embed_outputs(&self, editor: &mut Editor) -> Result<()> {
        let outputs = editor.take_outputs();
        let is_absent = |name: &str| outputs.iter().all(|output| output.name != name);
        if let Some((name, _)) = self.outputs.iter().find(|(name, _)| is_absent(name)) {
            let names: Vec<_> = outputs.iter().map(|output| output.name.as_str()).collect();
            return Err(Error::invalid(format!("the graph has no output `{name}`"))
                .hint(format!("it has {}", names.join(", "))));
        }

        for mut output in outputs {
            if self.preprocesses()
                && let Some(first) = output.shape.first_mut()
            {
                *first = rows();
            }
            match self.outputs.iter().find(|(name, _)| *name == output.name) {
                Some((_, Some(head))) => head.embed(editor, &output)?,
                None if self.preprocesses() => {}
                _ => editor.keep_output(output),
            }
        }
        Ok(())
    }
}

/// The batch dimension of a model that reads texts or images.
fn rows() -> Dim {
    Dim::Named("rows".to_owned())
}
