//! Conv, ConvTranspose, DeformConv, CausalConvWithState and Col2Im.
//!
//! Constant Conv weights are packed and run on native SIMD kernels, with a dedicated path for 3x3 filters;
//! `benches/engine.rs` compares them with burn's. Other float convolutions with one to three spatial axes run on burn,
//! and the rest use a plain loop.

#[cfg(feature = "media")]
pub(super) mod causal;
#[cfg(feature = "media")]
pub(super) mod deform;
mod direct;
mod filters;
#[cfg(feature = "media")]
pub(super) mod fold;
pub(super) mod forward;
mod frame;
mod positions;
mod shapes;
mod sweep;
#[cfg(test)]
mod tests;
mod tiled;
#[cfg(feature = "media")]
pub(super) mod transpose;

pub(super) use {
    direct::convolve,
    filters::{Filters, packed_bytes},
    shapes::{Shapes, groups},
};
pub(crate) use {
    filters::packs,
    tiled::{takes_blocks, tiles},
};
