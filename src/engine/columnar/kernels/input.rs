//! Loading an input: its rows become columns.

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
                row.iter()
                    .enumerate()
                    .for_each(|(column, value)| out[column * tile.lanes + lane] = (*value).into());
            }
            tile.pad(out);
            Some(())
        })
    }
}

/// Converts the bits of `i64`s in place. Bails out beyond [`INTEGER_LIMIT`].
#[inline(always)]
fn integers_to_floats(values: &mut [f64]) -> Option<()> {
    let mut shifted = 0;
    for value in values {
        shifted |= value.to_bits().wrapping_add(INTEGER_LIMIT as u64);
        *value = f64::from_bits(value.to_bits().wrapping_add(INTEGER_BIAS.to_bits())) - INTEGER_BIAS;
    }
    (shifted < 2 * INTEGER_LIMIT as u64).then_some(())
}
