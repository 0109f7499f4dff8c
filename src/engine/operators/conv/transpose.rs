//! ConvTranspose: each input element adds a scaled copy of the kernel to the output.

use smallvec::SmallVec;

use super::{
    super::{
        super::{
            Tensor, budget,
            device::{Fault, Layer, Window},
            plan::{Kernel, Operands, Output, Reason},
        },
        Refusal, Spec,
        broadcast::elements,
        float::zeros,
        on_burn,
        sliding::{Axis, Sliding, counts},
    },
    shapes::groups,
};

/// One spatial axis of the output.
#[derive(Clone, Copy)]
struct Spread {
    stride: usize,
    dilation: usize,
    /// The number of output elements that the kernel covers.
    natural: usize,
    /// The number of elements after those, which no input contributes to.
    extra: usize,
    /// The range that remains after cropping.
    from: usize,
    to: usize,
}

/// The attributes of a ConvTranspose node.
pub(super) struct Transposed {
    pub(super) sliding: Sliding,
    pub(super) groups: usize,
    pub(super) extra: Option<Vec<usize>>,
    pub(super) asked: Option<Vec<usize>>,
}

pub(in crate::operators) fn conv_transpose(spec: &Spec<'_>) -> Result<Kernel, Refusal> {
    let transposed = Transposed {
        sliding: Sliding::new(spec)?,
        groups: groups(spec)?,
        extra: counts(spec, "output_padding", 0)?,
        asked: counts(spec, "output_shape", 1)?,
    };
    let rank = transposed.sliding.kernel.as_ref().map(Vec::len);
    let rank = rank.or_else(|| Some(spec.constant(1)?.shape.len().saturating_sub(2)));
    if rank.is_some_and(|rank| rank > 3) {
        return Err(Refusal::unsupported("more than three spatial dimensions"));
    }
    transposed.check_same(spec)?;
    let limit = spec.limits().elements;
    on_burn::always(spec, move |operands| transposed.call(operands, limit))
}

/// The error for SAME padding that would have to be negative.
fn narrow(span: usize, stride: usize) -> Reason {
    format!(
        "SAME `auto_pad` with a kernel extent of {span} below the stride {stride}, \
         on which ONNX and ONNX Runtime differ"
    )
}

impl Transposed {
    /// Rejects negative SAME padding at load instead of at the first run, if the kernel shape is known.
    fn check_same(&self, spec: &Spec<'_>) -> Result<(), Refusal> {
        let constant = spec.constant(1);
        let kernel = self.sliding.kernel.as_deref();
        let kernel = kernel.or_else(|| constant.as_ref()?.shape.get(2..)).unwrap_or_default();
        for (at, &size) in kernel.iter().enumerate().filter(|_| self.sliding.is_same()) {
            let of = |reason| Refusal::Invalid(reason);
            let stride = self.sliding.stride(at, kernel.len()).map_err(of)?;
            let span = Axis::span(size, self.sliding.dilation(at, kernel.len()).map_err(of)?).map_err(of)?;
            if span < stride {
                return Err(Refusal::Unsupported(narrow(span, stride)));
            }
        }
        Ok(())
    }

