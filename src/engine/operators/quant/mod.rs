//! The ONNX quantization operators, which represent a float as an integer `q` that stands for
//! `(q - zero_point) * scale`.
//!
//! `linear` converts between the two forms. `conv` and `product` convolve and multiply quantized tensors,
//! with integer arithmetic.

pub(super) mod centred;
pub(super) mod conv;
pub(super) mod linear;
mod pairs;
pub(super) mod product;
mod scale;

use super::number::Number;

/// An integer type that floats are quantized to.
trait Quantized: Number {
    /// Converts `value`, saturating at the bounds of the type.
    fn saturated(value: f64) -> Self;
}

macro_rules! quantized {
    ($($type:ty),*) => {
        $(impl Quantized for $type {
            fn saturated(value: f64) -> $type {
                value as $type
            }
        })*
    };
}

quantized!(i8, u8, i16, u16);
