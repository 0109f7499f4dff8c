//! Operators on strings: joining, splitting, matching, and turning texts into vectors of numbers.

mod class;
pub(super) mod hash;
pub(super) mod ngrams;
pub(super) mod normalize;
mod pattern;
pub(super) mod strings;
pub(super) mod tokenize;

use super::{
    super::{DType, budget, plan::Reason},
    Refusal, Spec,
    broadcast::{broadcast, elements, limited, zip_by},
};

/// Refuses inputs that are no strings.
fn texts(spec: &Spec<'_>) -> Result<(), Refusal> {
    for input in 0..spec.inputs() {
        match spec.dtype(input)? {
            DType::Str => {}
            dtype => return Err(Refusal::invalid(format!("it reads strings, not {dtype}"))),
        }
    }
    Ok(())
}

/// Refuses a result of `count` strings that have too many bytes together: strings, unlike numbers, may grow.
fn bytes(count: usize, lengths: impl Iterator<Item = usize>, limit: usize) -> Result<(), Reason> {
    let bytes = lengths.fold(0, usize::saturating_add);
    if bytes > limit {
        return Err(format!("its result has {bytes} bytes, over the limit of {limit}"));
    }
    budget::room(count.saturating_mul(size_of::<String>()).saturating_add(bytes))?;
    budget::work(count + bytes / size_of::<usize>())
}

/// The parts of each text, as long as there is memory for them.
fn divided<'t>(
    texts: &'t [String],
    parts: impl Fn(&'t str) -> Result<Vec<&'t str>, Reason>,
) -> Result<Vec<Vec<&'t str>>, Reason> {
    let of = |text: &'t String| {
        budget::work(text.len())?;
        let parts = parts(text)?;
        budget::hold(parts.capacity() * size_of::<&str>())?;
        Ok(parts)
    };
    texts.iter().map(of).collect()
}
