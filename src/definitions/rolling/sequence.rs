//! The rolling feature `sequence`: a vector with the values of a window's newest `n` events, oldest first.
//!
//! It reads a series of [recent](super::recent) events, which stores the values of each event as `f32`.

use embergrid_base::row::{Scalar, rolling_file::Arguments};

use super::{
    Features,
    features::Assembled,
    plan::FeaturePlan,
    provenance::{self, Tag},
    timeline::Sample,
};

/// A value as a packed element. Null is NaN, and all NaN have the same bits.
pub(super) fn element(value: Scalar<'_>) -> [u8; 4] {
    value.as_f32().filter(|number| !number.is_nan()).unwrap_or(f32::NAN).to_le_bytes()
}

/// Builds a vector of `bytes` bytes from samples that are given newest first. Returns its elements, oldest
/// first and padded at the front, and its provenance: the tags of the entities that the values came from,
/// each once, by which an erasure finds them. `None` if one of the samples is erased.
fn assemble(samples: &[Sample<'_>], is_traced: bool, bytes: usize, pad: f32) -> Option<(Vec<u8>, Vec<u8>)> {
    // Begin with only padding, and overwrite it from the end.
    let mut elements = pad.to_le_bytes().repeat(bytes / size_of::<f32>());
    let mut free = &mut elements[..];
    let mut tags = Vec::new();
    for &Sample { value: sample, .. } in samples {
        let (provenance, values) = if is_traced { provenance::split(sample)? } else { (&[][..], sample) };
        let start = free.len().checked_sub(values.len())?;
        free.split_off_mut(start..)?.copy_from_slice(values);
        tags.extend(Tag::unpack(provenance));
    }

    tags.sort_unstable();
    tags.dedup();
    Some((elements, tags.into_iter().flat_map(|tag| tag.0).collect()))
}

/// Adds the sequence of these samples, which are given newest first, and its provenance to `out`, unless it
/// is missing. With fewer than `n` samples and no `pad` it is null.
pub(super) fn read(
    feature: &FeaturePlan,
    n: usize,
    samples: &[Sample<'_>],
    is_traced: bool,
    out: &mut Features<'_>,
) {
    let pad = match feature.arguments {
        Arguments::Sequence { pad: Some(pad), .. } => Some(f64::from(pad) as f32),
        _ => None,
    };
    if samples.len() < n && pad.is_none() {
        for column in feature.columns() {
            out.push(column, Scalar::Null);
        }
        return;
    }

    let bytes = feature.kind.fixed_bytes().unwrap_or(0);
    if let Some((elements, provenance)) = assemble(samples, is_traced, bytes, pad.unwrap_or(0.0)) {
        out.push_assembled(feature.column, Assembled::Vector(elements));
        if let Some(column) = feature.provenance {
            out.push_assembled(column, Assembled::Bytes(provenance));
        }
    }
}
