//! Type inference for columns, shared by `embergrid init`, predictions over HTTP and the Python package.
//!
//! A caller tells the type of each value in its own format (a CSV cell, a JSON value, a Python object) or the
//! declared type of a whole column. [`Observed`] derives the column's type by these rules:
//!
//! 1. Numbers take 64 bits: `i32` widens to `i64`, and `f32` to `f64`. A sample does not show the range of
//!    later rows.
//! 2. Integers and floats together are `f64`. No other two types mix.
//! 3. A column that a model reads as floats is `f64` even if the sample has only integers, unless one is
//!    beyond 2^53.
//! 4. A column that a model reads as integers is `i64`, so that a fraction is rejected instead of truncated.
//! 5. A column without values has the type that the model reads.
//! 6. Arrays of integers are a `list<i64>`, since a vector would round ids, and arrays of texts a
//!    `list<str>`. Arrays with floats are a vector, and must all have one length.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_types::{Error, Result};

use super::{Kind, ListKind};

/// An `f64` holds every integer up to this magnitude.
const MAX_EXACT_INTEGER: u64 = 1 << f64::MANTISSA_DIGITS;

/// The types of the non-null values seen in one column.
#[derive(Clone, Copy, Debug, Default)]
pub struct Observed {
    kind: Option<Kind>,
    /// The first type that does not mix with `kind`.
    conflict: Option<Kind>,
    has_large_integers: bool,
}

impl Observed {
    /// Records the type of a value, or the declared type of the column.
    pub fn add(&mut self, kind: Kind) {
        let kind = widen(kind);
        match self.kind {
            None => self.kind = Some(kind),
            Some(known) if known == kind => {}
            Some(known) if known.is_numeric() && kind.is_numeric() => self.kind = Some(Kind::F64),
            Some(_) => self.conflict = self.conflict.or(Some(kind)),
        }
    }

    /// Records an integer. Its magnitude decides whether the column may become `f64`.
    pub fn add_integer(&mut self, value: i64) {
        self.add(Kind::I64);
        self.has_large_integers |= value.unsigned_abs() > MAX_EXACT_INTEGER;
    }

    /// The type of the column; `None` if it has no values. Fails if it has types that do not mix.
    pub fn kind(&self) -> Result<Option<Kind>> {
        match self.kind.zip(self.conflict) {
            Some((one, other)) => Err(Error::invalid(format!("expected one type, got {one} and {other}"))),
            None => Ok(self.kind),
        }
    }

    /// The type of the column if a model reads it as `input`. Fails as [`kind`](Self::kind) does.
    ///
    /// The values keep a type that differs from `input`: the model may know them as categories.
    pub fn feature_kind(&self, input: Kind) -> Result<Kind> {
        Ok(self.kind()?.map_or(widen(input), |kind| self.adapt(kind, input)))
    }

    /// As [`kind`](Self::kind), for the cells of a text file. Any cell is a valid `str`, which is the
    /// fallback.
    pub fn text_kind(&self) -> Kind {
        match self.kind {
            Some(kind) if self.conflict.is_none() => kind,
            _ => Kind::Str,
        }
    }

    /// As [`feature_kind`](Self::feature_kind), for the cells of a text file. A few cells that the model
    /// cannot read do not change the type: only their rows are rejected.
    pub fn text_feature_kind(&self, input: Kind) -> Kind {
        match self.text_kind() {
            kind @ (Kind::Bool | Kind::I64 | Kind::F64) if input != Kind::Str => self.adapt(kind, input),
            _ => widen(input),
        }
    }

