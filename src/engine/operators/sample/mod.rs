//! AffineGrid, GridSample and RoiAlign: sampling a tensor at fractional coordinates.

pub(super) mod affine;
pub(super) mod grid;
pub(super) mod region;
