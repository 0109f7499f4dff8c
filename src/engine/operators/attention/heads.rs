//! The queries, keys and values of the attention operators, split into heads.
//!
//! ONNX passes them either *packed*, as `[batch, length, heads * size]`, or as
//! `[batch, heads, length, size]`. The kernels work on the second layout only, and [`Heads`] converts from
//! and to both.

use super::super::{
    super::{Tensor, plan::Reason},
    float::Float,
};

/// A tensor of shape `[batch, heads, length, size]`.
#[derive(Clone, Debug)]
pub(super) struct Heads<T> {
    pub(super) batch: usize,
    pub(super) heads: usize,
    pub(super) length: usize,
    pub(super) size: usize,
    pub(super) data: Vec<T>,
}

impl<T: Float> Heads<T> {
    /// Copies a tensor of shape `[batch, heads, length, size]`, or `[batch, length, heads * size]` if `heads`
    /// is given.
    pub(super) fn new(shape: &[usize], data: &[T], heads: Option<usize>) -> Result<Self, Reason> {
        match (shape, heads) {
            (&[batch, heads, length, size], _) => {
                Ok(Heads { batch, heads, length, size, data: data.to_vec() })
            }
            (&[batch, length, width], Some(heads)) if heads > 0 && width.is_multiple_of(heads) => {
                let size = width / heads;
                let data = swapped(data, [batch, length, heads, size]);
                Ok(Heads { batch, heads, length, size, data })
            }
            (_, Some(heads)) => Err(format!(
                "expected a 4-D input, or a 3-D one divisible into {heads} heads, got shape {shape:?}"
            )),
            (_, None) => {
                Err(format!("expected a 4-D input since no number of heads is given, got shape {shape:?}"))
            }
        }
    }

    pub(super) fn shape(&self) -> [usize; 4] {
        [self.batch, self.heads, self.length, self.size]
    }

    /// The vector of one head at one position of the sequence.
    pub(super) fn row(&self, batch: usize, head: usize, step: usize) -> &[T] {
        &self.data[((batch * self.heads + head) * self.length + step) * self.size..][..self.size]
    }

    /// Converts to a 3-D tensor if `packed`, else to a 4-D one.
    pub(super) fn tensor(self, packed: bool) -> Tensor {
        let [batch, heads, length, size] = self.shape();
        if !packed {
            return Tensor { shape: vec![batch, heads, length, size], data: T::data(self.data) };
        }
        let data = swapped(&self.data, [batch, heads, length, size]);
        Tensor { shape: vec![batch, length, heads * size], data: T::data(data) }
    }

    /// Appends `other` along the sequence axis.
    pub(super) fn followed_by(self, other: &Heads<T>) -> Result<Self, Reason> {
        let [batch, heads, length, size] = self.shape();
        if [other.batch, other.heads, other.size] != [batch, heads, size] {
            return Err(format!(
                "cannot append keys or values of shape {:?} to past ones of shape {:?}",
                other.shape(),
                self.shape()
            ));
        }

        let mut data = Vec::with_capacity(self.data.len() + other.data.len());
        for head in 0..batch * heads {
            data.extend_from_slice(&self.data[head * length * size..][..length * size]);
            data.extend_from_slice(&other.data[head * other.length * size..][..other.length * size]);
        }
        Ok(Heads { length: length + other.length, data, ..self })
    }
}

/// Transposes the middle two of four axes.
fn swapped<T: Copy>(data: &[T], [outer, rows, columns, size]: [usize; 4]) -> Vec<T> {
    let mut swapped = Vec::with_capacity(data.len());
    for block in 0..outer {
        for column in 0..columns {
            for row in 0..rows {
                swapped.extend_from_slice(&data[((block * rows + row) * columns + column) * size..][..size]);
            }
        }
    }
    swapped
}
