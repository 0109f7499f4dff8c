//! The *frame*: a copy of a convolution's input, laid out for the SIMD kernels.
//!
//! In a frame, every kernel element is at a constant offset (its *tap*) from the start of the window, and
//! consecutive window positions are adjacent in memory. A convolution with any padding, stride and dilation
//! then becomes a sum of contiguous runs.
//!
//! Padding is stored as zeros. An axis with stride `s` is split into `s` tracks, each holding every `s`-th
//! element (a polyphase decomposition). With stride 2, the row `a b c d e f` is stored as `a c e` and
//! `b d f`.

use super::super::sliding::Axis;

/// The number of spatial axes of a frame. An input with fewer gets leading axes of size 1.
pub(super) const RANK: usize = 3;
/// Elements per cache line.
const LINE: usize = 16;

/// The layout of one spatial axis of the input, with all of its tracks.
#[derive(Clone, Copy)]
pub(super) struct Track {
    pub(super) axis: Axis,
    /// The window's stride, which is also the number of tracks.
    stride: usize,
    /// Elements of a track.
    length: usize,
    /// The distance between consecutive window positions.
    pub(super) step: usize,
    /// The distance between consecutive tracks.
    leap: usize,
}

impl Track {
    fn new(axis: Axis) -> Track {
        // The stride is irrelevant if there is only one window position.
        let stride = if axis.out > 1 { axis.stride } else { 1 };
        let length = match stride {
            // The padding after one row doubles as the padding before the next.
            1 => axis.size + axis.before.max(axis.after),
            _ => (axis.before + axis.size + axis.after).div_ceil(stride),
        };
        Track { axis, stride, length, step: 0, leap: 0 }
    }

    /// The offset of an element, whose index counts from the start of the padding.
    fn at(&self, element: usize) -> usize {
        element / self.stride * self.step + element % self.stride * self.leap
    }
}

/// The layout of an input: the same for each of its channels.
pub(super) struct Frame {
    pub(super) tracks: [Track; RANK],
    /// Elements of a channel.
    pub(super) channel: usize,
    /// The offset of each kernel element from the start of the window.
    pub(super) taps: Vec<usize>,
    /// The offset of each input row in a channel, including the leading padding of all axes but the last.
    rows: Vec<usize>,
}

impl Frame {
    /// The layout for a window of at most [`RANK`] dimensions.
    pub(super) fn new(axes: &[Axis]) -> Frame {
        // A missing axis has one element and one window position.
        const ALONE: Axis = Axis { size: 1, kernel: 1, stride: 1, dilation: 1, before: 0, after: 0, out: 1 };
        let missing = RANK - axes.len();
        let mut tracks =
            std::array::from_fn(|at| Track::new(if at < missing { ALONE } else { axes[at - missing] }));

        // The positions within the tracks vary fastest, in row-major order. The choice of tracks varies
        // slowest.
        let mut channel = 1;
        for track in tracks.iter_mut().rev() {
            track.step = channel;
            channel *= track.length;
        }
        for track in &mut tracks {
            track.leap = channel;
            channel *= track.stride;
        }

        // An odd number of cache lines, so that channels do not map to the same cache sets and evict each
        // other.
        let channel = channel.next_multiple_of(LINE) | LINE;

        let taps = combined(&tracks, |axis| (0, axis.dilation, axis.kernel));
        let [planes, rows, _] = tracks;
        let rows = combined(&[planes, rows], |axis| (axis.before, 1, axis.size));
        Frame { tracks, channel, taps, rows }
    }

    /// The buffer length needed to read `channels` channels at the given number of consecutive window
    /// positions.
    pub(super) fn extent(&self, channels: usize, positions: usize) -> usize {
        channels * self.channel + self.taps.iter().max().unwrap_or(&0) + positions
    }

    /// Copies one channel into a frame whose padding is already zero.
    pub(super) fn fill<T: Copy>(&self, channel: &[T], frame: &mut [T]) {
        let columns = &self.tracks[RANK - 1];
        let before = columns.axis.before;
        for (row, &start) in channel.chunks_exact(columns.axis.size).zip(&self.rows) {
            if columns.stride == 1 {
                frame[start + before..][..row.len()].copy_from_slice(row);
                continue;
            }

            for first in 0..columns.stride.min(row.len()) {
                let track = &mut frame[start + columns.at(before + first)..];
                match columns.stride {
                    // A constant stride lets the compiler vectorize the loop.
                    2 => copy_strided(&row[first..], 2, track),
                    stride => copy_strided(&row[first..], stride, track),
                }
            }
        }
    }
}

/// Copies every `stride`-th element, from the first on.
#[inline(always)]
fn copy_strided<T: Copy>(from: &[T], stride: usize, to: &mut [T]) {
    let steps = from.chunks_exact(stride);
    if let Some(last) = steps.remainder().first() {
        to[steps.len()] = *last;
    }
    to.iter_mut().zip(steps).for_each(|(to, step)| *to = step[0]);
}

/// The offsets of a grid of elements, in row-major order. `listed` returns `(first, step, count)` for each
/// axis, counted from the start of the padding.
fn combined<const N: usize>(
    tracks: &[Track; N],
    listed: impl Fn(&Axis) -> (usize, usize, usize),
) -> Vec<usize> {
    let mut positions = vec![0];
    for track in tracks {
        let (first, step, count) = listed(&track.axis);
        let along = (0..count).map(|element| track.at(first + element * step));
        positions =
            positions.iter().flat_map(|start| along.clone().map(move |position| start + position)).collect();
    }
    positions
}