    /// The type of a column of arrays whose elements these values are; `None` if all arrays are empty. `len`
    /// is the length of the arrays, if they all have the same. Fails if no type holds them.
    pub fn array_kind(&self, len: Option<u32>) -> Result<Option<Kind>> {
        let Some(element) = self.kind()? else { return Ok(None) };
        match (element, len) {
            (Kind::I64, _) => Ok(Some(Kind::List(ListKind::I64))),
            (Kind::Str, _) => Ok(Some(Kind::List(ListKind::Str))),
            (Kind::F64 | Kind::Bool, Some(len)) => Ok(Some(Kind::Vector(len))),
            (Kind::F64 | Kind::Bool, None) => {
                Err(Error::invalid(format!("its lists of {element} differ in length"))
                    .hint("a vector has a fixed length, and only lists of integers or of texts may vary"))
            }
            _ => Err(Error::invalid(format!("no column holds lists of {element}"))
                .hint("convert the elements to numbers or to texts")),
        }
    }

    /// Applies rules 3 and 4 to a column of this `kind` that a model reads as `input`.
    fn adapt(&self, kind: Kind, input: Kind) -> Kind {
        match (kind, widen(input)) {
            (Kind::I64, Kind::F64) if !self.has_large_integers => Kind::F64,
            (Kind::F64, Kind::I64) => Kind::I64,
            _ => kind,
        }
    }
}

fn widen(kind: Kind) -> Kind {
    match kind {
        Kind::I32 => Kind::I64,
        Kind::F32 => Kind::F64,
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::{Kind::*, *};

    fn observed(kinds: &[Kind]) -> Observed {
        let mut observed = Observed::default();
        kinds.iter().for_each(|kind| observed.add(*kind));
        observed
    }

    #[test]
    fn numbers_widen_and_other_types_do_not_mix() {
        assert_eq!(observed(&[]).kind(), Ok(None));
        assert_eq!(observed(&[I32, I64]).kind(), Ok(Some(I64)));
        assert_eq!(observed(&[I64, F32, I64]).kind(), Ok(Some(F64)));
        for kinds in [[Bool, I64], [Timestamp, Str], [Vector(2), Vector(3)]] {
            let message = format!("expected one type, got {} and {}", kinds[0], kinds[1]);
            assert_eq!(observed(&kinds).kind().unwrap_err().message, message);
            assert_eq!(observed(&kinds).text_kind(), Str);
        }
    }

    #[test]
    fn the_input_of_a_model_decides_between_integers_and_floats() {
        for (kinds, input, typed, text) in [
            (&[][..], F32, F64, F64),
            (&[I64], F32, F64, F64),
            (&[F64], I32, I64, I64),
            (&[Bool], F32, Bool, Bool),
            (&[I64], Str, I64, Str),
            (&[Str], F32, Str, F64),
        ] {
            assert_eq!(observed(kinds).feature_kind(input), Ok(typed), "{kinds:?} as {input}");
            assert_eq!(observed(kinds).text_feature_kind(input), text, "{kinds:?} as {input}");
        }
        assert!(observed(&[F64, Str]).feature_kind(F32).is_err());
        assert_eq!(observed(&[F64, Str]).text_feature_kind(F32), F64);
    }

    #[test]
    fn only_arrays_with_floats_are_vectors() {
        for (elements, len, expected) in [
            (&[][..], Some(0), None),
            (&[I32, I64], Some(2), Some(List(ListKind::I64))),
            (&[Str], None, Some(List(ListKind::Str))),
            (&[I64, F64], Some(2), Some(Vector(2))),
        ] {
            assert_eq!(observed(elements).array_kind(len), Ok(expected));
        }
        for (elements, len) in [(&[F64][..], None), (&[I64, Str], Some(2)), (&[Timestamp], Some(1))] {
            assert!(observed(elements).array_kind(len).is_err(), "{elements:?}");
        }
    }

    #[test]
    fn integers_that_a_float_may_round_stay_integers() {
        for (value, expected) in [(1 << 53, F64), ((1 << 53) + 1, I64), (i64::MIN, I64)] {
            let mut observed = Observed::default();
            observed.add_integer(value);
            observed.add_integer(1);
            assert_eq!(observed.feature_kind(F32), Ok(expected), "{value}");
        }
    }
}
