//! Conv as a matrix product of the filters and the unfolded input (im2col), for the backend `ndarray`.
//!
//! That backend is burn-ndarray, the CPU backend of the tensor library burn. Its own convolution is slow: it
//! makes two array views for each weight and row of the output, and is optimised for size in the profile
//! `release`. Its matrix products are those of the crate `matrixmultiply`, which is optimised for speed.
//!
//! *Unfolding* copies the input elements under each position of the window into one column of a matrix.

use super::{
    super::{
        float::{Float, each_float},
        linear::multiply,
        sliding::{each_element, gather, volume},
    },
    Shapes,
    filters::LEAST,
};
use crate::{
    Tensor, budget,
    device::{Binary, DeviceTensor, Fault},
    plan::Operands,
    tensor::Element,
};

/// The shape of the unfolded input: a matrix `[window elements, positions]` for each image and group.
fn shape(shapes: &Shapes) -> [usize; 4] {
    let window = shapes.channels.saturating_mul(volume(&shapes.axes, |axis| axis.kernel));
    [shapes.batch, shapes.groups, window, volume(&shapes.axes, |axis| axis.out)]
}

/// Whether enough filters share the unfolded input, and there is memory for it and for the copies of an
/// output of this shape.
pub(super) fn suits(shapes: &Shapes, input: &DeviceTensor, output: &[usize]) -> bool {
    let unfolded = shape(shapes).into_iter().fold(1, usize::saturating_mul);
    let elements = unfolded.saturating_add(input.len() + 4 * output.iter().product::<usize>());
    shapes.filters >= LEAST && unfolded > 0 && elements.saturating_mul(input.dtype().size()) <= budget::left()
}

/// Unfolds the input on the host, multiplies the filters by it on the device, and adds the bias.
pub(super) fn convolve(
    operands: &mut Operands<'_, '_, '_>,
    shapes: &Shapes,
    output: &[usize],
) -> Result<DeviceTensor, Fault> {
    let input = operands.get(0)?.download()?;
    let shape = shape(shapes);
    let count = shape.iter().product::<usize>();
    budget::check_memory(count * input.dtype().size())?;
    budget::computed(count)?;

    let windows = each_float!(input.dtype(), F => Ok(F::data(unfolded(shapes, &F::owned(input.data)?))))?;
    let windows = operands.upload(Tensor::new(shape, windows))?;

    let filters = operands.get(1)?.reshape(&[shapes.groups, shapes.filters, shape[2]])?;
    let mut sums = multiply(&filters, &windows)?;
    if let Some(bias) = operands.optional(2)? {
        sums = sums.binary(Binary::Add, &bias.reshape(&[shapes.groups, shapes.filters, 1])?)?;
    }
    sums.reshape(output)
}

/// For each channel and kernel element, the input elements under it at all positions. Padding is zero.
fn unfolded<T: Float>(shapes: &Shapes, input: &[T]) -> Vec<T> {
    let axes = shapes.axes.as_slice();
    let [size, kernel, out] =
        [volume(axes, |axis| axis.size), volume(axes, |axis| axis.kernel), volume(axes, |axis| axis.out)];

    let mut windows = vec![T::zero(); input.len() / size * kernel * out];
    for (channel, windows) in input.chunks_exact(size).zip(windows.chunks_exact_mut(kernel * out)) {
        each_element(axes, |element| {
            let flat = element.iter().zip(axes).fold(0, |flat, (at, axis)| flat * axis.kernel + at);
            gather(axes, element, channel, &mut windows[flat * out..], &|copy: &mut T, value| *copy = value);
        });
    }
    windows
}
