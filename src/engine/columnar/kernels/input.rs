//! The instructions that load a model's inputs into a columnar program.
//!
//! An input tensor is row-major. The program computes a tile of rows at a time, and keeps one *column* of
//! floats for each element of a row, so loading transposes the tile's rows and converts integers and
//! booleans. Strings are not copied: their terms refer to the input.

use pulp::bytemuck::cast_slice_mut;

use crate::{
    DType,
    columnar::{
        Builder, Term,
        instruction::{Text, TextInput},
        symbol::{INTEGER_BIAS, INTEGER_LIMIT},
    },
    operators::Packed,
    simd::vectorized,
    tensor::Element,
    transpose::to_columns,
};

impl Builder {
    /// The `width` elements of a row of input number `input`.
    pub(in crate::columnar) fn load(
        &mut self,
        input: usize,
        dtype: DType,
        width: usize,
    ) -> Option<Vec<Term>> {
        match dtype {
            DType::F32 => self.load_floats::<f32>(input, width),
            DType::F64 => self.load_floats::<f64>(input, width),
            DType::I64 => self.load_integers(input, width),
            DType::I32 => self.load_widened::<i32, f64>(input, width),
            DType::Bool => self.load_widened::<bool, f32>(input, width),
            DType::Str => {
                (0..width).map(|index| self.text(Text::Input(TextInput { input, index, width }))).collect()
            }
            _ => None,
        }
    }

    fn load_floats<T: Packed>(&mut self, input: usize, width: usize) -> Option<Vec<Term>> {
        self.emit::<T, T, 0>([], width, move |tile, [], out| {
            to_columns(tile.input(input, width)?, width, out, tile.lanes);
            tile.pad(out);
            Some(())
        })
    }

    fn load_integers(&mut self, input: usize, width: usize) -> Option<Vec<Term>> {
        self.emit::<f64, f64, 0>([], width, move |tile, [], out| {
            to_columns::<i64>(tile.input(input, width)?, width, cast_slice_mut(out), tile.lanes);
            tile.pad(out);
            vectorized!(integers_to_floats(out))
        })
    }

    fn load_widened<T: Element + Copy + Into<F>, F: Packed>(
        &mut self,
        input: usize,
        width: usize,
    ) -> Option<Vec<Term>> {
        self.emit::<F, F, 0>([], width, move |tile, [], out| {
            for (lane, row) in tile.input::<T>(input, width)?.chunks_exact(width).enumerate() {
                for (column, value) in row.iter().enumerate() {
                    out[column * tile.lanes + lane] = (*value).into();
                }
            }
            tile.pad(out);
            Some(())
        })
    }
}

/// Converts `i64`s, given as their bits, to `f64` in place. Returns `None`, which leaves the batch to the
/// interpreter, if one is beyond [`INTEGER_LIMIT`].
#[inline(always)]
fn integers_to_floats(values: &mut [f64]) -> Option<()> {
    // Adding the limit maps the valid range to `0..2 * INTEGER_LIMIT`. That bound is a power of two, so one
    // test of the OR of all values checks them all.
    let mut shifted = 0;
    for value in values {
        shifted |= value.to_bits().wrapping_add(INTEGER_LIMIT as u64);
        // The floats around the bias are one apart, so adding an integer to its bits adds it to its value.
        *value = f64::from_bits(value.to_bits().wrapping_add(INTEGER_BIAS.to_bits())) - INTEGER_BIAS;
    }
    (shifted < 2 * INTEGER_LIMIT as u64).then_some(())
}
