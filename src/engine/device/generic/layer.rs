//! Maps each neural network [`Layer`] (convolution, pooling, normalisation and so on) to the function of a
//! burn backend that computes it.

#[cfg(feature = "media")]
use burn_backend::ops::{
    ConvTransposeOptions, DeformConvOptions, GridSampleOptions, InterpolateMode, InterpolateOptions,
};
use burn_backend::{
    Backend,
    ops::{ConvOptions, conv::pad_asymmetric_conv_input},
    tensor::FloatTensor,
};

use crate::device::{Layer, Window};

/// Computes a layer. `input` returns the input with a given index, if it is present. The result is `None` if
/// a required input is missing, or burn has no function for this number of dimensions.
pub(super) fn apply<B: Backend>(
    op: Layer<'_>,
    input: &dyn Fn(usize) -> Option<FloatTensor<B>>,
) -> Option<FloatTensor<B>> {
    let x = input(0)?;
    Some(match op {
        Layer::MatMul => B::float_matmul(x, input(1)?),
        Layer::Conv { windows, groups } => match *windows {
            [a] => B::conv1d(x, input(1)?, input(2), conv([a], groups)),
            [a, b] => B::conv2d(x, input(1)?, input(2), conv([a, b], groups)),
            [a, b, c] => {
                // burn-ndarray's conv3d ignores the padding after the input.
                let (x, options) = pad_asymmetric_conv_input::<B, 3>(x, conv([a, b, c], groups));
                B::conv3d(x, input(1)?, input(2), options)
            }
            _ => return None,
        },
        // Pooling has no padding (`[0; 2]`), and rounds the size of its output down (the final `false`).
        Layer::MaxPool { kernel, stride, dilation } => {
            B::max_pool2d(x, kernel, stride, [0; 2], dilation, false)
        }
        Layer::AveragePool { kernel, stride } => B::avg_pool2d(x, kernel, stride, [0; 2], true, false),
        Layer::BatchNorm { epsilon } => B::batch_norm(x, input(1)?, input(2)?, input(3)?, input(4)?, epsilon),
        Layer::LayerNorm { epsilon } => B::layer_norm(x, input(1)?, input(2), epsilon),
        #[cfg(feature = "media")]
        Layer::ConvTranspose { windows, groups } => match *windows {
            [a] => B::conv_transpose1d(x, input(1)?, input(2), transposed([a], groups)),
            [a, b] => B::conv_transpose2d(x, input(1)?, input(2), transposed([a, b], groups)),
            [a, b, c] => B::conv_transpose3d(x, input(1)?, input(2), transposed([a, b, c], groups)),
            _ => return None,
        },
        #[cfg(feature = "media")]
        Layer::DeformConv { windows, groups, offset_groups } => {
            let (x, options) = pad_asymmetric_conv_input::<B, 2>(x, conv(windows, groups));
            let stride = options.stride;
            let padding = options.padding_begin();
            let dilation = options.dilation;
            let options = DeformConvOptions::new(stride, padding, dilation, groups, offset_groups);
            // burn takes the offsets before the filters, and the mask before the bias.
            B::deform_conv2d(x, input(2)?, input(1)?, input(4), input(3), options)
        }
        #[cfg(feature = "media")]
        Layer::Interpolate { size, cubic, align_corners } => {
            let mode = if cubic { InterpolateMode::Bicubic } else { InterpolateMode::Bilinear };
            B::interpolate(x, size, InterpolateOptions::new(mode).with_align_corners(align_corners))
        }
        #[cfg(feature = "media")]
        Layer::GridSample { padding, align_corners } => {
            let options = GridSampleOptions::new(InterpolateMode::Bilinear).with_padding_mode(padding);
            B::float_grid_sample_2d(x, input(1)?, options.with_align_corners(align_corners))
        }
    })
}

fn conv<const N: usize>(windows: [Window; N], groups: usize) -> ConvOptions<N> {
    ConvOptions::new_with_padding(
        windows.map(|window| window.stride),
        windows.map(|window| window.padding),
        windows.map(|window| window.dilation),
        groups,
    )
}

#[cfg(feature = "media")]
fn transposed<const N: usize>(windows: [Window; N], groups: usize) -> ConvTransposeOptions<N> {
    ConvTransposeOptions::new(
        windows.map(|window| window.stride),
        [0; N],
        windows.map(|window| window.padding.1),
        windows.map(|window| window.dilation),
        groups,
    )
}
