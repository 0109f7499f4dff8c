//! Quantisation: floats as integers, by a scale and the integer that stands for zero. Integers are multiplied as such.

pub(super) mod centred;
pub(super) mod conv;
pub(super) mod linear;
pub(super) mod product;
mod scale;

use super::number::Number;

/// A type of integers that floats are quantised to.
trait Quantized: Number {
    /// The nearest to a number.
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
