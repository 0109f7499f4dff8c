//! Applies the settings `[text]`, `[image]`, `pooling`, `normalize` and `activation` of a manifest, the file
//! that describes a model, to the model itself.
//!
//! These steps before and after the model are embedded into its ONNX graph, so that nodes load a single file
//! that takes raw texts or images. This module translates the manifest's settings into the engine's, and
//! describes the inputs and outputs of the rewritten graph.

use embergrid_catalog::{
    Activation, ElementKind, Extent, ImageFile, InputFile, Manifest, NullPolicy, OutputFile, Rewrite,
    TextFile,
};
use embergrid_engine::{
    Limits,
    processing::{self, CropRounding, Head, Image, Interpolation, Pooling, Processing, Resize, Text},
};
use embergrid_types::{Error, Result};

/// The file that nodes load for an ONNX file with this manifest; `None` if it is `model` itself. `read`
/// returns a file that the manifest names. It blocks, and takes twice the size of the file in memory.
///
/// # Errors
/// `invalid` if the manifest does not fit the graph.
pub fn rewrite(
    manifest: &Manifest,
    model: &[u8],
    read: impl FnOnce(&str) -> Result<Vec<u8>>,
    limits: &Limits,
) -> Result<Option<Vec<u8>>> {
    if manifest.rewrite() == Rewrite::None {
        return Ok(None);
    }

    let tokenizer = |file: &TextFile| {
        String::from_utf8(read(&file.tokenizer)?).map_err(|_| {
            Error::invalid(format!("`{}` is not UTF-8", file.tokenizer)).hint("name a tokenizer.json")
        })
    };
    let tokenizer = manifest.text.as_ref().map(tokenizer).transpose()?;

    let processing = Processing {
        text: manifest.text.as_ref().zip(tokenizer.as_deref()).map(|(file, tokenizer)| text(file, tokenizer)),
        image: manifest.image.as_ref().map(image),
        inputs: manifest.inputs.iter().map(|input| input.name.as_str()).collect(),
        outputs: manifest.outputs.iter().map(|output| (output.name.as_str(), head(output))).collect(),
    };
    processing.embed(model, limits).map(Some).map_err(|error| error.within(&manifest.file))
}

/// Describes the inputs of the rewritten graph.
pub(super) fn inputs(manifest: &Manifest) -> Vec<InputFile> {
    let input = |name: &str, kind, features| InputFile {
        name: name.to_owned(),
        kind,
        features,
        shape: Vec::new(),
        null: NullPolicy::Reject,
        missing: None,
    };

    let text = manifest.text.iter().map(|it| input(processing::TEXT, ElementKind::Str, it.features.clone()));
    let image = manifest
        .image
        .iter()
        .map(|it| input(processing::IMAGE, ElementKind::Bytes, vec![it.feature.clone()]));
    text.chain(image).chain(manifest.inputs.iter().cloned()).collect()
}

/// Describes the outputs of the rewritten graph.
pub(super) fn outputs(manifest: &Manifest) -> Vec<OutputFile> {
    let renamed = |output: &OutputFile| {
        let name: &str = match head(output) {
            None => &output.name,
            Some(Head::Embedding { .. }) => processing::EMBEDDING,
            Some(Head::Softmax { .. } | Head::Sigmoid) => processing::PROBABILITIES,
        };
        OutputFile { name: name.to_owned(), labels: output.labels.clone(), ..OutputFile::default() }
    };
    manifest.outputs.iter().map(renamed).collect()
}

fn text<'a>(file: &'a TextFile, tokenizer: &'a str) -> Text<'a> {
    Text {
        tokenizer,
        is_pair: file.features.len() == 2,
        max_tokens: file.max_tokens,
        prefix: &file.prefix,
        query_prefix: file.query_prefix.as_deref(),
    }
}

fn image(file: &ImageFile) -> Image {
    Image {
        resize: match file.size {
            Extent::Side(shorter) => Resize::ShorterSide(shorter),
            Extent::Sides(size) => Resize::Exact(size),
        },
        interpolation: match file.interpolation {
            embergrid_catalog::Interpolation::Bilinear => Interpolation::Bilinear,
            embergrid_catalog::Interpolation::Bicubic => Interpolation::Bicubic,
        },
        crop: file.crop.map(|crop| match crop {
            Extent::Side(side) => [side; 2],
            Extent::Sides(size) => size,
        }),
        crop_rounding: match file.crop_rounding {
            embergrid_catalog::CropRounding::HalfEven => CropRounding::HalfEven,
            embergrid_catalog::CropRounding::Down => CropRounding::Down,
        },
        mean: file.mean.map(|mean| mean as f32),
        std: file.std.map(|std| std as f32),
    }
}

/// The step that is appended to this output, if the manifest asks for one.
fn head(output: &OutputFile) -> Option<Head<'_>> {
    let pooling = output.pooling.map(|pooling| match pooling {
        embergrid_catalog::Pooling::Mean => Pooling::Mean,
        embergrid_catalog::Pooling::First => Pooling::First,
    });
    match output.activation {
        Some(Activation::Softmax) => Some(Head::Softmax { labels: &output.labels }),
        Some(Activation::Sigmoid) => Some(Head::Sigmoid),
        None => output.is_embedding().then_some(Head::Embedding { pooling, normalize: output.normalize }),
    }
}
