//! Columnar execution: a model that treats each row separately, compiled to one program over tiles of rows.
//!
//! A tile stores a tensor column by column, so a SIMD lane is a row, as in a vectorised query engine (Boncz
//! et al., "MonetDB/X100", CIDR 2005). Vectors are full however narrow the tensor is, reductions need no
//! shuffles, and the tile stays in the cache from the first operator to the last. Shapes are resolved at
//! load: reshapes, slices and most casts cost nothing, and a run allocates only its outputs. A single row is
//! a tile of one lane.
//!
//! The [plan](crate::plan), the interpreter that runs one operator at a time, remains the definition of every
//! operator. A graph that cannot be [lowered](lower) has no program, and a program that meets an unusual
//! value (an index out of range, a huge integer) *bails out*: the plan runs the batch and reports any error.
//! `None` means one of these two throughout this module; [`compile`] turns it into a reason.

mod allocate;
mod builder;
mod instruction;
mod kernels;
pub(crate) mod lower;
mod output;
mod symbol;
#[cfg(test)]
mod tests;

pub(crate) use builder::{Builder, Math};
use instruction::{Instruction, Text, Tile};
pub(crate) use kernels::{Binary, Lines, Metric, Order, Reduction};
pub(crate) use lower::{Call, Form, Lowered, Rule, compile};
use output::Output;
pub(crate) use symbol::{Precision, Term, constants, repeat_each};

use crate::{
    CowTensor, Limits, RanOn, TensorView,
    budget::{self, Budget},
    scratch,
};

/// A tile has one lane, or a multiple of this many.
const BLOCK: usize = 16;
/// Fewer rows run one by one.
const MIN_TILE_ROWS: usize = 4;

/// A compiled model.
pub(crate) struct Program {
    instructions: Vec<Instruction>,
    outputs: Vec<Output>,
    texts: Vec<Text>,
    /// Size of the working memory, in columns of `f64`.
    columns: usize,
    /// Rows of a full tile.
    lanes: usize,
    cost: RowCost,
    /// Smaller batches are left to the plan.
    min_rows: usize,
    limits: Limits,
    /// An upper bound on its memory, apart from the weights that it shares with the plan.
    pub(crate) bytes: usize,
}

/// Upper bounds for one row.
#[derive(Clone, Copy, Default)]
struct RowCost {
    /// Elements of the largest tensor.
    widest: usize,
    /// Units of [work](Limits::work).
    work: usize,
    /// Multiplications in dense layers of `f32`.
    products: usize,
    output_bytes: usize,
    /// Strings that are compared or copied.
    texts: usize,
    /// Bytes of the longest constant string.
    longest_text: usize,
}

impl Program {
    /// Computes the outputs, or bails out. The caller has checked the inputs against the model's
    /// declarations, apart from the number of rows. `finished` is called after each instruction, for
    /// profilers.
    pub(crate) fn run<'a>(
        &'a self,
        inputs: &'a [TensorView<'a>],
        finished: &mut dyn FnMut(&str, RanOn),
    ) -> Option<Vec<CowTensor<'a>>> {
        let rows = *inputs.first()?.shape().first()?;
        let is_batch =
            rows >= self.min_rows && inputs.iter().all(|input| input.shape().first() == Some(&rows));
        if !is_batch || self.pads_too_much(rows) {
            return None;
        }

        // A large run needs one of the process's memory permits, and holds it until `large` is dropped.
        let bytes = self.bytes_within_limits(rows, inputs)?;
        let large = (bytes > self.limits.small_memory).then(|| Budget::new(&self.limits));
        if large.is_some() {
            budget::check_memory(bytes).ok()?;
        }

        let mut results: Vec<_> = self.outputs.iter().map(|output| output.allocate(rows)).collect();
        scratch::with(self.columns * self.lanes_for(rows), |memory| {
            let mut first = 0;
            while first < rows {
                let lanes = self.lanes_for(rows - first);
                let tile = Tile { inputs, texts: &self.texts, first, rows: lanes.min(rows - first), lanes };
                for instruction in &self.instructions {
                    (instruction.kernel)(&tile, &instruction.layout, memory)?;
                    finished(&instruction.operator, RanOn::Native);
                }

                for (output, result) in self.outputs.iter().zip(&mut results) {
                    output.store(&tile, memory, result)?;
                }
                finished("Output", RanOn::Native);
                first += tile.rows;
            }
            Some(results)
        })
    }

    /// The number of lanes of the next tile, when `rows` rows remain.
    fn lanes_for(&self, rows: usize) -> usize {
        if rows < MIN_TILE_ROWS { 1 } else { rows.next_multiple_of(BLOCK).min(self.lanes) }
    }

    /// Whether large dense layers would spend more time on unused lanes than the plan spends on its overhead.
    fn pads_too_much(&self, rows: usize) -> bool {
        /// A step of the plan has the overhead of this many multiplications, and this many more for each row.
        const OVERHEAD: (usize, usize) = (5_000, 500);

        // Running a row on its own costs about twice as much as a lane of a tile.
        let wasted = match rows % BLOCK {
            single @ ..MIN_TILE_ROWS => single.saturating_sub(1),
            used => BLOCK - used,
        };
        wasted * self.cost.products > self.instructions.len().saturating_mul(OVERHEAD.0 + rows * OVERHEAD.1)
    }

    /// The bytes that a run needs; `None` if it would exceed a limit.
    fn bytes_within_limits(&self, rows: usize, inputs: &[TensorView<'_>]) -> Option<usize> {
        let RowCost { widest, work, output_bytes, texts, longest_text, .. } = self.cost;
        let text_bytes =
            texts * inputs.iter().filter_map(TensorView::longest_text).fold(longest_text, usize::max);
        let working = self.columns * self.lanes_for(rows) * size_of::<f64>();
        let bytes = rows.saturating_mul(output_bytes + text_bytes).saturating_add(working);

        let fits = rows.saturating_mul(widest) <= self.limits.elements
            && rows.saturating_mul(work + text_bytes) <= self.limits.work
            && bytes <= self.limits.memory;
        fits.then_some(bytes)
    }
}
