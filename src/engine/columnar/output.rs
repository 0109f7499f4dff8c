//! The outputs of a program: columns are written back as rows.

use pulp::bytemuck::cast_slice;

use super::instruction::{Span, Tile};
use super::symbol::{INTEGER_BIAS, Symbol};
use super::{Builder, Precision};
use crate::{
    DType, Data, Tensor,
    tensor::{Element, each_data},
    transpose::to_rows,
};

pub(super) struct Output {
    pub(super) span: Span,
    dtype: DType,
    /// The shape for one row.
    shape: Vec<usize>,
    /// The dimension that grows with the batch. None: several rows are stacked along a new first one.
    axis: Option<usize>,
}

impl Output {
    /// None unless the tensor holds one row after the other.
    pub(super) fn new(builder: &mut Builder, symbol: &Symbol) -> Option<Output> {
        if symbol.row_run() != symbol.len() {
            return None;
        }
        let Symbol { dtype, ref shape, batch, .. } = *symbol;
        let terms = builder.terms(symbol)?;
        builder.cost.output_bytes += terms.len() * dtype.size();
        builder.cost.texts += if dtype == DType::Str { terms.len() } else { 0 };
        let axis = batch.map(|batch| batch.axis).or((shape.first() == Some(&1)).then_some(0));
        Some(Output {
            span: builder.operand(&terms, Precision::computing(dtype))?,
            dtype,
            shape: shape.clone(),
            axis,
        })
    }

    /// A tensor with capacity for so many rows, which [`Output::store`] appends.
    pub(super) fn allocate(&self, rows: usize) -> Tensor {
        let mut shape = self.shape.clone();
        match self.axis {
            Some(axis) => shape[axis] *= rows,
            None if rows > 1 => shape.insert(0, rows),
            None => {}
        }
        let mut data = Data::empty(self.dtype);
        each_data!(&mut data, data => *data = Vec::with_capacity(rows * self.span.len as usize));
        Tensor { shape, data }
    }

    pub(super) fn store(&self, tile: &Tile<'_>, memory: &[f64], data: &mut Data) -> Option<()> {
        let singles = || &cast_slice::<f64, f32>(memory)[self.span.elements(tile.lanes)];
        let doubles = || &memory[self.span.elements(tile.lanes)];
        let integer =
            |value: f64| (value + INTEGER_BIAS).to_bits().wrapping_sub(INTEGER_BIAS.to_bits()) as i64;
        let width = self.span.len as usize;
        match data {
            Data::F32(data) => to_rows(singles(), tile.lanes, self.grow(tile, data), width),
            Data::F64(data) => to_rows(doubles(), tile.lanes, self.grow(tile, data), width),
            Data::I64(data) => {
                let rows = self.grow(tile, data);
                to_rows(cast_slice(doubles()), tile.lanes, rows, width);
                rows.iter_mut().for_each(|value| *value = integer(f64::from_bits(*value as u64)));
            }
            Data::I32(data) => self.append(tile, doubles(), data, |value, _| Some(integer(value) as i32))?,
            Data::Bool(data) => self.append(tile, singles(), data, |value, _| Some(value != 0.0))?,
            Data::Str(data) => {
                self.append(tile, singles(), data, |value, lane| tile.text(value, lane).cloned())?
            }
            _ => return None,
        }
        Some(())
    }

    /// Appends space for the tile's rows.
    fn grow<'a, T: Element>(&self, tile: &Tile<'_>, data: &'a mut Vec<T>) -> &'a mut [T] {
        let start = data.len();
        data.resize(start + tile.rows * self.span.len as usize, T::default());
        &mut data[start..]
    }

    fn append<F: Copy, T>(
        &self,
        tile: &Tile<'_>,
        columns: &[F],
        data: &mut Vec<T>,
        convert: impl Fn(F, usize) -> Option<T>,
    ) -> Option<()> {
        for lane in 0..tile.rows {
            for column in 0..self.span.len as usize {
                data.push(convert(columns[column * tile.lanes + lane], lane)?);
            }
        }
        Some(())
    }
}
