//! Maps each element of a quantized tensor to its scale and zero point.
//!
//! ONNX's QuantizeLinear and DequantizeLinear take a tensor of scales, and one of zero points with the same
//! shape. That shape says how many elements share a scale.

use super::super::{super::plan::Reason, axis};

/// The quantization granularity: per tensor, per axis or blocked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Layout {
    /// One scale for the whole tensor.
    Whole,
    /// One scale per index of an axis of size `along` and stride `after`.
    Axis { along: usize, after: usize },
    /// The axis is divided into `blocks` blocks of `size` indices that share a scale.
    Blocks { along: usize, after: usize, blocks: usize, size: usize },
}

impl Layout {
    /// Infers the granularity from the shapes of the tensor and its scales, and from `axis` and `block_size`.
    pub(super) fn new(shape: &[usize], scales: &[usize], at: i64, block: usize) -> Result<Layout, Reason> {
        if scales.is_empty() || *scales == [1] {
            return Ok(Layout::Whole);
        }

        let misfit = || {
            format!(
                "a scale of shape {scales:?} is incompatible with `x` of shape {shape:?}, \
                 `axis` {at} and `block_size` {block}"
            )
        };
        let at = axis(at, shape.len())?;
        let along = shape[at];
        let after = shape[at + 1..].iter().product();
        if block == 0 {
            return if *scales == [along] { Ok(Layout::Axis { along, after }) } else { Err(misfit()) };
        }

        // Blocked scales have the shape of the tensor, but with one entry per block along the axis.
        let blocks = along.div_ceil(block);
        let mut expected = shape.to_vec();
        expected[at] = blocks;
        if scales != expected {
            return Err(misfit());
        }
        Ok(Layout::Blocks { along, after, blocks, size: block })
    }

    /// The index of the scale of the element at this flat offset.
    pub(super) fn of(&self, element: usize) -> usize {
        match *self {
            Layout::Whole => 0,
            Layout::Axis { along, after } => element / after % along,
            Layout::Blocks { along, after, blocks, size } => {
                let row = element / after;
                let column = element % after;
                (row / along * blocks + row % along / size) * after + column
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scales_lie_along_an_axis_or_over_blocks() {
        assert_eq!(Layout::new(&[2, 3], &[], 1, 0), Ok(Layout::Whole));
        let axis = Layout::new(&[2, 3], &[3], -1, 0).unwrap();
        assert_eq!((0..6).map(|element| axis.of(element)).collect::<Vec<_>>(), [0, 1, 2, 0, 1, 2]);
        let blocks = Layout::new(&[3, 2], &[2, 2], 0, 2).unwrap();
        assert_eq!((0..6).map(|element| blocks.of(element)).collect::<Vec<_>>(), [0, 1, 0, 1, 2, 3]);
        assert!(Layout::new(&[2, 3], &[2], 1, 0).is_err());
        assert!(Layout::new(&[3, 2], &[1, 2], 0, 2).is_err());
    }
}
