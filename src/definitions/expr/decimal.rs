//! Fixed-point decimals: literals such as `0.1`, and arithmetic on them and integers.
//!
//! In SQL, `0.1 + 0.2 = 0.3` is true, which it is not for floats. Expressions get this result without a
//! separate kind of value. A decimal is held as the nearest `f64`, which identifies it if it has at most 15
//! digits, and its *scale*, the number of digits after the point, belongs to its static type. After each
//! operation, the result is rounded to that scale. A decimal of more than 15 digits is computed as a float.

/// The least integer of 16 digits. The digits of an exact decimal, read without the point, are below it.
pub(super) const LIMIT: f64 = 1e15;
/// The exponent of the greatest power of ten that an `f64` holds exactly.
const MAX_SCALE: u8 = 22;
/// The scale of a float that was cast to a plain `NUMERIC`, and so has no fixed number of decimals.
/// Arithmetic treats it as a float, but `ROUND` treats it as a decimal.
pub(super) const ANY_SCALE: u8 = u8::MAX;
/// The cost of finding the decimal digits of a float, in steps of the budget that bounds the work for a row.
pub(super) const CONVERSION_STEPS: usize = 300;

fn power_of_ten(exponent: u8) -> f64 {
    10f64.powi(exponent.into())
}

/// The digits of a decimal as an integer: 1999 for 19.99 with a scale of 2. `None` if there are more than 15.
fn unscaled(number: f64, scale: u8) -> Option<f64> {
    // Adding 0.0 turns -0.0 into 0.0, because a decimal has no negative zero.
    let digits = (number * power_of_ten(scale)).round() + 0.0;
    let is_exact = scale <= MAX_SCALE && digits.abs() < LIMIT;
    is_exact.then_some(digits)
}

/// Removes the rounding error of one float operation whose exact result has this scale: with a scale of 1,
/// 0.30000000000000004 becomes 0.3.
pub(super) fn exact(number: f64, scale: u8) -> f64 {
    match unscaled(number, scale) {
        Some(digits) => digits / power_of_ten(scale),
        None => number,
    }
}

/// `left % right`, computed on the digits. Rounding afterwards would not do: as floats, `0.3 % 0.1` is nearly
/// 0.1 instead of 0.
pub(super) fn remainder(left: f64, right: f64, scale: u8) -> f64 {
    match (unscaled(left, scale), unscaled(right, scale)) {
        (Some(left), Some(right)) => (left % right) / power_of_ten(scale),
        _ => left % right,
    }
}

/// The decimal that a float stands for. For an `f64` these are its first 15 digits, as in PostgreSQL. For an
/// `f32` (`is_single`) they are the shortest digits that identify it.
pub(super) fn of_float(number: f64, is_single: bool) -> f64 {
    let digits = if is_single { format!("{:e}", number as f32) } else { format!("{number:.14e}") };
    match digits.parse::<f64>() {
        Ok(decimal) if number.abs() < LIMIT => decimal,
        _ => number,
    }
}

/// Fits a number into `NUMERIC(precision, scale)` by rounding it to `scale`. `None` if the result has more
/// than `precision` digits.
pub(super) fn fitted(number: f64, precision: u8, scale: u8) -> Option<f64> {
    if scale == ANY_SCALE {
        return Some(number);
    }
    let rounded = round(number, ANY_SCALE, scale.into()).unwrap_or(number);
    let fits = rounded.abs() < power_of_ten(precision - scale);
    fits.then_some(rounded)
}

/// Rounds a decimal of this scale to `decimals` digits after the point, half away from zero. `None` if that
/// cannot be done exactly, as for more than 15 digits.
pub(super) fn round(number: f64, scale: u8, decimals: i64) -> Option<f64> {
    if scale == ANY_SCALE {
        let decimals = u8::try_from(decimals).ok().filter(|decimals| *decimals <= MAX_SCALE)?;
        // As a float, `1.005 * 100` is 100.49999999999999. Its first 15 digits restore the tie, so that the
        // result is 1.01.
        let digits = of_float(number * power_of_ten(decimals), false).round() + 0.0;
        return if digits.abs() < LIMIT { Some(digits / power_of_ten(decimals)) } else { None };
    }

    let digits = unscaled(number, scale)? as i64;
    let rounded = round_integer(digits, decimals.saturating_sub(scale.into()))?;
    Some(rounded as f64 / power_of_ten(scale))
}

/// Rounds an integer half away from zero: to tens if `decimals` is -1, to hundreds if it is -2, and not at
/// all unless it is negative. `None` on overflow.
pub(super) fn round_integer(number: i64, decimals: i64) -> Option<i64> {
    // An `i64` has at most 19 digits, so dropping 20 or more always gives 0.
    let dropped_digits = -decimals.clamp(-20, 0) as u32;
    let step = 10i128.pow(dropped_digits);

    let number = i128::from(number);
    let rounded = (number + number.signum() * (step / 2)) / step * step;
    rounded.try_into().ok()
}

/// Formats a decimal with exactly `scale` digits after the point, such as `1.50`. `None` for more than 15
/// digits.
pub(super) fn text(number: f64, scale: u8) -> Option<String> {
    let rounded = unscaled(number, scale)? / power_of_ten(scale);
    Some(format!("{:.*}", usize::from(scale), rounded))
}
