//! The operators on maps, known so that their refusal says what to do instead.

use super::{
    super::super::{DType, plan::Kernel},
    Refusal, Spec,
};

pub(in crate::operators) fn types(spec: &Spec<'_>) -> Result<Vec<DType>, Refusal> {
    Err(refusal(spec))
}

pub(in crate::operators) fn kernel(spec: &Spec<'_>) -> Result<Kernel, Refusal> {
    Err(refusal(spec))
}

/// A ZipMap that gives an output was removed before.
fn refusal(spec: &Spec<'_>) -> Refusal {
    Refusal::unsupported(match spec.op().name.as_str() {
        "ZipMap" => "maps in the midst of a graph; export with `zipmap=False`",
        _ => "it reads a map; give it a tensor with a column a key",
    })
}
