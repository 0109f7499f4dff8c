//! Samples between the elements of a tensor: at the points of a grid, or in regions of interest.

pub(super) mod affine;
pub(super) mod grid;
pub(super) mod region;
