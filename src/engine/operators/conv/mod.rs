//! Conv, ConvTranspose, DeformConv, CausalConvWithState and Col2Im.
//!
//! Constant Conv weights are packed at load for the SIMD kernels, with a dedicated path for 3x3 filters;
//! `benches/engine.rs` compares them with burn's. [`forward`] chooses a kernel for the other cases.

#[cfg(feature = "media")]
pub(super) mod causal;
#[cfg(feature = "media")]
mod col2im;
#[cfg(feature = "media")]
pub(super) mod deform;
mod direct;
mod filters;
#[cfg(feature = "media")]
pub(super) mod fold;
pub(super) mod forward;
mod frame;
mod planar;
mod positions;
mod shapes;
mod sweep;
#[cfg(test)]
mod tests;
mod tiled;
#[cfg(feature = "media")]
pub(super) mod transpose;
mod unfold;

pub(super) use direct::convolve;
pub(crate) use filters::packs;
pub(super) use filters::{Filters, packed_bytes};
pub(super) use shapes::{Shapes, groups};
pub(crate) use tiled::{takes_blocks, tiles};
