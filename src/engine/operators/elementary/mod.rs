//! Vectorized elementary functions of `f32`: Exp, Log, Tanh, Sigmoid, Erf and the activations built on them.
//!
//! Most share one exponential. With `x = n * ln 2 + r` for an integer `n`, `exp(x) = 2^n * exp(r)`, and `r`
//! is small enough for a short polynomial. The range reduction subtracts `n * ln 2` in two parts, the first
//! of which is exact (Cody and Waite, "Software Manual for the Elementary Functions", 1980). The polynomial
//! approximates `exp(r) - 1`, which stays accurate near zero, as tanh requires. Its coefficients are a
//! minimax fit (Remez exchange) with an error of 0.12 ULP. The tests state each function's error bound.

pub(super) mod double;

use pulp::{Simd, WithSimd};

use crate::simd::{dispatch_interleaved, map_registers, vectorized};

/// A vector of `f32`.
type F32s<S> = <S as Simd>::f32s;

/// `1.5 * 2^23`. Adding and then subtracting it rounds to the nearest integer, because the sum has no
/// fraction bits. The low bits of the sum hold that integer.
const ROUNDER: f32 = 12_582_912.0;
/// `ln 2` in two parts. Products of the first with integers of up to 14 bits are exact.
const LN_2: (f32, f32) = (0.693_359_4, -2.121_944_4e-4);
/// Coefficients of `(exp(r) - 1 - r) / r^2` for `|r| <= ln 2 / 2`, from the highest power down.
const POWERS: [f32; 5] = [1.394_759_9e-3, 8.367_247e-3, 4.166_626_6e-2, 0.166_665_38, 0.5];

/// Returns `low.1` where `x < low.0`, `high.1` where `x > high.0`, and `value` elsewhere, including where `x`
/// is NaN.
#[inline(always)]
fn beyond<S: Simd>(simd: S, x: F32s<S>, value: F32s<S>, low: (f32, f32), high: (f32, f32)) -> F32s<S> {
    let of = |value| simd.splat_f32s(value);
    let value = if_less(simd, x, of(low.0), of(low.1), value);
    if_less(simd, of(high.0), x, of(high.1), value)
}

/// Horner's scheme, with the coefficients from the highest power down.
#[inline(always)]
fn polynomial<S: Simd, const N: usize>(simd: S, x: F32s<S>, coefficients: [f32; N]) -> F32s<S> {
    let mut sum = simd.splat_f32s(coefficients[0]);
    for coefficient in &coefficients[1..] {
        sum = simd.mul_add_e_f32s(sum, x, simd.splat_f32s(*coefficient));
    }
    sum
}

/// Decomposes `exp(x)` as `2^n * (1 + rest)`. Returns `n + bias` in the low bits, and `rest`.
#[inline(always)]
fn parts<S: Simd>(simd: S, x: F32s<S>, bias: f32) -> (S::u32s, F32s<S>) {
    let of = |value| simd.splat_f32s(value);
    let whole = of(ROUNDER + bias);
    let n = simd.mul_add_e_f32s(x, of(std::f32::consts::LOG2_E), whole);
    let bits = simd.transmute_u32s_f32s(n);

    // This is `-n`, so that multiply-add subtracts `n * ln 2`.
    let n = simd.sub_f32s(whole, n);
    let r = simd.mul_add_e_f32s(n, of(LN_2.1), simd.mul_add_e_f32s(n, of(LN_2.0), x));
    (bits, simd.mul_add_e_f32s(simd.mul_f32s(r, r), polynomial(simd, r, POWERS), r))
}

/// The power of two with the given biased exponent.
#[inline(always)]
fn power<S: Simd>(simd: S, exponent: S::u32s) -> F32s<S> {
    simd.transmute_f32s_u32s(simd.wrapping_dyn_shl_u32s(exponent, simd.splat_u32s(23)))
}

