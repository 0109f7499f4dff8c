//! Elementary functions of `f64`, and the `f32` functions that are computed in `f64`. The polynomials are
//! Taylor series.
//!
//! Unlike calls to the standard library, these functions can be vectorized. Each reduces its argument to a
//! small range, evaluates a polynomial there, and undoes the reduction with bit operations.

use std::f64::consts::{FRAC_1_PI, FRAC_1_SQRT_2, LOG2_E};

use pulp::{Simd, WithSimd};

use crate::{
    operators::panel::{Packed, each},
    simd::{dispatch_interleaved, map_registers, vectorized},
};

/// `1.5 * 2^52`. Adding this rounds to an integer, which is then in the low bits.
pub(super) const ROUNDER: f64 = 6_755_399_441_055_744.0;
/// `ln 2` and pi, each as the sum of two parts. Products of the first with integers of up to 20 bits are
/// exact.
const LN_2: (f64, f64) = (f64::from_bits(0x3fe6_2e42_fee0_0000), 1.908_214_929_270_587_7e-10);
const PI: (f64, f64) = (f64::from_bits(0x4009_21fb_5440_0000), 1.215_420_101_301_238_4e-10);

/// `c[0] + c[1] x + c[2] x^2 + c[3] x^3` by Estrin's scheme.
#[inline(always)]
fn cubic(x: f64, c: [f64; 4]) -> f64 {
    (c[0] + c[1] * x) + (c[2] + c[3] * x) * (x * x)
}

/// A vector of `f64`.
type F64s<S> = <S as Simd>::f64s;

/// Decomposes `exp(x)` as `2^n * (1 + rest)`. Returns `n` in the low bits, and `rest`.
#[inline(always)]
fn parts<S: Simd>(simd: S, x: F64s<S>) -> (F64s<S>, F64s<S>) {
    /// 13! down to 2!. Odd and even powers are summed independently.
    const FACTORIALS: [[f64; 2]; 6] = [
        [6_227_020_800.0, 479_001_600.0],
        [39_916_800.0, 3_628_800.0],
        [362_880.0, 40_320.0],
        [5_040.0, 720.0],
        [120.0, 24.0],
        [6.0, 2.0],
    ];
    let of = |value| simd.splat_f64s(value);

    // `x = n * ln 2 + r`. The local `n` holds the negated integer, so that multiply-add subtracts.
    let bits = simd.mul_add_e_f64s(x, of(LOG2_E), of(ROUNDER));
    let n = simd.sub_f64s(of(ROUNDER), bits);
    let r = simd.mul_add_e_f64s(n, of(LN_2.1), simd.mul_add_e_f64s(n, of(LN_2.0), x));

    let square = simd.mul_f64s(r, r);
    let mut odd = of(1.0 / FACTORIALS[0][0]);
    let mut even = of(1.0 / FACTORIALS[0][1]);
    for [higher, lower] in &FACTORIALS[1..] {
        odd = simd.mul_add_e_f64s(odd, square, of(1.0 / higher));
        even = simd.mul_add_e_f64s(even, square, of(1.0 / lower));
    }
    (bits, simd.mul_add_e_f64s(square, simd.mul_add_e_f64s(odd, r, even), r))
}

/// `min(x, bound)`, propagating NaN.
#[inline(always)]
fn at_most<S: Simd>(simd: S, x: F64s<S>, bound: f64) -> F64s<S> {
    let bound = simd.splat_f64s(bound);
    simd.select_f64s(simd.less_than_f64s(bound, x), bound, x)
}

#[inline(always)]
fn exp<S: Simd>(simd: S, x: F64s<S>) -> F64s<S> {
    // Beyond these bounds the result is infinite or zero anyway.
    let (n, rest) = parts(simd, f64::at_least(simd, at_most(simd, x, 710.0), simd.splat_f64s(-746.0)));
    // Scale by `2^n` in two steps, so that the result can be subnormal or infinite. Each factor gets half of
    // `n`, plus the exponent bias of 1023.
    let low = each(n, |n: u64| (n.wrapping_add(2046) / 2) << 52);
    let high = each(n, |n: u64| (n.wrapping_add(2047) / 2) << 52);
    simd.mul_f64s(simd.mul_add_e_f64s(low, rest, low), high)
}

