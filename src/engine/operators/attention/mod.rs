//! Attention: values weighted by how well their keys answer a query. The products of matrices run on burn; what is
//! done to each score between them is a loop.

pub(super) mod dot;
mod heads;
pub(super) mod linear;
mod mask;
pub(super) mod rotary;