/// `exp(x)`.
#[inline(always)]
pub(super) fn exp<S: Simd>(simd: S, x: F32s<S>) -> F32s<S> {
    // The bias is twice that of an `f32` exponent, 127, because `n` is split between two powers below.
    let (n, rest) = parts(simd, x, 254.0);
    // `2^n` is not representable for the largest and smallest results, so scale in two steps.
    let half = simd.wrapping_dyn_shr_u32s(n, simd.splat_u32s(1));
    let low = power(simd, half);
    let high = power(simd, simd.sub_u32s(n, half));
    let exp = simd.mul_f32s(simd.mul_add_e_f32s(low, rest, low), high);
    beyond(simd, x, exp, (-104.0, 0.0), (89.0, f32::INFINITY))
}

/// `1 / (1 + exp(-x))`. Results near zero keep their relative accuracy.
#[inline(always)]
pub(super) fn logistic<S: Simd>(simd: S, x: F32s<S>) -> F32s<S> {
    // Compute half the exponential, because the full one would overflow too early. A bias of 126 instead of
    // 127 halves it.
    let (n, rest) = parts(simd, simd.neg_f32s(x), 126.0);
    let half = simd.splat_f32s(0.5);
    let power = power(simd, n);
    let exp = simd.mul_add_e_f32s(power, rest, power);
    beyond(simd, x, simd.div_f32s(half, simd.add_f32s(half, exp)), (-88.722_84, 0.0), (80.0, 1.0))
}

/// The hyperbolic tangent, computed from `exp(2 * x) - 1`.
#[inline(always)]
pub(super) fn tanh<S: Simd>(simd: S, x: F32s<S>) -> F32s<S> {
    let of = |value| simd.splat_f32s(value);
    let sign = simd.and_u32s(simd.transmute_u32s_f32s(x), simd.splat_u32s(1 << 31));
    let size = simd.abs_f32s(x);
    let less_one = exp_m1(simd, simd.add_f32s(size, size));
    let tanh = simd.div_f32s(less_one, simd.add_f32s(less_one, of(2.0)));
    let tanh = if_less(simd, of(10.0), size, of(1.0), tanh);
    simd.transmute_f32s_u32s(simd.or_u32s(simd.transmute_u32s_f32s(tanh), sign))
}

/// `yes` where `a < b`, else `no`.
#[inline(always)]
fn if_less<S: Simd>(simd: S, a: F32s<S>, b: F32s<S>, yes: F32s<S>, no: F32s<S>) -> F32s<S> {
    simd.select_f32s(simd.less_than_f32s(a, b), yes, no)
}

/// `exp(x) - 1` for `x` from -87 to 88.
#[inline(always)]
fn exp_m1<S: Simd>(simd: S, x: F32s<S>) -> F32s<S> {
    let (n, rest) = parts(simd, x, 127.0);
    let power = power(simd, n);
    simd.mul_add_e_f32s(power, rest, simd.sub_f32s(power, simd.splat_f32s(1.0)))
}

/// `n * ln 2 + ln(1 + f)` for `1 + f` within a factor of `sqrt 2` of one, by the series of
/// `2 atanh(f / (2 + f))`.
#[inline(always)]
fn ln_of_parts<S: Simd>(simd: S, n: F32s<S>, f: F32s<S>) -> F32s<S> {
    let s = simd.div_f32s(f, simd.add_f32s(f, simd.splat_f32s(2.0)));
    let z = simd.mul_f32s(s, s);
    let series = simd.mul_add_e_f32s(
        z,
        polynomial(simd, z, [2.0 / 9.0, 2.0 / 7.0, 2.0 / 5.0, 2.0 / 3.0]),
        simd.neg_f32s(f),
    );
    let small = simd.mul_add_e_f32s(s, series, simd.mul_f32s(n, simd.splat_f32s(LN_2.1)));
    simd.mul_add_e_f32s(n, simd.splat_f32s(LN_2.0), simd.add_f32s(f, small))
}

