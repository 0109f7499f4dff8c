//! The operators: for each the types it takes and gives, decided at load, and its kernel.

mod activation;
mod align;
mod arrange;
#[cfg(feature = "media")]
mod attention;
mod binary;
mod bits;
mod broadcast;
mod cast;
mod constants;
mod conv;
mod cumulative;
mod distance;
mod einsum;
mod elementary;
mod float;
mod flow;
#[cfg(feature = "media")]
mod fourier;
mod gated;
mod half;
mod hardmax;
mod indicate;
mod join;
mod linear;
mod link;
#[cfg(feature = "media")]
mod loss;
mod matrix;
mod ml;
mod norm;
mod number;
mod on_burn;
mod pad;
mod panel;
mod pick;
mod pool;
mod prelu;
mod quant;
mod rearrange;
mod recurrent;
mod reduce;
#[cfg(feature = "media")]
mod resize;
#[cfg(feature = "media")]
mod sample;
mod scatter;
mod select;
mod sliding;
mod softmax;
mod spec;
#[cfg(feature = "media")]
mod suppression;
mod table;
mod text;
mod trees;
mod unary;
mod unique;
mod weight_cache;
#[cfg(feature = "media")]
mod windows;

use super::{
    DType,
    columnar::Form,
    plan::{Kernel, Reason},
};

pub(super) use broadcast::{broadcast, row_major, strides};
pub(super) use cast::{of_f64, to_f64};
pub(super) use constants::held;
pub(super) use conv::{packs, takes_blocks, tiles};
pub(super) use einsum::einsum_labels;
pub(super) use elementary::double::powers;
pub(super) use float::Float;
pub(super) use flow::formals;
pub(super) use join::JOIN;
pub(super) use linear::dense_panels;
pub(super) use link::{LINK, Link};
pub(super) use ml::float_key;
pub(super) use panel::{Packed, PanelView, Panels};
pub(super) use pick::{ints, walked};
pub(super) use spec::{Refusal, Spec};
use table::Operator;
pub(super) use trees::{TREES, bounds};
pub(super) use unary::Loops;
pub(super) use weight_cache::WeightCache;

/// The domain of the operators that the engine itself makes. No file names it: it is no word.
pub(super) const OWN: &str = " ";
/// The layer that a pass makes of a product, a sum and an activation.
pub(super) const DENSE: (&str, &str) = (OWN, "Dense");
/// The convolution that a pass makes of one with constant filters and of what follows it.
pub(super) const CONV: (&str, &str) = (OWN, "Conv");
/// The tokenizer that gives the positions of its tokens in a pool.
pub(super) const TOKEN_NUMBERS: (&str, &str) = (OWN, "TokenNumbers");
/// What lays an operand along another from a given dimension on.
pub(super) const ALIGN: (&str, &str) = (OWN, "Align");

/// A dimension that may count from the last.
pub(super) fn axis(at: i64, rank: usize) -> Result<usize, Reason> {
    let place = if at < 0 { at + rank as i64 } else { at };
    let place = usize::try_from(place).ok().filter(|&place| place < rank);
    place.ok_or_else(|| format!("axis {at} is out of range for a tensor of rank {rank}"))
}

/// Refuses an operator that the engine does not know, or that this build leaves out.
pub(super) fn check_known(spec: &Spec<'_>) -> Result<(), Refusal> {
    table::find(spec).map(|_| ())
}

/// Whether the node's 16-bit floats are computed with as 32-bit ones.
pub(super) fn widens(spec: &Spec<'_>) -> bool {
    table::find(spec).is_ok_and(|operator| matches!(half::types(operator, spec), Ok((_, half::Width::Wider))))
}

/// The types that a node gives.
pub(super) fn types(spec: &Spec<'_>) -> Result<Vec<DType>, Refusal> {
    half::types(table::find(spec)?, spec).map(half::narrowed)
}

/// Compiles a node.
pub(super) fn compile(spec: &Spec<'_>) -> Result<Kernel, Refusal> {
    half::compile(table::find(spec)?, spec)
}

/// The columnar form of a node's operator, if it has one.
pub(super) fn columnar_form(spec: &Spec<'_>) -> Option<Form> {
    table::find(spec).ok()?.columnar
}
