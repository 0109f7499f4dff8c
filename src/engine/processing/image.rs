//! Puts an image decoder before a graph, so that a model of pixels accepts JPEG, PNG and WebP files.
//!
//! This file only edits the ONNX model. It replaces the input of pixels by an input of files and a
//! `DecodeImage` node, whose attributes hold the [`Image`] options. That operator decodes the files when the
//! model runs.

use embergrid_types::{Error, Result};

use super::{DECODE_IMAGE, DOMAIN, IMAGE, rows};
use crate::{
    Dim,
    onnx::{
        edit::{Declared, Editor, floats, int, ints},
        proto::{AttributeProto, element},
    },
};

/// The largest side that an image is resized to, in pixels.
const MAX_SIZE: usize = 4_096;

/// The steps from an image file to a tensor: turn upright, convert to RGB, resize, crop the centre, scale to
/// 0..1, normalise.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Image {
    /// The size after resizing.
    pub resize: Resize,
    /// The filter for resizing.
    pub interpolation: Interpolation,
    /// The height and width of the crop, in pixels.
    pub crop: Option<[usize; 2]>,
    /// The rounding of the crop's offset.
    pub crop_rounding: CropRounding,
    /// Subtracted from red, green and blue.
    pub mean: [f32; 3],
    /// Divides each of them afterwards.
    pub std: [f32; 3],
}

/// The size of a resized image, in pixels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resize {
    /// The shorter side. The other keeps the aspect ratio, and is rounded down.
    ShorterSide(usize),
    /// The height and the width.
    Exact([usize; 2]),
}

/// An antialiasing filter of Pillow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interpolation {
    /// The triangle filter.
    Bilinear,
    /// Keys' cubic filter with a = -0.5.
    Bicubic,
}

/// The rounding of a centred crop's offset, when the margin around the crop is an odd number of pixels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CropRounding {
    /// To the even number, as in torchvision and timm.
    HalfEven,
    /// Down, as in transformers.
    Down,
}

impl Image {
    /// The height and width of the tensor, or the reason why the options are invalid.
    pub(crate) fn output_size(&self) -> std::result::Result<[usize; 2], String> {
        // `least` is the smallest height and width that a resized image can have, so the crop must fit into
        // it.
        let (least, size) = match (self.resize, self.crop) {
            (Resize::Exact(size), crop) => (size, crop.unwrap_or(size)),
            (Resize::ShorterSide(side), Some(crop)) => ([side; 2], crop),
            (Resize::ShorterSide(_), None) => {
                return Err("a `size` of one number needs a `crop`; or write [height, width]".to_owned());
            }
        };

        if !least.iter().chain(&size).all(|side| (1..=MAX_SIZE).contains(side)) {
            return Err(format!("`size` and `crop` must be within 1 to {MAX_SIZE} pixels"));
        }
        if size[0] > least[0] || size[1] > least[1] {
            return Err("`crop` is larger than `size`".to_owned());
        }
        let is_finite = self.mean.iter().chain(&self.std).all(|value| value.is_finite());
        if !is_finite || self.std.iter().any(|deviation| *deviation <= 0.0) {
            return Err("`mean` and `std` must be finite, and `std` positive".to_owned());
        }
        Ok(size)
    }

    /// Adds the input of files and the decoder, and feeds the graph's former input of pixels from it.
    pub(super) fn embed(&self, editor: &mut Editor) -> Result<()> {
        let [height, width] =
            self.output_size().map_err(|reason| Error::invalid(reason).within("[image]"))?;
        let input = take_pixels(editor)?;
        let fits = |sizes: [usize; 4]| {
            input
                .shape
                .iter()
                .zip(sizes)
                .all(|(dim, size)| !matches!(dim, Dim::Fixed(fixed) if *fixed != size))
        };

        let file = editor.add_input(IMAGE, element::STRING, vec![rows(), Dim::Fixed(1)]);
        let [planes] = editor.custom((DOMAIN, DECODE_IMAGE), IMAGE, &file, self.attributes());

        // The decoder outputs `[N, 3, H, W]`. A graph that takes `[N, H, W, 3]` needs a Transpose.
        let has_channels_last = input.shape[3] == Dim::Fixed(3) && input.shape[1] != Dim::Fixed(3);
        let pixels = if has_channels_last && fits([1, height, width, 3]) {
            editor.node("Transpose", &[&planes], vec![ints("perm", [0, 2, 3, 1])])
        } else if fits([1, 3, height, width]) {
            planes
        } else {
            return Err(Error::invalid(format!(
                "the input {input} cannot take one RGB image of {height} x {width} pixels"
            ))
            .hint("set `size` and `crop` under [image] as in training"));
        };

        editor.feed(&input, &pixels);
        Ok(())
    }

    /// The options, encoded as the attributes of the `DecodeImage` node.
    fn attributes(&self) -> Vec<AttributeProto> {
        let sides = |name, sides: &[usize]| ints(name, sides.iter().map(|side| *side as i64));
        let mut attributes = vec![
            match self.resize {
                Resize::ShorterSide(side) => sides("size", &[side]),
                Resize::Exact(size) => sides("size", &size),
            },
            int("bicubic", (self.interpolation == Interpolation::Bicubic).into()),
            int("round_down", (self.crop_rounding == CropRounding::Down).into()),
            floats("mean", &self.mean),
            floats("std", &self.std),
        ];
        if let Some(crop) = self.crop {
            attributes.push(sides("crop", &crop));
        }
        attributes
    }
}

/// Removes the only input of floats that has four dimensions.
fn take_pixels(editor: &mut Editor) -> Result<Declared> {
    let is_image = |input: &&Declared| {
        input.shape.len() == 4 && [element::FLOAT, element::FLOAT16, element::DOUBLE].contains(&input.element)
    };
    let names: Vec<_> = editor.inputs().filter(is_image).map(|input| input.name.clone()).collect();
    let only = if let [name] = &names[..] { editor.take_input(name) } else { None };
    only.ok_or_else(|| {
        Error::invalid(
            "[image] needs exactly one input of floats with the shape [N, 3, H, W] or [N, H, W, 3]",
        )
        .hint(format!("the graph has {}", editor.describe_inputs()))
    })
}