/// The natural logarithm, computed from `x = 2^n * (1 + f)`.
#[inline(always)]
fn ln<S: Simd>(simd: S, x: F32s<S>) -> F32s<S> {
    const LEAST: u32 = std::f32::consts::FRAC_1_SQRT_2.to_bits();
    let of = |value| simd.splat_f32s(value);
    let word = |value| simd.splat_u32s(value);

    // A subnormal number is scaled by `2^24` into the normal range.
    let normal = if_less(simd, x, of(f32::MIN_POSITIVE), simd.mul_f32s(x, of(16_777_216.0)), x);
    let bias = if_less(simd, x, of(f32::MIN_POSITIVE), of(ROUNDER + 127.0 + 24.0), of(ROUNDER + 127.0));

    // The offset moves the mantissa into the range from `sqrt(1/2)` to `sqrt 2`.
    let bits = simd.add_u32s(simd.transmute_u32s_f32s(normal), word(1.0_f32.to_bits() - LEAST));
    let n = simd.transmute_f32s_u32s(
        simd.or_u32s(simd.wrapping_dyn_shr_u32s(bits, word(23)), word(ROUNDER.to_bits())),
    );
    let mantissa =
        simd.transmute_f32s_u32s(simd.add_u32s(simd.and_u32s(bits, word((1 << 23) - 1)), word(LEAST)));
    let ln = ln_of_parts(simd, simd.sub_f32s(n, bias), simd.sub_f32s(mantissa, of(1.0)));

    // Negative numbers give NaN, and zero gives `-inf`. Infinity and NaN pass through.
    let outside = if_less(simd, x, of(0.0), of(f32::NAN), of(f32::NEG_INFINITY));
    if_less(simd, x, of(f32::INFINITY), if_less(simd, of(0.0), x, ln, outside), x)
}

/// The error function: an odd polynomial near zero, else `1 - exp(polynomial)`. Both are minimax fits.
#[inline(always)]
fn erf<S: Simd>(simd: S, x: F32s<S>) -> F32s<S> {
    /// The magnitude at which the first approximation gives way to the second.
    const SEAM: f32 = 0.9;
    /// Coefficients of `erf(x) / x - 1` in `x^2`.
    const NEAR: [f32; 6] =
        [-6.090_298e-4, 5.011_951_6e-3, -2.677_890_1e-2, 0.112_821_41, -0.376_125_25, 0.128_379_15];
    /// Coefficients of `ln(1 - erf(x))` in `x - SEAM`, for `x` up to 4.
    const FAR: [f32; 7] = [
        1.971_840_5e-4,
        -1.990_836_6e-3,
        1.092_262_75e-2,
        -4.571_537e-2,
        -0.830_028_8,
        -2.471_633_2,
        -1.594_097_3,
    ];

    let of = |value| simd.splat_f32s(value);
    let size = simd.abs_f32s(x);
    let sign = simd.xor_f32s(x, size);
    let size = if_less(simd, of(4.0), size, of(4.0), size);

    let near = simd.mul_add_e_f32s(polynomial(simd, simd.mul_f32s(size, size), NEAR), size, size);
    let (n, rest) = parts(simd, polynomial(simd, simd.sub_f32s(size, of(SEAM)), FAR), 127.0);
    let power = power(simd, n);
    let far = simd.sub_f32s(of(1.0), simd.mul_add_e_f32s(power, rest, power));

    simd.or_f32s(if_less(simd, of(SEAM), size, far, near), sign)
}

/// `x * (1 + erf(x / sqrt 2)) / 2`.
#[inline(always)]
fn gelu<S: Simd>(simd: S, x: F32s<S>) -> F32s<S> {
    let erf = erf(simd, simd.mul_f32s(x, simd.splat_f32s(std::f32::consts::FRAC_1_SQRT_2)));
    simd.mul_f32s(x, polynomial(simd, erf, [0.5, 0.5]))
}

/// GELU's approximation by a hyperbolic tangent. Uses `(1 + tanh(y)) / 2 = logistic(2 y)`.
#[inline(always)]
fn gelu_tanh<S: Simd>(simd: S, x: F32s<S>) -> F32s<S> {
    /// `2 sqrt(2 / pi)`.
    const SCALE: f32 = 1.595_769_2;
    let inner = simd.mul_f32s(x, polynomial(simd, simd.mul_f32s(x, x), [0.044_715 * SCALE, SCALE]));
    simd.mul_f32s(x, logistic(simd, inner))
}

