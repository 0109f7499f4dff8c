//! Fixed-point decimals: literals such as `0.1`, and arithmetic on them and integers.
//!
//! The scale, which is the number of digits after the point, belongs to the type. The value is the nearest
//! `f64`, which identifies a decimal of up to 15 digits. A longer one is computed as a float.

/// The least integer of 16 digits.
pub(super) const LIMIT: f64 = 1e15;
/// The greatest power of ten that an `f64` holds exactly.
const MAX_SCALE: u8 = 22;
/// The scale of a float that was cast to `NUMERIC`. It is computed as a float, and rounded as a decimal.
pub(super) const ANY_SCALE: u8 = u8::MAX;
/// The steps to find the decimal digits of a float.
pub(super) const CONVERSION_STEPS: usize = 300;

fn unit(scale: u8) -> f64 {
    10f64.powi(scale.into())
}

/// The digits without the point; `None` if there are more than 15.
fn unscaled(number: f64, scale: u8) -> Option<f64> {
    // The addition turns -0 into 0.
    Some((number * unit(scale)).round() + 0.0).filter(|digits| scale <= MAX_SCALE && digits.abs() < LIMIT)
}

/// Removes the rounding error of one float operation whose exact result has this scale.
pub(super) fn exact(number: f64, scale: u8) -> f64 {
    unscaled(number, scale).map_or(number, |digits| digits / unit(scale))
}

pub(super) fn remainder(left: f64, right: f64, scale: u8) -> f64 {
    let digits = unscaled(left, scale).zip(unscaled(right, scale));
    digits.map_or(left % right, |(left, right)| left % right / unit(scale))
}

/// The decimal that a float stands for: its first 15 digits, as in PostgreSQL, or the shortest that identify
/// a float of 32 bits.
pub(super) fn of_float(number: f64, is_single: bool) -> f64 {
    let digits = if is_single { format!("{:e}", number as f32) } else { format!("{number:.14e}") };
    digits.parse().ok().filter(|_| number.abs() < LIMIT).unwrap_or(number)
}

/// Rounds to `scale`; `None` if the result has more than `precision` digits.
pub(super) fn fitted(number: f64, precision: u8, scale: u8) -> Option<f64> {
    if scale == ANY_SCALE {
        return Some(number);
    }
    let rounded = round(number, ANY_SCALE, scale.into()).unwrap_or(number);
    (rounded.abs() < unit(precision - scale)).then_some(rounded)
}

/// Rounds half away from zero; `None` for more than 15 digits.
pub(super) fn round(number: f64, scale: u8, decimals: i64) -> Option<f64> {
    if scale == ANY_SCALE {
        let decimals = u8::try_from(decimals).ok().filter(|decimals| *decimals <= MAX_SCALE)?;
        let digits = of_float(number * unit(decimals), false).round() + 0.0;
        return (digits.abs() < LIMIT).then(|| digits / unit(decimals));
    }
    let digits = round_integer(unscaled(number, scale)? as i64, decimals.saturating_sub(scale.into()))?;
    Some(digits as f64 / unit(scale))
}

/// Rounds half away from zero: to tens if `decimals` is -1. `None` on overflow.
pub(super) fn round_integer(number: i64, decimals: i64) -> Option<i64> {
    let number = i128::from(number);
    let step = 10i128.pow(-decimals.clamp(-20, 0) as u32);
    ((number + number.signum() * (step / 2)) / step * step).try_into().ok()
}

/// The text with trailing zeros; `None` for more than 15 digits.
pub(super) fn text(number: f64, scale: u8) -> Option<String> {
    Some(format!("{:.*}", usize::from(scale), unscaled(number, scale)? / unit(scale)))
}
