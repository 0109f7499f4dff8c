//! The instruction set of columnar programs. Each kernel is defined next to the builder method that emits it.
//!
//! A kernel computes a tile of rows at once. A *column* holds one element for each of the tile's `lanes`
//! rows, and element `lane` of column `index` is at `index * lanes + lane`.

mod copy;
mod dense;
mod elementwise;
mod input;
mod lines;
mod matmul;
mod rank;
mod reduce;
mod rows;
mod table;

pub(crate) use dense::Metric;
pub(crate) use elementwise::Binary;
pub(crate) use lines::Lines;
pub(crate) use rank::Order;
pub(crate) use reduce::Reduction;
