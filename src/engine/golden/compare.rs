//! Compares a model's output with the expected tensor of a golden sample, a test case stored next to the
//! model.
//!
//! Two runtimes rarely round alike, so floats may differ within a [`Tolerance`]. Everything else must be
//! equal.

use embergrid_types::{Error, ErrorDetail, shown_name};

use super::super::{Data, Tensor, tensor::each_data};

/// The tolerance for floats: `|given - expected| <= atol + rtol * |expected|`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Tolerance {
    /// The relative tolerance.
    pub rtol: f64,
    /// The absolute tolerance.
    pub atol: f64,
}

impl Default for Tolerance {
    fn default() -> Self {
        Tolerance { rtol: 1e-3, atol: 1e-5 }
    }
}

/// Compares a result with the expected tensor. Returns the largest absolute difference of floats, and the
/// first mismatch.
///
/// Types, shapes and non-float elements must be equal. NaN equals NaN.
pub fn compare(given: &Tensor, expected: &Tensor, tolerance: Tolerance) -> (f64, Result<(), Error>) {
    if given.dtype() != expected.dtype() || given.shape != expected.shape {
        let text = |tensor: &Tensor| format!("{} {:?}", tensor.dtype(), tensor.shape);
        return (0.0, Err(Error::invalid(format!("expected {}, got {}", text(expected), text(given)))));
    }

    match (&given.data, &expected.data) {
        (Data::F32(given), Data::F32(expected)) => {
            let pairs = given.iter().zip(expected).map(|(&given, &expected)| (given.into(), expected.into()));
            floats(pairs, tolerance)
        }
        (Data::F64(given), Data::F64(expected)) => {
            floats(given.iter().copied().zip(expected.iter().copied()), tolerance)
        }
        (Data::F16(given), Data::F16(expected)) => floats(
            given.iter().map(|value| value.to_f64()).zip(expected.iter().map(|value| value.to_f64())),
            tolerance,
        ),
        (same, expected) if same == expected => (0.0, Ok(())),
        (_, expected) => {
            let mismatch = each_data!(expected, expected => given.view().like(expected).and_then(|given| first(given, expected)));
            (0.0, Err(mismatch.unwrap_or_else(|| Error::invalid("the types differ"))))
        }
    }
}

/// The mismatch at the first element that differs, if there is one.
fn first<T: PartialEq + std::fmt::Debug>(given: &[T], expected: &[T]) -> Option<Error> {
    let place = given.iter().zip(expected).position(|(given, expected)| given != expected)?;
    Some(mismatch(place, &format!("{:?}", expected[place]), &format!("{:?}", given[place])))
}

fn mismatch(element: usize, expected: &str, given: &str) -> Error {
    Error::invalid(format!("element {element}: expected {expected}, got {given}"))
        .detail(ErrorDetail::Mismatch { element: element as u64, given: shown_name(given).to_string() })
}

/// Compares `(given, expected)` pairs. Returns the largest finite difference, and the first mismatch.
fn floats(pairs: impl Iterator<Item = (f64, f64)>, tolerance: Tolerance) -> (f64, Result<(), Error>) {
    let mut most: f64 = 0.0;
    let mut result = Ok(());
    for (place, (given, expected)) in pairs.enumerate() {
        if given == expected || (given.is_nan() && expected.is_nan()) {
            continue;
        }

        let error = (given - expected).abs();
        if error.is_finite() {
            most = most.max(error);
        }

        // An infinite expected value makes the relative tolerance infinite, which would accept any number.
        let within = error <= tolerance.atol + tolerance.rtol * expected.abs() && expected.is_finite();
        if !within && result.is_ok() {
            result = Err(mismatch(place, &expected.to_string(), &given.to_string()));
        }
    }
    (most, result)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn floats_may_differ_by_the_tolerance_and_no_more() {
        let tolerance = Tolerance { rtol: 0.0, atol: 0.5 };
        let expected = Tensor::f32([2], vec![1.0, f32::NAN]);
        let near = Tensor::f32([2], vec![1.5, f32::NAN]);
        assert_eq!(compare(&near, &expected, tolerance), (0.5, Ok(())));
        let far = Tensor::f32([2], vec![1.75, f32::NAN]);
        let mismatch = mismatch(0, "1", "1.75");
        assert_eq!(compare(&far, &expected, tolerance), (0.75, Err(mismatch)));
        let none = Tensor::f32([2], vec![1.0, 0.0]);
        assert!(compare(&none, &expected, tolerance).1.is_err());
        let endless = Tensor::f32([1], vec![f32::INFINITY]);
        assert_eq!(compare(&endless, &endless, tolerance), (0.0, Ok(())));
        assert!(compare(&Tensor::f32([1], vec![1.0]), &endless, tolerance).1.is_err());
    }

    #[test]
    fn types_shapes_and_labels_are_equal_or_not() {
        let tolerance = Tolerance::default();
        let mismatch =
            compare(&Tensor::i64([1], vec![1]), &Tensor::f32([1], vec![1.0]), tolerance).1.unwrap_err();
        assert_eq!(mismatch.message, "expected f32 [1], got i64 [1]");
        let mismatch =
            compare(&Tensor::i64([2], vec![1, 2]), &Tensor::i64([2], vec![1, 3]), tolerance).1.unwrap_err();
        assert_eq!(mismatch.message, "element 1: expected 3, got 2");
    }
}
