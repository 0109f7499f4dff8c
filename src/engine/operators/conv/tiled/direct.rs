//! Direct 3x3 convolution of 2x2 output tiles, without the Winograd transform.
//!
//! It serves inputs with too few channels for the transform to pay off, and values so large that the
//! transform could overflow. Each lane computes one filter. A tile reads a 4x4 patch of each channel, and
//! loads each of its elements once for all four outputs.

use pulp::Simd;

use super::{
    super::filters::Block,
    layout::{Finish, Layout},
};

/// Convolves a padded planar input with blocks of filters that are one vector wide.
#[inline(always)]
pub(super) fn convolve<S: Simd>(
    simd: S,
    input: &[f32],
    layout: &Layout,
    blocks: &[Block],
    finish: Finish,
    output: &mut [f32],
) {
    let columns = layout.columns;
    let output = S::as_mut_simd_f32s(output).0;
    let positions = output.len() / blocks.len();

    for (block, output) in blocks.iter().zip(output.chunks_exact_mut(positions)) {
        let (weights, _) = S::as_simd_f32s(&block.weights).0.as_chunks::<9>();
        let bias = S::as_simd_f32s(&block.bias).0[0];
        for tile in &layout.tiles {
            let mut sums = [bias; 4];
            for (plane, weights) in input.chunks_exact(layout.rows * columns).zip(weights) {
                let patch = &plane[tile.input..][..3 * columns + 4];
                for row in 0..4 {
                    let values = &patch[row * columns..][..4];
                    for column in 0..4 {
                        let value = simd.splat_f32s(values[column]);
                        // Accumulate into each of the four windows that covers this element.
                        for (window, sum) in sums.iter_mut().enumerate() {
                            let down = window / 2;
                            let right = window % 2;
                            if (down..down + 3).contains(&row) && (right..right + 3).contains(&column) {
                                let weight = weights[(row - down) * 3 + column - right];
                                *sum = simd.mul_add_e_f32s(value, weight, *sum);
                            }
                        }
                    }
                }
            }
            finish.write(simd, sums, tile, output);
        }
    }
}
