//! Convolutions. Filters that never change are packed and slid by loops of our own, those of three by three in a way of
//! their own; `benches/engine.rs` holds them beside burn's. Other floats of one to three spatial dimensions go
//! through burn, everything else through a loop.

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
mod places;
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