    pub(super) fn call(&self, operands: &mut Operands<'_, '_, '_>, limit: usize) -> Result<Output, Fault> {
        let args = &*operands.args;
        let (input, filters) = (args.shape(0)?, args.shape(1)?);
        let misfit = || {
            let groups = self.groups;
            format!(
                "`W` of shape {filters:?} with `group` {groups} is incompatible with `X` of shape {input:?}"
            )
        };
        let (&[batch, channels, ref sizes @ ..], &[depth, count, ref kernel @ ..]) =
            (&input[..], &filters[..])
        else {
            return Err(misfit().into());
        };
        if channels == 0
            || channels != depth
            || !channels.is_multiple_of(self.groups)
            || kernel.len() != sizes.len()
        {
            return Err(misfit().into());
        }
        let count = count.checked_mul(self.groups).ok_or_else(misfit)?;
        if args.has(2) && args.shape(2)?[..] != [count] {
            return Err(format!("expected `B` of shape [{count}], got {:?}", args.shape(2)?).into());
        }
        let spreads = (0..sizes.len()).map(|at| self.spread(at, sizes, kernel));
        let spreads = spreads.collect::<Result<SmallVec<[Spread; 3]>, _>>()?;
        let shaped = |of: fn(&Spread) -> usize| {
            let mut shape = vec![batch, count];
            shape.extend(spreads.iter().map(of));
            elements(&shape, limit).map(|count| (shape, count))
        };
        let (whole, _) = shaped(|spread| spread.natural + spread.extra)?;
        // Each input element is multiplied by all filters of its group.
        budget::products(input.iter().product(), filters[1..].iter().product())?;
        let (shape, count) = shaped(|spread| spread.to - spread.from)?;
        if count == 0 {
            return Ok(Tensor { shape, data: zeros(count, args.dtype(0)?) }.into());
        }
        on_device(operands, &spreads, self.groups, &whole)
    }

    fn spread(&self, at: usize, sizes: &[usize], kernel: &[usize]) -> Result<Spread, Reason> {
        let rank = sizes.len();
        let of = |values: &Option<Vec<usize>>, name: &str| match values {
            None => Ok(None),
            Some(values) if values.len() == rank => Ok(Some(values[at])),
            Some(values) => Err(format!("expected `{name}` to have {rank} entries, got {values:?}")),
        };
        if self.sliding.kernel.as_deref().is_some_and(|described| described != kernel) {
            return Err(format!("expected `kernel_shape` to match the spatial shape of `W`, {kernel:?}"));
        }
        let (size, kernel) = (sizes[at], kernel[at]);
        let (stride, dilation) = (self.sliding.stride(at, rank)?, self.sliding.dilation(at, rank)?);
        let extra = of(&self.extra, "output_padding")?.unwrap_or(0);
        let span = Axis::span(kernel, dilation)?;
        let steps = size.checked_sub(1).and_then(|steps| steps.checked_mul(stride));
        let natural = steps.and_then(|steps| steps.checked_add(span));
        let natural = natural.ok_or_else(|| {
            format!("an input axis of size {size} with stride {stride} has no valid output size")
        })?;
        let same = if self.sliding.is_same() { size.checked_mul(stride) } else { None };
        if same.is_some() && span < stride {
            return Err(narrow(span, stride));
        }
        let asked = of(&self.asked, "output_shape")?.or(same);
        let whole = Axis::padded(natural, extra, 0)?;
        let (before, after) = self.sliding.cropped(at, rank, whole, asked)?;
        let to = match asked {
            Some(asked) => Axis::padded(before, asked, 0)?,
            None => whole.saturating_sub(after),
        };
        if to <= before {
            return Err(format!("`pads` {before} and {after} crop all {whole} elements of an output axis"));
        }
        let extra = to.saturating_sub(natural);
        Ok(Spread { stride, dilation, natural, extra, from: before, to })
    }
}

/// burn pads both sides alike, so it computes the `whole` result, which is then cropped.
fn on_device(
    operands: &mut Operands<'_, '_, '_>,
    spreads: &[Spread],
    groups: usize,
    whole: &[usize],
) -> Result<Output, Fault> {
    let window =
        |&Spread { stride, dilation, extra, .. }: &Spread| Window { stride, dilation, padding: (0, extra) };
    let windows: Vec<Window> = spreads.iter().map(window).collect();
    let (input, filters) = (operands.get(0)?, operands.get(1)?);
    // burn-ndarray indexes three arrays for each product.
    let products = input.len().saturating_mul(filters.len() / filters.shape()[0]);
    input.charge_on_cpu(products.saturating_mul(budget::COMPUTED))?;
    let others = [Some(filters), operands.optional(2)?];
    let mut output = input.layer(Layer::ConvTranspose { windows: &windows, groups }, &others, whole, 0)?;
    for (at, spread) in spreads.iter().enumerate() {
        output = output.narrow(2 + at, spread.from..spread.to)?;
    }
    Ok(output.into())
}
