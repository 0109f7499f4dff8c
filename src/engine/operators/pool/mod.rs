//! The ONNX pooling operators, which reduce each sliding window or each whole plane to one value.
//!
//! A *plane* is one channel of one batch entry. This file has the geometry that the operators with a window
//! share.

pub(super) mod average;
mod fold;
pub(super) mod global;
pub(super) mod max;
#[cfg(feature = "media")]
pub(super) mod unpool;

use super::{
    super::{budget, plan::Reason},
    broadcast::elements,
    sliding::{Axes, Sliding, volume},
};

/// A window over each plane of an input `[batch, channels, ..]`.
pub(super) struct Planes {
    pub(super) axes: Axes,
    /// The number of elements in a plane of the input.
    size: usize,
    /// The number of elements in a plane of the output.
    out: usize,
    /// The shape of the output.
    pub(super) shape: Vec<usize>,
}

impl Planes {
    /// Lays the window over an input of `shape`. Checks the output against the element `limit`, and charges
    /// the budget for computing it.
    pub(super) fn new(shape: &[usize], sliding: &Sliding, limit: usize) -> Result<Planes, Reason> {
        let (Some((outer, sizes)), Some(kernel)) = (shape.split_at_checked(2), &sliding.kernel) else {
            return Err(format!(
                "expected the attribute `kernel_shape` and `X` of shape [N, C, ..], got shape {shape:?}"
            ));
        };
        let axes = sliding.over(sizes, kernel)?;

        let mut shape = outer.to_vec();
        shape.extend(sizes);
        for (at, axis) in axes.iter().enumerate() {
            // The intermediate result after each axis counts against the limits too.
            shape[outer.len() + at] = axis.out;
            budget::products(elements(&shape, limit)?, axis.kernel)?;
        }

        let size = volume(&axes, |axis| axis.size);
        let out = volume(&axes, |axis| axis.out);
        Ok(Planes { axes, size, out, shape })
    }

    /// Fails if any window covers only padding.
    pub(super) fn check_padding(&self) -> Result<(), Reason> {
        let empty = self.axes.iter().any(|axis| (0..axis.out).any(|index| axis.inside(index) == 0));
        if empty { Err("`pads` leave a pooling window that covers only padding".to_owned()) } else { Ok(()) }
    }
}