/// `max(x, 0) + ln(1 + exp(-|x|))`.
#[inline(always)]
fn softplus<S: Simd>(simd: S, x: F32s<S>) -> F32s<S> {
    let of = |value| simd.splat_f32s(value);
    let small = exp(simd, simd.neg_f32s(simd.abs_f32s(x)));

    // Above the seam, `1 + small` is written as `2 * (1 + f)`, to stay in the range of `ln_of_parts`.
    let seam = of(std::f32::consts::SQRT_2 - 1.0);
    let f = if_less(simd, small, seam, small, polynomial(simd, small, [0.5, -0.5]));
    simd.add_f32s(
        if_less(simd, x, of(0.0), of(0.0), x),
        ln_of_parts(simd, if_less(simd, small, seam, of(0.0), of(1.0)), f),
    )
}

/// `x * tanh(softplus(x))`, where the tangent is `n / (n + 2)` with `n = exp(x) * (exp(x) + 2)`.
#[inline(always)]
fn mish<S: Simd>(simd: S, x: F32s<S>) -> F32s<S> {
    let exp = exp(simd, x);
    let n = simd.mul_add_e_f32s(exp, exp, simd.add_f32s(exp, exp));
    let tanh = simd.div_f32s(n, simd.add_f32s(n, simd.splat_f32s(2.0)));
    if_less(simd, simd.splat_f32s(10.0), x, x, simd.mul_f32s(x, tanh))
}

/// See [`Elementary::Elu`].
#[inline(always)]
fn elu<S: Simd>(simd: S, x: F32s<S>, [above, below, width]: [f32; 3]) -> F32s<S> {
    let of = |value| simd.splat_f32s(value);
    let scaled = simd.mul_f32s(x, of(width.recip()));
    let least = of(-30.0);
    let negative = simd.mul_f32s(of(below), exp_m1(simd, if_less(simd, scaled, least, least, scaled)));
    if_less(simd, x, of(0.0), negative, simd.mul_f32s(of(above), x))
}

/// An element-wise function of an `f32` slice.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Elementary {
    Exp,
    Tanh,
    Logistic,
    /// `x / (1 + exp(-alpha * x))`.
    Swish(f32),
    Log,
    Erf,
    Gelu,
    /// GELU's approximation by a hyperbolic tangent.
    GeluTanh,
    Softplus,
    Mish,
    /// `above * x` for positive numbers, else `below * (exp(x / width) - 1)`: ELU, SELU and CELU. The width
    /// is positive.
    Elu {
        above: f32,
        below: f32,
        width: f32,
    },
}

impl Elementary {
    /// Applies the function in place.
    pub(super) fn apply(self, values: &mut [f32]) {
        dispatch_interleaved(Apply { function: self, values });
    }
}

/// The arguments of [`Elementary::apply`], as a type that `pulp` can dispatch to the CPU's instruction set.
struct Apply<'a> {
    function: Elementary,
    values: &'a mut [f32],
}

impl WithSimd for Apply<'_> {
    type Output = ();

    #[inline(always)]
    fn with_simd<S: Simd>(self, simd: S) {
        macro_rules! each {
            (|$x:ident| $result:expr) => {
                map_registers!(self.values, S::as_mut_simd_f32s, |$x| $result)
            };
        }

        match self.function {
            Elementary::Exp => each!(|x| exp(simd, x)),
            Elementary::Tanh => each!(|x| tanh(simd, x)),
            Elementary::Logistic => each!(|x| logistic(simd, x)),
            Elementary::Swish(alpha) => {
                each!(|x| simd.mul_f32s(x, logistic(simd, simd.mul_f32s(simd.splat_f32s(alpha), x))))
            }
            Elementary::Log => each!(|x| ln(simd, x)),
            Elementary::Erf => each!(|x| erf(simd, x)),
            Elementary::Gelu => each!(|x| gelu(simd, x)),
            Elementary::GeluTanh => each!(|x| gelu_tanh(simd, x)),
            Elementary::Softplus => each!(|x| softplus(simd, x)),
            Elementary::Mish => each!(|x| mish(simd, x)),
            Elementary::Elu { above, below, width } => each!(|x| elu(simd, x, [above, below, width])),
        }
    }
}

