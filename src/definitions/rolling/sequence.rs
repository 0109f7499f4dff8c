//! The rolling feature `sequence`: the values of a window's newest `n` events, oldest first.
//!
//! The sequence of one integer or text is a list of the exact values, such as the articles that a user has
//! seen. Any other is a vector of `f32`, for a model of time series. Both are assembled from the samples of a
//! series of [recent](super::recent) events.

use embergrid_base::row::{
    Kind, ListBuf, ListKind, Scalar,
    rolling_file::{Arguments, Pad},
};
use embergrid_types::{Error, Result};

use super::{
    Features,
    event::MAX_SAMPLE_BYTES,
    features::Assembled,
    plan::FeaturePlan,
    provenance::{self, Tag},
    recent,
    timeline::Sample,
    values,
};
use crate::expr::{Expr, RowInput};

/// From 2^53 on, the `f64` of a `pad` may already be another integer than the one that was written.
const INEXACT_PAD: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;

/// The kind of list that a sequence of these values is; `None` if it is a vector.
pub(super) fn list_kind(values: &[Expr]) -> Option<ListKind> {
    let [value] = values else { return None };
    match value.kind()? {
        Kind::I64 => Some(ListKind::I64),
        Kind::Str => Some(ListKind::Str),
        _ => None,
    }
}

/// Rejects a `pad` that cannot be an element of a sequence of this type.
pub(super) fn check_pad(pad: &Pad, kind: Kind) -> Result<()> {
    let number = pad.number();
    let (fits, expected) = match kind {
        Kind::List(ListKind::I64) => (
            number.is_some_and(|number| number.fract() == 0.0 && number.abs() < INEXACT_PAD),
            "an integer of up to 15 digits".to_owned(),
        ),
        Kind::List(ListKind::Str) => (
            matches!(pad, Pad::Text(text) if text.len() <= MAX_SAMPLE_BYTES),
            format!("a string of up to {MAX_SAMPLE_BYTES} bytes"),
        ),
        _ => {
            (number.is_some_and(|number| (number as f32).is_finite()), "a number that fits an f32".to_owned())
        }
    };

    if fits {
        return Ok(());
    }
    Err(Error::invalid(format!("`pad` is no element of a {kind}")).hint(format!("write {expected}")))
}

/// The value of an expression as a packed element of a vector. Null is NaN, and all NaN have the same bits.
///
/// # Errors
/// `invalid` if the expression fails, or gives an integer that an `f32` would round. That is likely an id,
/// which would become another.
pub(super) fn element(expr: &Expr, row: &RowInput<'_>) -> Result<[u8; 4]> {
    expr.with_scalar(row, |value| {
        let element = value.as_f32().filter(|number| !number.is_nan()).unwrap_or(f32::NAN);
        match value {
            Scalar::I64(integer) if element as i128 != i128::from(integer) => Err(rounding(expr.text())),
            _ => Ok(element.to_le_bytes()),
        }
    })?
}

#[cold]
fn rounding(of: &str) -> Error {
    Error::invalid(format!("`{of}` is an integer beyond 2^24, which a sequence of several values would round"))
        .hint("give it a sequence of its own, which is an exact list; if it may be rounded, write `cast(.. AS double)`")
}

/// Adds the sequence of a window's newest events, which are given newest first, and its provenance to `out`.
/// It is missing if one of them is erased.
pub(super) fn read(
    feature: &FeaturePlan,
    n: usize,
    events: &[Sample<'_>],
    is_traced: bool,
    out: &mut Features<'_>,
) {
    let pad = match &feature.arguments {
        Arguments::Sequence { pad, .. } => pad.as_ref(),
        _ => None,
    };

    // A vector has a fixed length, so without padding it needs all its events.
    if matches!(feature.kind, Kind::Vector(_)) && events.len() < n && pad.is_none() {
        for column in feature.columns() {
            out.push(column, Scalar::Null);
        }
        return;
    }

    // Separate the values from their provenance: the tags of the entities that they came from, by which an
    // erasure finds them.
    let mut samples = Vec::with_capacity(events.len());
    let mut tags = Vec::new();
    for event in events.iter().rev() {
        if is_traced {
            let Some((provenance, sample)) = provenance::split(event.value) else { return };
            tags.extend(Tag::unpack(provenance));
            samples.push(sample);
        } else {
            samples.push(event.value);
        }
    }

    let assembled = match feature.kind {
        Kind::List(kind) => list(kind, n, &samples, pad),
        kind => vector(kind, &samples, pad),
    };
    let Some(assembled) = assembled else { return };
    out.push_assembled(feature.column, assembled);

    if let Some(column) = feature.provenance {
        tags.sort_unstable();
        tags.dedup();
        out.push_assembled(column, Assembled::Bytes(tags.into_iter().flat_map(|tag| tag.0).collect()));
    }
}

/// The vector of this type that ends with these samples, and begins with padding.
fn vector(kind: Kind, samples: &[&[u8]], pad: Option<&Pad>) -> Option<Assembled> {
    let known = samples.concat();
    let padded = kind.fixed_bytes()?.checked_sub(known.len())? / size_of::<f32>();
    let pad = pad.and_then(Pad::number).unwrap_or(0.0) as f32;

    let mut elements = pad.to_le_bytes().repeat(padded);
    elements.extend(known);
    Some(Assembled::Vector(elements))
}

/// The list of these samples; `None` if it is longer than a row may be.
///
/// A list has no nulls. `pad` takes the place of each, and of the events that are short of `n`. Without it,
/// the list is shorter.
fn list(kind: ListKind, n: usize, samples: &[&[u8]], pad: Option<&Pad>) -> Option<Assembled> {
    let pad = pad.map(|pad| match pad {
        Pad::Number(number) => Scalar::I64(f64::from(*number) as i64),
        Pad::Text(text) => Scalar::Str(text),
    });

    let absent = std::iter::repeat_n(None, n.saturating_sub(samples.len()));
    let present = samples.iter().map(|sample| values::unpack(recent::unless_null(sample)?, kind.element()));
    let elements = absent.chain(present).filter_map(|value| value.or(pad));
    ListBuf::of(kind, elements).ok().map(Assembled::List)
}
