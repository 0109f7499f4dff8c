//! The second operand of old versions, whose dimensions are those of the first from a given one on: it is given the
//! trailing dimensions by which it fits as later versions stretch it.

use super::{
    super::{Tensor, plan::Kernel},
    Refusal, Spec,
};

pub(super) fn kernel(spec: &Spec<'_>) -> Result<Kernel, Refusal> {
    let at = spec.int("axis", 0)?;
    Ok(Kernel::host(move |args| {
        let rank = args.shape(0)?.len();
        let Tensor { mut shape, data } = args.take(1)?;
        let at = if at < 0 { at.saturating_add(rank as i64) } else { at };
        let missing = usize::try_from(at).ok().and_then(|at| rank.checked_sub(at)?.checked_sub(shape.len()));
        match missing {
            Some(missing) => shape.extend(std::iter::repeat_n(1, missing)),
            // One element fits anything.
            None if data.len() == 1 => shape.clear(),
            None => {
                return Err(format!(
                    "cannot broadcast shape {shape:?} to a tensor of rank {rank} at `axis` {at}"
                ));
            }
        }
        Ok(Tensor { shape, data })
    }))
}
