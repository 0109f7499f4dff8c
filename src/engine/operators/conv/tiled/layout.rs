//! The positions of the 2x2 output tiles, and the fused Relu and MaxPool that finish them.
//!
//! Both kernels for 3x3 filters, the direct one and Winograd's, compute a tile from a 4x4 patch of the padded
//! input. A tile is exactly one window of a 2x2 MaxPool, so pooling reduces it to one output before it is
//! stored.

use pulp::Simd;

use super::{
    super::{super::sliding::Axes, Shapes, sweep},
    Planes,
};

/// A 2x2 tile of outputs that are computed together.
pub(super) struct Tile {
    /// The offset of the tile's 4x4 input patch.
    pub(super) input: usize,
    /// The offset of the tile's first output, or of its only output after pooling.
    output: usize,
    /// Whether there is a second column, and a second row.
    is_wide: bool,
    is_tall: bool,
}

/// Precomputed offsets for inputs of one size.
pub(super) struct Layout {
    pub(super) axes: Axes,
    pub(super) tiles: Vec<Tile>,
    /// The height and width of the padded input.
    pub(super) rows: usize,
    pub(super) columns: usize,
    /// The height and width of the output.
    pub(super) size: [usize; 2],
}

impl Layout {
    pub(super) fn new(shapes: &Shapes, pool: bool) -> Layout {
        let out = [shapes.axes[0].out, shapes.axes[1].out];
        // The input is padded to whole tiles, and a 3x3 window needs two more rows and columns.
        let [rows, columns] = out.map(|out| out.next_multiple_of(2) + 2);

        // Pooling drops incomplete windows.
        let size = if pool { out.map(|out| out / 2) } else { out };
        let count = if pool { size } else { out.map(|out| out.div_ceil(2)) };
        let step = if pool { 1 } else { 2 };

        let tile = |row: usize, column: usize| Tile {
            input: 2 * row * columns + 2 * column,
            output: step * (row * size[1] + column),
            is_wide: 2 * column + 1 < out[1],
            is_tall: 2 * row + 1 < out[0],
        };
        let tiles = (0..count[0]).flat_map(|row| (0..count[1]).map(move |column| (row, column)));
        let tiles = tiles.map(|(row, column)| tile(row, column)).collect();
        Layout { axes: shapes.axes.clone(), tiles, rows, columns, size }
    }

    /// The unpadded input, with `beside` channels interleaved.
    pub(super) fn input(&self, beside: usize) -> Planes {
        let size = [self.axes[0].size, self.axes[1].size];
        Planes { beside, rows: size[0], columns: size[1], first: 0, size }
    }

    /// The padded input.
    pub(super) fn frame(&self, beside: usize) -> Planes {
        let first = self.axes[0].before * self.columns + self.axes[1].before;
        Planes { rows: self.rows, columns: self.columns, first, ..self.input(beside) }
    }

    /// The output. It has no padding, so each plane is treated as a single row.
    pub(super) fn output(&self, beside: usize) -> Planes {
        let positions = self.size[0] * self.size[1];
        Planes { beside, rows: 1, columns: positions, first: 0, size: [1, positions] }
    }
}

/// The operations applied to the sums of a tile before they are stored.
#[derive(Clone, Copy)]
pub(super) struct Finish {
    /// Whether to apply Relu.
    pub(super) relu: bool,
    /// Whether to apply a 2x2 MaxPool.
    pub(super) pool: bool,
    /// Outputs per row.
    pub(super) width: usize,
    /// Whether the inputs are so small that no sum can be NaN. The CPU's plain maximum, which need not
    /// propagate NaN, is then enough.
    pub(super) is_small: bool,
}

impl Finish {
    /// Writes one tile's outputs for a vector of filters into their plane.
    #[inline(always)]
    pub(super) fn write<S: Simd>(self, simd: S, sums: [S::f32s; 4], tile: &Tile, plane: &mut [S::f32s]) {
        let [a, b, c, d] = sums;
        if self.pool {
            let most = self.larger(simd, self.larger(simd, a, b), self.larger(simd, c, d));
            plane[tile.output] = self.rectified(simd, most);
            return;
        }

        plane[tile.output] = self.rectified(simd, a);
        if tile.is_wide {
            plane[tile.output + 1] = self.rectified(simd, b);
        }
        if tile.is_tall {
            plane[tile.output + self.width] = self.rectified(simd, c);
            if tile.is_wide {
                plane[tile.output + self.width + 1] = self.rectified(simd, d);
            }
        }
    }

    #[inline(always)]
    fn larger<S: Simd>(self, simd: S, one: S::f32s, other: S::f32s) -> S::f32s {
        if self.is_small { simd.max_f32s(one, other) } else { sweep::larger(simd, one, other) }
    }

    #[inline(always)]
    fn rectified<S: Simd>(self, simd: S, value: S::f32s) -> S::f32s {
        match (self.relu, self.is_small) {
            (false, _) => value,
            (true, true) => simd.max_f32s(value, simd.splat_f32s(0.0)),
            (true, false) => sweep::positive(simd, value),
        }
    }
}
