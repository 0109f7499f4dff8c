//! The instruction set. Each kernel is defined next to the builder method that emits it.
//!
//! Element `lane` of column `index` is at `index * lanes + lane`.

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
