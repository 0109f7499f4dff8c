//! Elementary functions in `f64`, without branches, so that the compiler vectorises loops over them. The polynomials are Taylor's.

use std::f64::consts::{FRAC_1_PI, FRAC_1_SQRT_2, LOG2_E};

use crate::simd::vectorized;

/// Adding this rounds to an integer, which is then in the low bits.
const WHOLE: f64 = 6_755_399_441_055_744.0;
/// Constants in two parts. Products of the first with integers of up to 20 bits are exact.
const LN_2: (f64, f64) = (f64::from_bits(0x3fe6_2e42_fee0_0000), 1.908_214_929_270_587_7e-10);
const PI: (f64, f64) = (f64::from_bits(0x4009_21fb_5440_0000), 1.215_420_101_301_238_4e-10);

/// `c[0] + c[1] x + c[2] x^2 + c[3] x^3` by Estrin's scheme.
#[inline(always)]
fn cubic(x: f64, c: [f64; 4]) -> f64 {
    (c[0] + c[1] * x) + (c[2] + c[3] * x) * (x * x)
}

/// `exp(x) = 2^n * (1 + rest)`: returns `n` in the low bits, and the rest.
#[inline(always)]
fn parts(x: f64) -> (u64, f64) {
    let n = x * LOG2_E + WHOLE;
    let r = x - (n - WHOLE) * LN_2.0 - (n - WHOLE) * LN_2.1;
    let low = cubic(r, [1.0 / 2.0, 1.0 / 6.0, 1.0 / 24.0, 1.0 / 120.0]);
    let middle = cubic(r, [1.0 / 720.0, 1.0 / 5_040.0, 1.0 / 40_320.0, 1.0 / 362_880.0]);
    let high = cubic(r, [1.0 / 3_628_800.0, 1.0 / 39_916_800.0, 1.0 / 479_001_600.0, 1.0 / 6_227_020_800.0]);
    let fourth = (r * r) * (r * r);
    (n.to_bits(), r + (r * r) * (low + fourth * (middle + fourth * high)))
}

#[inline(always)]
pub(crate) fn exp(x: f64) -> f64 {
    let (n, rest) = parts(x.clamp(-746.0, 710.0));
    // Two powers of two, so that the result may be subnormal or infinite.
    let n = n.wrapping_add(2 * 1023);
    (1.0 + rest) * f64::from_bits((n / 2) << 52) * f64::from_bits((n - n / 2) << 52)
}

#[inline(always)]
pub(crate) fn tanh(x: f64) -> f64 {
    let (n, rest) = parts(2.0 * x.abs().clamp(0.0, 20.0));
    let power = f64::from_bits(n.wrapping_add(1023) << 52);
    let less_one = power * rest + (power - 1.0);
    (less_one / (less_one + 2.0)).copysign(x)
}

/// The natural logarithm, by the method of [`super::ln`].
#[inline(always)]
pub(crate) fn ln(x: f64) -> f64 {
    let (normal, bias) = if x < f64::MIN_POSITIVE { (x * (1_u64 << 54) as f64, 1077.0) } else { (x, 1023.0) };
    let bits = normal.to_bits().wrapping_add(1.0_f64.to_bits() - FRAC_1_SQRT_2.to_bits());
    let n = f64::from_bits(WHOLE.to_bits() + (bits >> 52)) - WHOLE - bias;
    let f = f64::from_bits(bits % (1 << 52) + FRAC_1_SQRT_2.to_bits()) - 1.0;
    let s = f / (2.0 + f);
    let z = s * s;
    let (low, high) = (
        cubic(z, [2.0 / 3.0, 2.0 / 5.0, 2.0 / 7.0, 2.0 / 9.0]),
        cubic(z, [2.0 / 11.0, 2.0 / 13.0, 2.0 / 15.0, 2.0 / 17.0]),
    );
    let fourth = (z * z) * (z * z);
    let series = z * (low + fourth * (high + fourth * (2.0 / 19.0)));
    let ln = n * LN_2.0 + (f + (n * LN_2.1 + s * (series - f)));
    let outside = if x == 0.0 { f64::NEG_INFINITY } else { f64::NAN };
    let ln = if x > 0.0 { ln } else { outside };
    if x == f64::INFINITY { x } else { ln }
}

/// Each base to its exponent, computed in `f64` and rounded once.
pub(crate) fn powers(bases: &[f32], exponents: &[f32], out: &mut [f32]) {
    let pairs = || bases.iter().zip(exponents);
    vectorized!(for (out, (&base, &exponent)) in out.iter_mut().zip(pairs()) {
        *out = exp(f64::from(exponent) * ln(base.into())) as f32;
    });
    for (out, (base, exponent)) in out.iter_mut().zip(pairs()) {
        if out.is_nan() || base.is_sign_negative() {
            *out = base.powf(*exponent);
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

#[inline(always)]
fn wave(x: f32, phase: f64) -> f32 {
    let n = f64::from(x) * FRAC_1_PI + phase + WHOLE;
    let turns = n - WHOLE - phase;
    let r = f64::from(x) - turns * PI.0 - turns * PI.1;
    let z = r * r;
    let high = 1.0 / 362_880.0 + z * (-1.0 / 39_916_800.0 + z * (1.0 / 6_227_020_800.0));
    let sine = r * (cubic(z, [1.0, -1.0 / 6.0, 1.0 / 120.0, -1.0 / 5_040.0]) + (z * z) * (z * z) * high);
    f64::from_bits(sine.to_bits() ^ (n.to_bits() << 63)) as f32
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_near(function: fn(f64) -> f64, exact: fn(f64) -> f64) {
        let magnitudes = (0..=u64::MAX).step_by(0xabc_def0_12345).step_by(3).map(f64::from_bits);
        let ordinary = (-75_000..75_000).map(|at| f64::from(at) / 99.7);
        for x in magnitudes.chain(ordinary).chain([f64::INFINITY, f64::NEG_INFINITY, f64::NAN, -0.0, 1.0]) {
            let (given, exact) = (function(x), exact(x));
            let is_near = given.to_bits().abs_diff(exact.to_bits()) <= 4;
            assert!(is_near || (given.is_nan() && exact.is_nan()), "at {x:e}: {given:e}, not {exact:e}");
        }
    }

    #[test]
    fn results_are_within_four_units_in_the_last_place() {
        assert_near(exp, libm::exp);
        assert_near(ln, libm::log);
        assert_near(tanh, libm::tanh);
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
