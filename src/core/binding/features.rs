//! A batch of rows in the form that models take: one dense matrix for each input of the model.
//!
//! [`Compiled::gather_all`] fills a batch from packed rows, and the node hands it to the model.

use std::ops::Range;

use embergrid_catalog::ElementKind;
use serde::{Deserialize, Serialize};

use super::Compiled;

/// The inputs of a model for a batch of rows. It is reused: clearing it keeps the buffers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Features {
    /// The number of rows.
    pub rows: usize,
    /// One matrix for each input, in the model's order.
    pub inputs: Vec<Matrix>,
}

/// One input for a batch of rows: a matrix of `rows x columns` elements in row-major order.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Matrix {
    /// 32-bit floats.
    F32 {
        /// Elements per row.
        columns: usize,
        /// The elements, in row-major order.
        data: Vec<f32>,
    },
    /// 64-bit floats.
    F64 {
        /// Elements per row.
        columns: usize,
        /// The elements, in row-major order.
        data: Vec<f64>,
    },
    /// 64-bit integers.
    I64 {
        /// Elements per row.
        columns: usize,
        /// The elements, in row-major order.
        data: Vec<i64>,
    },
    /// 32-bit integers.
    I32 {
        /// Elements per row.
        columns: usize,
        /// The elements, in row-major order.
        data: Vec<i32>,
    },
    /// Bools.
    Bool {
        /// Elements per row.
        columns: usize,
        /// The elements, in row-major order.
        data: Vec<bool>,
    },
    /// Texts.
    Str {
        /// Elements per row.
        columns: usize,
        /// The elements, in row-major order.
        data: Vec<String>,
    },
    /// Image files.
    Bytes {
        /// Elements per row.
        columns: usize,
        /// The elements, in row-major order.
        data: Vec<Vec<u8>>,
    },
}

impl Features {
    /// An empty batch for this binding's model.
    pub fn new(binding: &Compiled) -> Self {
        let inputs = binding.inputs.iter().map(|input| Matrix::new(input.kind, input.width)).collect();
        Features { rows: 0, inputs }
    }

    /// Empties the batch and keeps its capacity.
    pub fn clear(&mut self) {
        self.retain(0, |_| false);
    }

    /// The size in bytes of the batch's largest row: 8 for each element, plus the bytes of its texts and
    /// images.
    pub fn max_row_bytes(&self) -> usize {
        let bytes = |row| self.inputs.iter().map(|input| input.row_bytes(row)).sum();
        (0..self.rows).map(bytes).max().unwrap_or(0)
    }

    /// Keeps the rows before `first`, and of the others those that `is_kept` accepts. It gets a row's index
    /// relative to `first`.
    pub(super) fn retain(&mut self, first: usize, is_kept: impl Fn(usize) -> bool) {
        self.rows = first + (0..self.rows - first).filter(|row| is_kept(*row)).count();
        for input in &mut self.inputs {
            input.retain(first, &is_kept);
        }
    }
}

impl Matrix {
    /// An empty matrix of this many columns.
    pub fn new(kind: ElementKind, columns: usize) -> Self {
        match kind {
            ElementKind::F32 => Matrix::F32 { columns, data: Vec::new() },
            ElementKind::F64 => Matrix::F64 { columns, data: Vec::new() },
            ElementKind::I64 => Matrix::I64 { columns, data: Vec::new() },
            ElementKind::I32 => Matrix::I32 { columns, data: Vec::new() },
            ElementKind::Bool => Matrix::Bool { columns, data: Vec::new() },
            ElementKind::Str => Matrix::Str { columns, data: Vec::new() },
            ElementKind::Bytes => Matrix::Bytes { columns, data: Vec::new() },
        }
    }

    /// The number of elements per row.
    pub fn columns(&self) -> usize {
        match self {
            Matrix::F32 { columns, .. }
            | Matrix::F64 { columns, .. }
            | Matrix::I64 { columns, .. }
            | Matrix::I32 { columns, .. }
            | Matrix::Bool { columns, .. }
            | Matrix::Str { columns, .. }
            | Matrix::Bytes { columns, .. } => *columns,
        }
    }

