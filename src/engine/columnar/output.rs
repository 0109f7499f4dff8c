//! The outputs of a columnar program.
//!
//! The program computes a *tile* of rows at a time and stores it column by column, with integers, booleans
//! and string indices as floats. After each tile, [`Output::store`] transposes the columns of an output back
//! to rows, converts them to the output's type and appends them to the result tensor.

use pulp::bytemuck::{Pod, cast_slice};

use super::{
    Builder, Precision,
    instruction::{Span, Tile},
    symbol::{INTEGER_BIAS, Symbol},
};
use crate::{
    CowTensor, DType, Data, Tensor, scratch,
    tensor::{Element, each_data},
    transpose::to_rows,
};

/// The columns that hold one output of the model, and the form of its tensor.
pub(super) struct Output {
    pub(super) span: Span,
    dtype: DType,
    /// The shape for one row.
    shape: Vec<usize>,
    /// The batch axis. If `None`, several rows are stacked along a new first axis.
    axis: Option<usize>,
}

impl Output {
    /// Returns `None` unless each row's elements are contiguous in the tensor.
    pub(super) fn new(builder: &mut Builder, symbol: &Symbol) -> Option<Output> {
        if symbol.row_run() != symbol.len() {
            return None;
        }

        let Symbol { dtype, ref shape, batch, .. } = *symbol;
        let terms = builder.terms(symbol)?;
        builder.cost.output_bytes += terms.len() * dtype.size();
        if dtype == DType::Str {
            // The references coexist with the copies that `CowTensor::into_owned` makes.
            builder.cost.output_bytes += terms.len() * size_of::<&str>();
            builder.cost.texts += terms.len();
        }

        let axis = batch.map(|batch| batch.axis).or((shape.first() == Some(&1)).then_some(0));
        Some(Output {
            span: builder.operand(&terms, Precision::computing(dtype))?,
            dtype,
            shape: shape.clone(),
            axis,
        })
    }

    /// An empty tensor with capacity for `rows` rows, which [`Output::store`] appends.
    pub(super) fn allocate<'a>(&self, rows: usize) -> CowTensor<'a> {
        let mut shape = self.shape.clone();
        match self.axis {
            Some(axis) => shape[axis] *= rows,
            None if rows > 1 => shape.insert(0, rows),
            None => {}
        }

        let len = rows * self.span.len as usize;
        if self.dtype == DType::Str {
            return CowTensor::Borrowed { shape, strings: Vec::with_capacity(len) };
        }
        let mut data = Data::empty(self.dtype);
        each_data!(&mut data, data => *data = Vec::with_capacity(len));
        CowTensor::Owned(Tensor { shape, data })
    }

    /// Appends the tile's rows to `result`.
    pub(super) fn store<'a>(
        &self,
        tile: &Tile<'a>,
        memory: &[f64],
        result: &mut CowTensor<'a>,
    ) -> Option<()> {
        match result {
            CowTensor::Owned(tensor) => self.store_numbers(tile, memory, &mut tensor.data),
            CowTensor::Borrowed { strings, .. } => self.store_strings(tile, memory, strings),
        }
    }

    fn store_strings<'a>(&self, tile: &Tile<'a>, memory: &[f64], strings: &mut Vec<&'a str>) -> Option<()> {
        let columns = &cast_slice::<f64, f32>(memory)[self.span.elements(tile.lanes)];
        for lane in 0..tile.rows {
            for column in 0..self.span.len as usize {
                strings.push(tile.text(columns[column * tile.lanes + lane], lane)?);
            }
        }
        Some(())
    }

    fn store_numbers(&self, tile: &Tile<'_>, memory: &[f64], data: &mut Data) -> Option<()> {
        let singles = || &cast_slice::<f64, f32>(memory)[self.span.elements(tile.lanes)];
        let doubles = || &memory[self.span.elements(tile.lanes)];
        // Adding the bias moves an integer into the low bits of the float. Unlike a cast, this vectorises
        // with AVX2.
        let integer =
            |value: f64| (value + INTEGER_BIAS).to_bits().wrapping_sub(INTEGER_BIAS.to_bits()) as i64;
        let width = self.span.len as usize;

        match data {
            Data::F32(data) => to_rows(singles(), tile.lanes, self.grow(tile, data), width),
            Data::F64(data) => to_rows(doubles(), tile.lanes, self.grow(tile, data), width),
            Data::I64(data) => {
                self.with_rows(tile, doubles(), |rows| data.extend(rows.iter().map(|value| integer(*value))))
            }
            Data::I32(data) => self.with_rows(tile, doubles(), |rows| {
                data.extend(rows.iter().map(|value| integer(*value) as i32))
            }),
            Data::Bool(data) => {
                self.with_rows(tile, singles(), |rows| data.extend(rows.iter().map(|value| *value != 0.0)))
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

    /// Calls `read` with the tile's elements in row-major order.
    fn with_rows<F: Pod>(&self, tile: &Tile<'_>, columns: &[F], read: impl FnOnce(&[F])) {
        let width = self.span.len as usize;
        if width == 1 || tile.lanes == 1 {
            return read(&columns[..tile.rows * width]);
        }
        scratch::with(tile.rows * width, |rows| {
            to_rows(columns, tile.lanes, rows, width);
            read(rows);
        });
    }
}
