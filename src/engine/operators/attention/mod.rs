//! Attention, FlexAttention, LinearAttention and RotaryEmbedding. The matrix products of dot-product
//! attention run on burn; scaling, masking and softmax between them run on the host.

pub(super) mod dot;
mod heads;
pub(super) mod linear;
mod mask;
pub(super) mod rotary;