#[inline(always)]
fn logistic<S: Simd>(simd: S, x: F64s<S>) -> F64s<S> {
    let one = simd.splat_f64s(1.0);
    simd.div_f64s(one, simd.add_f64s(one, exp(simd, simd.neg_f64s(x))))
}

/// `tanh(|x|) = m / (m + 2)` with `m = exp(2 |x|) - 1`. The sign of `x` is restored at the end.
#[inline(always)]
fn tanh<S: Simd>(simd: S, x: F64s<S>) -> F64s<S> {
    let size = simd.abs_f64s(x);
    let (n, rest) = parts(simd, at_most(simd, simd.add_f64s(size, size), 40.0));
    let power = each(n, |n: u64| n.wrapping_add(1023) << 52);
    let less_one = simd.mul_add_e_f64s(power, rest, simd.sub_f64s(power, simd.splat_f64s(1.0)));
    simd.or_f64s(
        simd.div_f64s(less_one, simd.add_f64s(less_one, simd.splat_f64s(2.0))),
        simd.xor_f64s(x, size),
    )
}

/// An element-wise function of an `f64` slice.
#[derive(Clone, Copy)]
pub(crate) enum Double {
    Exp,
    Logistic,
    Tanh,
}

impl Double {
    pub(crate) fn apply(self, values: &mut [f64]) {
        dispatch_interleaved(Apply(self, values));
    }
}

struct Apply<'a>(Double, &'a mut [f64]);

impl WithSimd for Apply<'_> {
    type Output = ();

    #[inline(always)]
    fn with_simd<S: Simd>(self, simd: S) {
        match self.0 {
            Double::Exp => map_registers!(self.1, S::as_mut_simd_f64s, |x| exp(simd, x)),
            Double::Logistic => map_registers!(self.1, S::as_mut_simd_f64s, |x| logistic(simd, x)),
            Double::Tanh => map_registers!(self.1, S::as_mut_simd_f64s, |x| tanh(simd, x)),
        }
    }
}

/// The natural logarithm, by the method of [`super::ln`].
#[inline(always)]
pub(crate) fn ln(x: f64) -> f64 {
    // Split `x` into `2^n * (1 + f)`. A subnormal number is first scaled into the normal range.
    let (normal, bias) = if x < f64::MIN_POSITIVE { (x * (1_u64 << 54) as f64, 1077.0) } else { (x, 1023.0) };
    let bits = normal.to_bits().wrapping_add(1.0_f64.to_bits() - FRAC_1_SQRT_2.to_bits());
    let n = f64::from_bits(ROUNDER.to_bits() + (bits >> 52)) - ROUNDER - bias;
    let f = f64::from_bits(bits % (1 << 52) + FRAC_1_SQRT_2.to_bits()) - 1.0;

    // `ln(1 + f) = 2 atanh(s)`.
    let s = f / (2.0 + f);
    let z = s * s;
    let low = cubic(z, [2.0 / 3.0, 2.0 / 5.0, 2.0 / 7.0, 2.0 / 9.0]);
    let high = cubic(z, [2.0 / 11.0, 2.0 / 13.0, 2.0 / 15.0, 2.0 / 17.0]);
    let fourth = (z * z) * (z * z);
    let series = z * (low + fourth * (high + fourth * (2.0 / 19.0)));
    let ln = n * LN_2.0 + (f + (n * LN_2.1 + s * (series - f)));

    let outside = if x == 0.0 { f64::NEG_INFINITY } else { f64::NAN };
    let ln = if x > 0.0 { ln } else { outside };
    if x == f64::INFINITY { x } else { ln }
}

