//! Recurrent layers: a state that each step of a sequence changes.

mod activation;
mod cell;
mod gates;
pub(super) mod layer;
mod shapes;
#[cfg(test)]
mod tests;
mod walk;
mod weights;

use super::{super::DType, Refusal, Spec};

/// All are floats of one type but input 4, the lengths of the sequences.
pub(super) fn types(spec: &Spec<'_>) -> Result<Vec<DType>, Refusal> {
    let dtype = spec.dtype(0)?;
    if !dtype.is_float() {
        return Err(Refusal::invalid(format!("it does not compute with {dtype}")));
    }
    for input in (1..spec.inputs()).filter(|&input| spec.has(input)) {
        let (given, expected) = (spec.dtype(input)?, if input == 4 { DType::I32 } else { dtype });
        if given != expected {
            return Err(Refusal::invalid(format!("input {input} is {given}, not {expected}")));
        }
    }
    Ok(vec![dtype; 3])
}
