//! Antialiased resizing with the results of Pillow's `Image.resize`: a horizontal and a vertical convolution
//! with fixed-point weights, each rounded to 8 bits.
//!
//! The caller crops the resized image, and only the pixels of that crop are computed, so a long strip costs
//! no more than a square.

use std::ops::Range;

use super::decode::Rgb;
use crate::{budget, plan::Reason, processing::Interpolation};

/// The fraction bits of a weight. They leave 8 bits for a sample, and 2 for the overshoot of the cubic
/// filter.
const FRACTION_BITS: u32 = 22;
/// The initial value of a sum, which makes the final shift round to nearest.
const HALF: i32 = 1 << (FRACTION_BITS - 1);

/// The geometry along one side, in pixels.
pub(super) struct Axis {
    pub(super) source: usize,
    pub(super) resized: usize,
    /// The part of the resized side that is computed. It is not empty.
    pub(super) kept: Range<usize>,
}

/// The source pixels of one resized pixel along one axis, and their fixed-point weights.
struct Taps {
    source: Range<usize>,
    weights: Vec<i32>,
}

/// Returns the kept pixels in row-major order.
pub(super) fn resize(
    image: &Rgb,
    [vertical, horizontal]: &[Axis; 2],
    filter: Interpolation,
) -> Result<Vec<[u8; 3]>, Reason> {
    let rows = vertical.taps(filter);
    let columns = horizontal.taps(filter);
    let source = Plane { pixels: image.bytes.as_chunks().0, width: image.width };
    let lines = covered(&rows);
    let span = covered(&columns);

    // The order of the passes changes the rounding. This is the rule of Pillow 13.
    let [shorter_by, narrower_by] =
        [vertical, horizontal].map(|axis| axis.source as i64 - axis.resized as i64);
    if shorter_by > 0 && shorter_by > 2 * narrower_by {
        let flattened = source.convolve_columns(span.clone(), &rows, 0)?;
        Plane { pixels: &flattened, width: span.len() }.convolve_lines(0..rows.len(), &columns, span.start)
    } else {
        let narrowed = source.convolve_lines(lines.clone(), &columns, 0)?;
        Plane { pixels: &narrowed, width: columns.len() }.convolve_columns(
            0..columns.len(),
            &rows,
            lines.start,
        )
    }
}

/// The source pixels that any of the taps reads.
fn covered(taps: &[Taps]) -> Range<usize> {
    taps[0].source.start..taps[taps.len() - 1].source.end
}

/// Pixels in row-major order.
struct Plane<'a> {
    pixels: &'a [[u8; 3]],
    width: usize,
}

impl Plane<'_> {
    /// The horizontal pass over some lines. The plane begins at the source's column `left`.
    fn convolve_lines(
        &self,
        lines: Range<usize>,
        taps: &[Taps],
        left: usize,
    ) -> Result<Vec<[u8; 3]>, Reason> {
        let mut result = reserve(lines.len(), taps)?;
        for line in self.pixels[lines.start * self.width..lines.end * self.width].chunks_exact(self.width) {
            result.extend(taps.iter().map(|taps| taps.apply(line[taps.source.start - left..].iter())));
        }
        Ok(result)
    }

    /// The vertical pass over some columns. The plane begins at the source's line `top`.
    fn convolve_columns(
        &self,
        columns: Range<usize>,
        taps: &[Taps],
        top: usize,
    ) -> Result<Vec<[u8; 3]>, Reason> {
        let mut result = reserve(columns.len(), taps)?;
        for taps in taps {
            let lines = &self.pixels[(taps.source.start - top) * self.width..];
            result.extend(columns.clone().map(|at| taps.apply(lines[at..].iter().step_by(self.width))));
        }
        Ok(result)
    }
}

/// Charges the budget for a pass that applies each of the taps `times` times, and allocates its result.
fn reserve(times: usize, taps: &[Taps]) -> Result<Vec<[u8; 3]>, Reason> {
    budget::hold(3 * times * taps.len())?;
    budget::work(3 * times * taps.iter().map(|taps| taps.weights.len()).sum::<usize>())?;
    Ok(Vec::with_capacity(times * taps.len()))
}

impl Axis {
    /// Computes the taps of each kept pixel. The weights are normalised to sum to one before they are
    /// rounded.
    fn taps(&self, filter: Interpolation) -> Vec<Taps> {
        let scale = self.source as f64 / self.resized as f64;
        // To antialias, the filter widens by the factor that the image shrinks by.
        let stretch = scale.max(1.0);
        let radius = radius(filter) * stretch;

        let of_pixel = |at: usize| {
            let centre = (at as f64 + 0.5) * scale;
            let source = (centre - radius + 0.5) as usize..self.source.min((centre + radius + 0.5) as usize);
            let weights = source.clone().map(|x| weight(filter, (x as f64 - centre + 0.5) * stretch.recip()));
            let sum: f64 = weights.clone().sum();
            let fixed = |weight: f64| (weight / sum * f64::from(1 << FRACTION_BITS)).round() as i32;
            Taps { weights: weights.map(fixed).collect(), source }
        };
        self.kept.clone().map(of_pixel).collect()
    }
}

impl Taps {
    #[inline]
    fn apply<'a>(&self, pixels: impl Iterator<Item = &'a [u8; 3]>) -> [u8; 3] {
        let mut sums = [HALF; 3];
        for (weight, [red, green, blue]) in self.weights.iter().zip(pixels) {
            sums[0] += weight * i32::from(*red);
            sums[1] += weight * i32::from(*green);
            sums[2] += weight * i32::from(*blue);
        }
        sums.map(|sum| (sum >> FRACTION_BITS).clamp(0, 255) as u8)
    }
}

fn radius(filter: Interpolation) -> f64 {
    match filter {
        Interpolation::Bilinear => 1.0,
        Interpolation::Bicubic => 2.0,
    }
}

/// The filter's weight at a distance from its centre. The cubic is that of Keys, "Cubic convolution
/// interpolation for digital image processing" (1981), with `a = -0.5`.
fn weight(filter: Interpolation, distance: f64) -> f64 {
    match (filter, distance.abs()) {
        (Interpolation::Bilinear, x @ ..1.0) => 1.0 - x,
        (Interpolation::Bicubic, x @ ..1.0) => (1.5 * x - 2.5) * x * x + 1.0,
        (Interpolation::Bicubic, x @ ..2.0) => ((-0.5 * x + 2.5) * x - 4.0) * x + 2.0,
        _ => 0.0,
    }
}