/// Raises each base to its exponent, computing in `f64` and rounding once.
pub(crate) fn powers(bases: &[f32], exponents: &[f32], out: &mut [f32]) {
    const CHUNK: usize = 64;
    for (out, (bases, exponents)) in
        out.chunks_mut(CHUNK).zip(bases.chunks(CHUNK).zip(exponents.chunks(CHUNK)))
    {
        let wide = &mut [0.0; CHUNK][..out.len()];
        vectorized!(for (wide, (&base, &exponent)) in wide.iter_mut().zip(bases.iter().zip(exponents)) {
            *wide = f64::from(exponent) * ln(base.into());
        });
        Double::Exp.apply(wide);

        // `exp(exponent * ln(base))` is wrong for negative bases, and NaN for cases such as `0^0`.
        for (at, out) in out.iter_mut().enumerate() {
            let is_special = wide[at].is_nan() || bases[at].is_sign_negative();
            *out = if is_special { bases[at].powf(exponents[at]) } else { wide[at] as f32 };
        }
    }
}

pub(crate) fn sines(values: &mut [f32]) {
    waves(values, 0.0, f32::sin);
}

pub(crate) fn cosines(values: &mut [f32]) {
    waves(values, 0.5, f32::cos);
}

/// `sin(x + phase * pi)`. Huge arguments, which need more digits of pi, go to `exact`.
fn waves(values: &mut [f32], phase: f64, exact: fn(f32) -> f32) {
    let is_huge = |x: f32| x.abs() > 1e6;
    if values.iter().fold(false, |any, x| any | is_huge(*x)) {
        return values.iter_mut().for_each(|x| *x = if is_huge(*x) { exact(*x) } else { wave(*x, phase) });
    }

    vectorized!(for x in values {
        *x = wave(*x, phase);
    });
}

/// `sin(x + phase * pi)`. Subtracts the nearest multiple of pi, and flips the sign if that multiple is odd.
#[inline(always)]
fn wave(x: f32, phase: f64) -> f32 {
    let n = f64::from(x) * FRAC_1_PI + phase + ROUNDER;
    let half_periods = n - ROUNDER - phase;
    let r = f64::from(x) - half_periods * PI.0 - half_periods * PI.1;

    let z = r * r;
    let high = 1.0 / 362_880.0 + z * (-1.0 / 39_916_800.0 + z * (1.0 / 6_227_020_800.0));
    let sine = r * (cubic(z, [1.0, -1.0 / 6.0, 1.0 / 120.0, -1.0 / 5_040.0]) + (z * z) * (z * z) * high);
    f64::from_bits(sine.to_bits() ^ (n.to_bits() << 63)) as f32
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_near(function: impl Fn(f64) -> f64, exact: fn(f64) -> f64) {
        let magnitudes = (0..=u64::MAX).step_by(0x0002_0369_cd03_69cf).map(f64::from_bits);
        let ordinary = (-75_000..75_000).map(|at| f64::from(at) / 99.7);
        for x in magnitudes.chain(ordinary).chain([f64::INFINITY, f64::NEG_INFINITY, f64::NAN, -0.0, 1.0]) {
            let given = function(x);
            let exact = exact(x);
            let is_near = given.to_bits().abs_diff(exact.to_bits()) <= 4;
            assert!(is_near || (given.is_nan() && exact.is_nan()), "at {x:e}: {given:e}, not {exact:e}");
        }
    }

    #[test]
    fn results_are_within_four_units_in_the_last_place() {
        let of = |function: Double| {
            move |mut x| {
                function.apply(std::slice::from_mut(&mut x));
                x
            }
        };
        assert_near(of(Double::Exp), libm::exp);
        assert_near(ln, libm::log);
        assert_near(of(Double::Tanh), libm::tanh);
    }

    #[test]
    fn powers_have_the_special_cases_of_the_standard() {
        let values = [f32::NAN, f32::INFINITY, f32::NEG_INFINITY, 0.0, -0.0, 1.0, -1.0, 4.0, -3.0];
        for (base, exponent) in values.into_iter().flat_map(|base| values.map(|exponent| (base, exponent))) {
            let mut out = [0.0];
            powers(&[base], &[exponent], &mut out);
            assert_eq!(out[0].to_string(), base.powf(exponent).to_string(), "{base}^{exponent}");
        }
    }
}
