//! Maps Conv outputs to window positions in a frame, including the positions that a fused MaxPool combines.
//!
//! A [`Frame`] is a padded copy of the input in which consecutive window positions are adjacent, so a
//! position is just an offset. The kernels compute sums for a contiguous range of positions, which includes
//! unused ones between the rows, and then pick out the outputs with the offsets that are computed here.

use std::ops::Range;

use super::frame::{Frame, RANK};

/// Window positions accumulated at a time, so that their sums stay in L1 cache until they are written.
const STRIP: usize = 120;

/// The outputs of a convolution, or of a fused MaxPool with non-overlapping windows.
pub(super) struct Positions {
    /// The first position of each output row.
    pub(super) rows: Vec<usize>,
    /// Outputs per row.
    pub(super) width: usize,
    /// The distance between the positions of consecutive outputs.
    pub(super) step: usize,
    /// The offsets from an output's first position to the others in its pooling window.
    pub(super) others: Vec<usize>,
    /// All rows, grouped into strips of nearby rows.
    pub(super) strips: Vec<Strip>,
}

/// Output rows that are accumulated together.
pub(super) struct Strip {
    pub(super) rows: Range<usize>,
    /// The first window position of the strip, and the number of positions that it spans.
    pub(super) start: usize,
    pub(super) length: usize,
}

impl Positions {
    /// Locates the outputs in `frame`. The pooling kernel `pool` must fit into the convolution's output.
    pub(super) fn new(frame: &Frame, pool: &[usize]) -> Positions {
        let missing = RANK - pool.len();
        let pool: [usize; RANK] = std::array::from_fn(|at| if at < missing { 1 } else { pool[at - missing] });
        let [planes, rows, columns] = &frame.tracks;

        let mut starts = Vec::new();
        for plane in 0..planes.axis.out / pool[0] {
            let start = plane * pool[0] * planes.step;
            starts.extend((0..rows.axis.out / pool[1]).map(|row| start + row * pool[1] * rows.step));
        }

        let mut others = Vec::new();
        for plane in 0..pool[0] {
            for row in 0..pool[1] {
                let start = plane * planes.step + row * rows.step;
                others.extend((0..pool[2]).map(|column| start + column));
            }
        }

        let width = columns.axis.out / pool[2];
        let step = pool[2];
        let strips = strips(&starts, (width - 1) * step + others.last().unwrap_or(&0) + 1);
        // The first offset is 0: the output's own position.
        others.remove(0);
        Positions { rows: starts, width, step, others, strips }
    }

    /// The number of results.
    pub(super) fn count(&self) -> usize {
        self.rows.len() * self.width
    }

    /// The length of the longest strip.
    pub(super) fn longest(&self) -> usize {
        self.strips.iter().map(|strip| strip.length).max().unwrap_or(0)
    }
}

/// Groups rows of `length` positions into strips.
fn strips(rows: &[usize], length: usize) -> Vec<Strip> {
    let mut strips: Vec<Strip> = Vec::new();
    for (number, &start) in rows.iter().enumerate() {
        match strips.last_mut() {
            // With padding wider than the kernel, a plane starts before the last rows of the previous one.
            Some(strip) if start >= strip.start && start + length - strip.start <= STRIP => {
                strip.length = strip.length.max(start + length - strip.start);
                strip.rows.end = number + 1;
            }
            _ => strips.push(Strip { rows: number..number + 1, start, length }),
        }
    }
    strips
}
