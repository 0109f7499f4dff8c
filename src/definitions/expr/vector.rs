//! SQL's functions of vectors: `[x, ..]`, `v[i]`, and the distances between two vectors.
//!
//! A vector is the little-endian bytes of its `f32` elements, which are read in place from the row. The sums
//! of a distance are accumulated in `f32`, with the widest SIMD instructions of the processor, so their last
//! bits depend on that width. If a sum overflows or may have underflowed, it is computed again in `f64`.

use embergrid_base::prefetch::prefetch_line;
use pulp::{Arch, Simd, WithSimd, bytemuck::pod_read_unaligned};

use super::{
    cast::narrow,
    eval::Fault,
    scope::RowInput,
    value::{Type, Value},
};

/// A sum of squares below this may have lost terms to underflow in `f32`.
const TINY: f64 = 1e-30;

const BEYOND_F32: Fault =
    Fault::Argument(&("a number is beyond the range of a vector's elements", "the elements are f32"));
const NEGATIVE_INDEX: Fault =
    Fault::Argument(&("the index of a vector is negative", "the first element is v[1]"));

/// A function of vectors, or one that makes a vector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum VectorFunction {
    Distance(Distance),
    /// `v[i]`.
    Element,
    /// `[x, ..]`.
    Build,
}

/// A measure of two vectors of the same length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Distance {
    Dot,
    Cosine,
    L2,
}

/// The constant with these little-endian elements.
pub(super) fn constant(bytes: Vec<u8>) -> (Value<'static>, Type) {
    let len = (bytes.len() / size_of::<f32>()) as u32;
    (Value::Vector(bytes.into()), Type::Vector(len))
}

impl VectorFunction {
    /// Computes the function, which is null if an argument is.
    pub(super) fn call(
        self,
        arguments: &[Value<'_>],
        row_input: &RowInput<'_>,
    ) -> Result<Value<'static>, Fault> {
        Ok(match (self, arguments) {
            (VectorFunction::Distance(distance), [Value::Vector(a), Value::Vector(b)]) => {
                row_input.spend_scan(a.len() + b.len())?;
                distance.between(a.as_chunks().0, b.as_chunks().0).map_or(Value::Null, Value::Float)
            }
            (VectorFunction::Element, [Value::Vector(vector), Value::Int(index)]) => {
                // Elements are counted from 1. The index 0, and one beyond the end, give null.
                let index = usize::try_from(*index).map_err(|_| NEGATIVE_INDEX)?;
                let elements: &Elements = vector.as_chunks().0;
                let element = index.checked_sub(1).and_then(|offset| elements.get(offset));
                element.map_or(Value::Null, |bytes| Value::Float(f32::from_le_bytes(*bytes).into()))
            }
            (VectorFunction::Build, numbers) => {
                let mut bytes = Vec::with_capacity(size_of::<f32>() * numbers.len());
                for number in numbers {
                    let Some(number) = number.as_f64() else { return Ok(Value::Null) };
                    bytes.extend(narrow(number).ok_or(BEYOND_F32)?.to_le_bytes());
                }
                Value::Vector(bytes.into())
            }
            _ => Value::Null,
        })
    }
}

/// The elements of a vector, each as its little-endian bytes. Within a row they need not be aligned.
pub(super) type Elements = [[u8; 4]];

impl Distance {
    /// The distance between two vectors; `None` for the cosine distance from a vector of zeros.
    pub(super) fn between(self, a: &Elements, b: &Elements) -> Option<f64> {
        // One kernel serves both functions. A prefetch of the bytes that it is about to read has no effect.
        self.between_prefetching(a, b, [a, b])
    }

    /// Like [`between`](Self::between), and meanwhile prefetches the `next` two vectors. A scan computes one
    /// distance after the other, and would otherwise wait for memory most of the time.
    #[inline]
    pub(super) fn between_prefetching(self, a: &Elements, b: &Elements, next: [&Elements; 2]) -> Option<f64> {
        let mut sums = Arch::new().dispatch(Sums { distance: self, a, b, next });

        // Squares leave the range of `f32` for elements such as 1e30 or 1e-30. For the cosine it suffices to
        // check the norms, which bound the dot product.
        let checked = if self == Distance::Cosine { &sums[1..] } else { &sums[..1] };
        let is_reliable = checked.iter().all(|sum| sum.is_finite() && sum.abs() >= TINY);
        if !is_reliable {
            sums = self.add_wide([0.0; 3], a, b);
        }

        match (self, sums) {
            (Distance::Dot, [dot, ..]) => Some(dot),
            (Distance::L2, [squares, ..]) => Some(squares.sqrt()),
            (Distance::Cosine, [_, 0.0, _] | [_, _, 0.0]) => None,
            (Distance::Cosine, [dot, a_squares, b_squares]) => {
                let cosine = dot / (a_squares * b_squares).sqrt();
                Some(1.0 - cosine.clamp(-1.0, 1.0))
            }
        }
    }