    /// Whether it has this type, and holds exactly `rows` rows of `columns` elements.
    pub(crate) fn has_form(&self, kind: ElementKind, rows: usize, columns: usize) -> bool {
        let (own_kind, elements) = match self {
            Matrix::F32 { data, .. } => (ElementKind::F32, data.len()),
            Matrix::F64 { data, .. } => (ElementKind::F64, data.len()),
            Matrix::I64 { data, .. } => (ElementKind::I64, data.len()),
            Matrix::I32 { data, .. } => (ElementKind::I32, data.len()),
            Matrix::Bool { data, .. } => (ElementKind::Bool, data.len()),
            Matrix::Str { data, .. } => (ElementKind::Str, data.len()),
            Matrix::Bytes { data, .. } => (ElementKind::Bytes, data.len()),
        };
        own_kind == kind && self.columns() == columns && rows.checked_mul(columns) == Some(elements)
    }

    /// All elements as numbers. Texts and images become NaN.
    pub fn numbers(&self) -> Vec<f64> {
        match self {
            Matrix::F32 { data, .. } => data.iter().copied().map(f64::from).collect(),
            Matrix::F64 { data, .. } => data.clone(),
            Matrix::I64 { data, .. } => data.iter().map(|number| *number as f64).collect(),
            Matrix::I32 { data, .. } => data.iter().copied().map(f64::from).collect(),
            Matrix::Bool { data, .. } => data.iter().copied().map(f64::from).collect(),
            Matrix::Str { data, .. } => vec![f64::NAN; data.len()],
            Matrix::Bytes { data, .. } => vec![f64::NAN; data.len()],
        }
    }

    /// Appends elements of another matrix, which must have the same type.
    pub(super) fn extend_from(&mut self, other: &Matrix, range: Range<usize>) {
        match (self, other) {
            (Matrix::F32 { data, .. }, Matrix::F32 { data: from, .. }) => {
                data.extend_from_slice(&from[range])
            }
            (Matrix::F64 { data, .. }, Matrix::F64 { data: from, .. }) => {
                data.extend_from_slice(&from[range])
            }
            (Matrix::I64 { data, .. }, Matrix::I64 { data: from, .. }) => {
                data.extend_from_slice(&from[range])
            }
            (Matrix::I32 { data, .. }, Matrix::I32 { data: from, .. }) => {
                data.extend_from_slice(&from[range])
            }
            (Matrix::Bool { data, .. }, Matrix::Bool { data: from, .. }) => {
                data.extend_from_slice(&from[range])
            }
            (Matrix::Str { data, .. }, Matrix::Str { data: from, .. }) => {
                data.extend_from_slice(&from[range])
            }
            (Matrix::Bytes { data, .. }, Matrix::Bytes { data: from, .. }) => {
                data.extend_from_slice(&from[range])
            }
            _ => debug_assert!(false, "the matrices differ in type"),
        }
    }

    fn row_bytes(&self, row: usize) -> usize {
        let heap_bytes = match self {
            Matrix::Str { columns, data } => data[row * columns..][..*columns].iter().map(String::len).sum(),
            Matrix::Bytes { columns, data } => data[row * columns..][..*columns].iter().map(Vec::len).sum(),
            _ => 0,
        };
        self.columns() * size_of::<f64>() + heap_bytes
    }

    fn retain(&mut self, first: usize, is_kept: &dyn Fn(usize) -> bool) {
        match self {
            Matrix::F32 { columns, data } => retain_rows(data, *columns, first, is_kept),
            Matrix::F64 { columns, data } => retain_rows(data, *columns, first, is_kept),
            Matrix::I64 { columns, data } => retain_rows(data, *columns, first, is_kept),
            Matrix::I32 { columns, data } => retain_rows(data, *columns, first, is_kept),
            Matrix::Bool { columns, data } => retain_rows(data, *columns, first, is_kept),
            Matrix::Str { columns, data } => retain_rows(data, *columns, first, is_kept),
            Matrix::Bytes { columns, data } => retain_rows(data, *columns, first, is_kept),
        }
    }
}

/// Implements [`Features::retain`] for one matrix: moves the kept rows to the front, in order, and drops the
/// rest.
fn retain_rows<T>(data: &mut Vec<T>, columns: usize, first: usize, is_kept: &dyn Fn(usize) -> bool) {
    let rows = data.len() / columns.max(1);
    let mut kept_end = first * columns;
    for row in first..rows {
        if !is_kept(row - first) {
            continue;
        }
        for column in 0..columns {
            data.swap(kept_end + column, row * columns + column);
        }
        kept_end += columns;
    }
    data.truncate(kept_end);
}
