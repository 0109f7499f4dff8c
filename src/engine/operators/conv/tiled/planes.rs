//! Memory layouts of an image: planar, or channel-blocked with several channels interleaved at each pixel.
//!
//! ONNX tensors are planar, while the kernels for 3x3 filters work on a vector of channels at a time.
//! [`copy`] converts between the two, and places an image into a padded buffer.

use crate::transpose::transpose;

/// The planes of an image.
#[derive(Clone, Copy)]
pub(super) struct Planes {
    /// The number of interleaved channels: 1 or the lane count, so always a power of two.
    pub(super) beside: usize,
    /// The height and width of a plane, padding included.
    pub(super) rows: usize,
    pub(super) columns: usize,
    /// The offset of the first pixel that is not padding, and the unpadded height and width.
    pub(super) first: usize,
    pub(super) size: [usize; 2],
}

impl Planes {
    /// The number of elements that `channels` channels occupy.
    pub(super) fn elements(self, channels: usize) -> usize {
        channels.next_multiple_of(self.beside) * self.rows * self.columns
    }

    /// The offset of a row of a channel. Uses shifts, because a division would take longer than copying the
    /// row.
    fn at(self, channel: usize, row: usize) -> usize {
        let block = channel >> self.beside.trailing_zeros();
        let position = (block * self.rows + row) * self.columns + self.first;
        position * self.beside + (channel & (self.beside - 1))
    }
}

/// Copies an image from one layout to another. Leaves the padding untouched.
#[inline(always)]
pub(super) fn copy(input: &[f32], from: Planes, output: &mut [f32], to: Planes, channels: usize) {
    let [height, width] = from.size;
    if from.beside == to.beside {
        for channel in (0..channels).step_by(from.beside) {
            for row in 0..height {
                let row_of = &input[from.at(channel, row)..][..width * from.beside];
                output[to.at(channel, row)..][..row_of.len()].copy_from_slice(row_of);
            }
        }
        return;
    }

    // One side is planar and the other is blocked, so each row of a block of channels is transposed.
    let beside = from.beside.max(to.beside);
    for first in (0..channels).step_by(beside) {
        let count = beside.min(channels - first);
        for row in 0..height {
            let input = &input[from.at(first, row)..];
            let output = &mut output[to.at(first, row)..];
            if to.beside == 1 {
                transpose(
                    |position| &input[position * beside..],
                    [width, count],
                    output,
                    to.rows * to.columns,
                );
            } else {
                transpose(
                    |channel| &input[channel * from.rows * from.columns..],
                    [count, width],
                    output,
                    beside,
                );
            }
        }
    }
}