    /// Adds the terms for the elements of `a` and `b` to the three [`Sums`], in `f64` and without SIMD.
    fn add_wide(self, sums: [f64; 3], a: &Elements, b: &Elements) -> [f64; 3] {
        let [mut sum, mut a_squares, mut b_squares] = sums;
        for (x, y) in a.iter().zip(b) {
            let x = f64::from(f32::from_le_bytes(*x));
            let y = f64::from(f32::from_le_bytes(*y));
            sum += if self == Distance::L2 { (x - y) * (x - y) } else { x * y };
            a_squares += x * x;
            b_squares += y * y;
        }
        [sum, a_squares, b_squares]
    }
}

/// The SIMD kernel of a distance. It computes three sums: the dot product, or the squared differences for L2;
/// then the squared norms of `a` and of `b`, which are valid only for the cosine.
struct Sums<'a> {
    distance: Distance,
    a: &'a Elements,
    b: &'a Elements,
    /// The vectors to prefetch, at the pace at which `a` and `b` are read.
    next: [&'a Elements; 2],
}

impl WithSimd for Sums<'_> {
    type Output = [f64; 3];

    #[inline(always)]
    fn with_simd<S: Simd>(self, simd: S) -> [f64; 3] {
        let lanes = size_of::<S::f32s>() / size_of::<f32>();
        let a_chunks = self.a.chunks_exact(lanes);
        let b_chunks = self.b.chunks_exact(lanes);
        let a_rest = a_chunks.remainder();
        let b_rest = b_chunks.remainder();

        let [mut sum, mut a_squares, mut b_squares] = [simd.splat_f32s(0.0); 3];
        for (chunk, (a, b)) in a_chunks.zip(b_chunks).enumerate() {
            for next in self.next {
                prefetch_line(next.as_ptr().wrapping_add(chunk * lanes).cast());
            }

            let x = pod_read_unaligned(a.as_flattened());
            let y = pod_read_unaligned(b.as_flattened());
            match self.distance {
                Distance::Dot => sum = simd.mul_add_e_f32s(x, y, sum),
                Distance::L2 => sum = simd.mul_add_e_f32s(simd.sub_f32s(x, y), simd.sub_f32s(x, y), sum),
                Distance::Cosine => {
                    sum = simd.mul_add_e_f32s(x, y, sum);
                    a_squares = simd.mul_add_e_f32s(x, x, a_squares);
                    b_squares = simd.mul_add_e_f32s(y, y, b_squares);
                }
            }
        }

        // Add up the lanes, and then add the elements that did not fill a SIMD register.
        let sums =
            [simd.reduce_sum_f32s(sum), simd.reduce_sum_f32s(a_squares), simd.reduce_sum_f32s(b_squares)];
        self.distance.add_wide(sums.map(f64::from), a_rest, b_rest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn between(distance: Distance, a: &[f32], b: &[f32]) -> Option<f64> {
        let bytes = |elements: &[f32]| Vec::from_iter(elements.iter().map(|element| element.to_le_bytes()));
        distance.between(&bytes(a), &bytes(b))
    }

    #[test]
    fn every_length_gives_the_sum_of_all_its_elements() {
        for len in 1..100_u16 {
            let a = Vec::from_iter((1..=len).map(f32::from));
            let ones = vec![1.0; len.into()];
            assert_eq!(between(Distance::Dot, &a, &ones), Some(f64::from(len * (len + 1) / 2)));
            assert_eq!(between(Distance::L2, &a, &a), Some(0.0));
            assert_eq!(between(Distance::Cosine, &a, &a), Some(0.0));
        }
    }

    #[test]
    fn squares_beyond_f32_neither_overflow_nor_vanish() {
        for scale in [1.0, 2_f32.powi(100), 2_f32.powi(-100)] {
            let a = [3.0 * scale, 0.0];
            let b = [0.0, 4.0 * scale];
            assert_eq!(between(Distance::L2, &a, &b), Some(5.0 * f64::from(scale)));
            assert_eq!(between(Distance::Cosine, &a, &b), Some(1.0));
            assert_eq!(between(Distance::Cosine, &a, &[-scale, 0.0]), Some(2.0));
        }
        assert_eq!(between(Distance::Cosine, &[0.0, -0.0], &[1.0, 2.0]), None);
    }
}