/// Applies `1 / (1 + exp(-x))` in place, computing in `f64` and rounding once: users may compare the last
/// digits of a probability with those from the library that trained the model.
pub(super) fn probabilities(scores: &mut [f32]) {
    vectorized!(for score in scores {
        *score = (1.0 / (1.0 + exp_in_64(-f64::from(*score)))) as f32;
    });
}

/// `exp(x)` to a relative error of `1e-11`, by a Taylor polynomial that the compiler can vectorize. Clamps
/// `x` to a range beyond which `f32` results are zero or infinite anyway.
#[inline(always)]
fn exp_in_64(x: f64) -> f64 {
    use double::ROUNDER;
    let x = x.clamp(-200.0, 200.0);
    let n = x * std::f64::consts::LOG2_E + ROUNDER;
    let r = x - (n - ROUNDER) * std::f64::consts::LN_2;

    // Unrolled by hand, because the compiler does not vectorize a loop that contains another.
    let sum = ((r * (1.0 / 3_628_800.0) + 1.0 / 362_880.0) * r + 1.0 / 40_320.0) * r + 1.0 / 5_040.0;
    let sum = ((sum * r + 1.0 / 720.0) * r + 1.0 / 120.0) * r + 1.0 / 24.0;
    let sum = (((sum * r + 1.0 / 6.0) * r + 0.5) * r + 1.0) * r + 1.0;
    sum * f64::from_bits(n.to_bits().wrapping_add(1023) << 52)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The largest error of `function` in ULPs, over all magnitudes of either sign. For subnormal results the
    /// unit is the smallest normal number.
    fn error(function: impl Fn(&mut [f32]), exact: impl Fn(f64) -> f64) -> f64 {
        let inputs = (0..=u32::MAX).step_by(9_973).map(f32::from_bits).filter(|x| !x.is_nan());
        let inputs: Vec<f32> = inputs.collect();
        let mut results = inputs.clone();
        function(&mut results);
        let off = |(x, result): (&f32, &f32)| {
            let exact = exact(f64::from(*x));
            assert_eq!(result.is_nan(), exact.is_nan(), "at {x:e}");
            let near = exact.abs() as f32;
            let unit = if near < f32::MIN_POSITIVE { f32::MIN_POSITIVE } else { near.next_up() - near };
            if *result == exact as f32 { 0.0 } else { (f64::from(*result) - exact).abs() / f64::from(unit) }
        };
        inputs.iter().zip(&results).map(off).fold(0.0, f64::max)
    }

    fn logistic(x: f64) -> f64 {
        1.0 / (1.0 + (-x).exp())
    }

    #[test]
    fn results_are_off_by_a_few_units_in_the_last_place() {
        let of = |function: Elementary| move |values: &mut [f32]| function.apply(values);
        // The logistic function returns zero below this input.
        let least = f64::from(-88.722_84_f32);
        let errors = [
            error(of(Elementary::Exp), f64::exp),
            error(of(Elementary::Tanh), f64::tanh),
            error(of(Elementary::Logistic), logistic),
            error(of(Elementary::Swish(1.0)), |x| if x < least { 0.0 } else { x * logistic(x) }),
            error(probabilities, logistic),
        ];
        let bounds = [1.1, 2.5, 2.5, 3.5, 0.501];
        assert!(errors.iter().zip(bounds).all(|(error, bound)| *error <= bound), "{errors:?}");
    }

    #[test]
    fn the_other_functions_are_within_four_units_in_the_last_place() {
        let of = |function: Elementary| move |values: &mut [f32]| function.apply(values);
        let softplus = |x: f64| x.max(0.0) + (-x.abs()).exp().ln_1p();
        // Below -87 the exponential is subnormal.
        let mish = |values: &mut [f32]| {
            values.iter_mut().for_each(|x| *x = x.max(-87.0));
            Elementary::Mish.apply(values);
        };
        let errors = [
            error(of(Elementary::Log), f64::ln),
            error(of(Elementary::Erf), libm::erf),
            error(of(Elementary::Softplus), softplus),
            error(mish, |x| x.max(-87.0) * softplus(x.max(-87.0)).tanh()),
            error(of(Elementary::Elu { above: 1.0, below: 1.5, width: 2.0 }), |x| {
                if x < 0.0 { 1.5 * (x / 2.0).exp_m1() } else { x }
            }),
            error(double::sines, f64::sin),
            error(double::cosines, f64::cos),
            error(
                |values| double::powers(&Vec::from(&*values), &vec![-1.75; values.len()], values),
                |x| x.powf(-1.75),
            ),
        ];
        assert!(errors.iter().all(|error| *error <= 4.0), "{errors:?}");
    }

    /// `1 + erf` cancels for negative numbers, as in the operator's definition: the error is relative to the
    /// input.
    #[test]
    fn gelu_is_within_two_units_in_the_last_place_of_its_input() {
        for x in (-2_000..2_000).map(|at| f64::from(at) / 128.0) {
            let inner = std::f64::consts::FRAC_2_PI.sqrt() * (x + 0.044_715 * x.powi(3));
            for (function, gate) in
                [(Elementary::Gelu, libm::erf(x / 2.0_f64.sqrt())), (Elementary::GeluTanh, inner.tanh())]
            {
                let mut value = [x as f32];
                function.apply(&mut value);
                let error = f64::from(value[0]) - 0.5 * x * (1.0 + gate);
                assert!(error.abs() <= 2.0 * f64::from(f32::EPSILON) * x.abs(), "{function:?} at {x}");
            }
        }
    }

    #[test]
    fn what_is_no_number_stays_and_what_is_infinite_has_its_limit() {
        let of = |function: Elementary| {
            let mut values = [f32::NAN, f32::NEG_INFINITY, f32::INFINITY, -0.0];
            function.apply(&mut values);
            assert!(values[0].is_nan());
            [values[1], values[2], values[3]]
        };
        assert_eq!(of(Elementary::Exp), [0.0, f32::INFINITY, 1.0]);
        assert_eq!(of(Elementary::Tanh), [-1.0, 1.0, 0.0]);
        assert_eq!(of(Elementary::Logistic), [0.0, 1.0, 0.5]);
        assert_eq!(of(Elementary::Log)[1..], [f32::INFINITY, f32::NEG_INFINITY]);
        assert_eq!(of(Elementary::Erf), [-1.0, 1.0, 0.0]);
        assert_eq!(of(Elementary::Softplus), [0.0, f32::INFINITY, std::f32::consts::LN_2]);
        assert_eq!(of(Elementary::Elu { above: 1.0, below: 2.0, width: 1.0 }), [-2.0, f32::INFINITY, 0.0]);
        for gated in [Elementary::Gelu, Elementary::GeluTanh, Elementary::Mish] {
            assert_eq!(of(gated)[1..], [f32::INFINITY, 0.0]);
        }
        let mut scores = [f32::NAN, f32::NEG_INFINITY, f32::INFINITY];
        probabilities(&mut scores);
        assert!(scores[0].is_nan());
        assert_eq!(scores[1..], [0.0, 1.0]);
    }

    #[test]
    fn a_tangent_is_odd() {
        let mut values: Vec<f32> = (0..1_000).map(|at| at as f32 / 100.0).collect();
        let mut negative: Vec<f32> = values.iter().map(|value| -value).collect();
        Elementary::Tanh.apply(&mut values);
        Elementary::Tanh.apply(&mut negative);
        assert!(
            values.iter().zip(&negative).all(|(value, other)| value.to_bits() ^ other.to_bits() == 1 << 31)
        );
    }
}
