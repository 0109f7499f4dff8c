//! Functions of vectors.
//!
//! Sums are accumulated in `f32`, with the widest SIMD instructions of the processor. Their last bits depend
//! on that width.

use pulp::{Arch, Simd, WithSimd, bytemuck::pod_read_unaligned};

use super::{
    cast::narrow,
    eval::Fault,
    scope::Source,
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

/// A measure of two vectors of one length.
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
    pub(super) fn call(self, arguments: &[Value<'_>], source: &Source<'_>) -> Result<Value<'static>, Fault> {
        Ok(match (self, arguments) {
            (VectorFunction::Distance(distance), [Value::Vector(a), Value::Vector(b)]) => {
                source.scan(a.len() + b.len())?;
                distance.between(a.as_chunks().0, b.as_chunks().0).map_or(Value::Null, Value::Float)
            }
            (VectorFunction::Element, [Value::Vector(vector), Value::Int(index)]) => {
                let at = usize::try_from(*index).map_err(|_| NEGATIVE_INDEX)?.checked_sub(1);
                let element = at.and_then(|at| vector.as_chunks().0.get(at));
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

type Elements = [[u8; 4]];

impl Distance {
    /// None for the cosine of a vector of zeros.
    fn between(self, a: &Elements, b: &Elements) -> Option<f64> {
        let mut sums = Arch::new().dispatch(Sums { distance: self, a, b });
        let is_reliable = |sum: &f64| sum.is_finite() && sum.abs() >= TINY;
        let checked = if self == Distance::Cosine { &sums[1..] } else { &sums[..1] };
        if !checked.iter().all(is_reliable) {
            sums = self.add_wide([0.0; 3], a, b);
        }
        match (self, sums) {
            (Distance::Dot, [dot, ..]) => Some(dot),
            (Distance::L2, [squares, ..]) => Some(squares.sqrt()),
            (Distance::Cosine, [_, 0.0, _] | [_, _, 0.0]) => None,
            (Distance::Cosine, [dot, of_a, of_b]) => {
                Some(1.0 - (dot / (of_a * of_b).sqrt()).clamp(-1.0, 1.0))
            }
        }
    }

    /// Adds to the [`Sums`] in `f64`, one element at a time.
    fn add_wide(self, sums: [f64; 3], a: &Elements, b: &Elements) -> [f64; 3] {
        let read = |element: &[u8; 4]| f64::from(f32::from_le_bytes(*element));
        a.iter().map(read).zip(b.iter().map(read)).fold(sums, |[sum, of_a, of_b], (x, y)| {
            [sum + if self == Distance::L2 { (x - y) * (x - y) } else { x * y }, of_a + x * x, of_b + y * y]
        })
    }
}

/// Computes the sum that a distance needs; for the cosine, followed by the squared norms.
struct Sums<'a> {
    distance: Distance,
    a: &'a Elements,
    b: &'a Elements,
}

impl WithSimd for Sums<'_> {
    type Output = [f64; 3];

    #[inline(always)]
    fn with_simd<S: Simd>(self, simd: S) -> [f64; 3] {
        let lanes = size_of::<S::f32s>() / size_of::<f32>();
        let a = self.a.chunks_exact(lanes);
        let b = self.b.chunks_exact(lanes);
        let rest = (a.remainder(), b.remainder());
        let [mut sum, mut of_a, mut of_b] = [simd.splat_f32s(0.0); 3];
        for (a, b) in a.zip(b) {
            let x = pod_read_unaligned(a.as_flattened());
            let y = pod_read_unaligned(b.as_flattened());
            match self.distance {
                Distance::Dot => sum = simd.mul_add_e_f32s(x, y, sum),
                Distance::L2 => sum = simd.mul_add_e_f32s(simd.sub_f32s(x, y), simd.sub_f32s(x, y), sum),
                Distance::Cosine => {
                    sum = simd.mul_add_e_f32s(x, y, sum);
                    of_a = simd.mul_add_e_f32s(x, x, of_a);
                    of_b = simd.mul_add_e_f32s(y, y, of_b);
                }
            }
        }
        let sums = [simd.reduce_sum_f32s(sum), simd.reduce_sum_f32s(of_a), simd.reduce_sum_f32s(of_b)];
        self.distance.add_wide(sums.map(f64::from), rest.0, rest.1)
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
