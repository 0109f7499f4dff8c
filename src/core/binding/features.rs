//! A batch of rows in the form that models take.

use serde::{Deserialize, Serialize};

use super::Compiled;
use crate::catalog::ElementKind;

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
}

impl Features {
    /// An empty batch for this binding's model.
    pub fn new(binding: &Compiled) -> Self {
        let inputs = binding.inputs.iter().map(|input| Matrix::new(input.kind, input.width)).collect();
        Features { rows: 0, inputs }
    }

    /// Empties the batch and keeps its capacity.
    pub fn clear(&mut self) {
        self.truncate(0);
    }

    /// Keeps the first `rows` rows.
    pub(super) fn truncate(&mut self, rows: usize) {
        self.rows = rows;
        self.inputs.iter_mut().for_each(|input| input.truncate(rows));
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
        }
    }

    /// Elements a row.
    pub fn columns(&self) -> usize {
        match self {
            Matrix::F32 { columns, .. }
            | Matrix::F64 { columns, .. }
            | Matrix::I64 { columns, .. }
            | Matrix::I32 { columns, .. }
            | Matrix::Bool { columns, .. }
            | Matrix::Str { columns, .. } => *columns,
        }
    }

    fn truncate(&mut self, rows: usize) {
        match self {
            Matrix::F32 { columns, data } => data.truncate(rows * *columns),
            Matrix::F64 { columns, data } => data.truncate(rows * *columns),
            Matrix::I64 { columns, data } => data.truncate(rows * *columns),
            Matrix::I32 { columns, data } => data.truncate(rows * *columns),
            Matrix::Bool { columns, data } => data.truncate(rows * *columns),
            Matrix::Str { columns, data } => data.truncate(rows * *columns),
        }
    }
}
