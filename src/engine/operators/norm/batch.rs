//! BatchNormalization: normalizes each channel with the given statistics or, in training mode, with those of
//! the batch.

use smallvec::{SmallVec, smallvec};

use super::{
    super::{
        super::{
            DType, Tensor,
            plan::{Args, Kernel, Reason},
        },
        Refusal, Spec,
        cast::{convert, of_f64, to_f64},
        float::{Float, each_float},
    },
    sum,
};

/// Rejects the implicit training modes: before opset 7 unless `is_test` is set, and before opset 14 if the
/// statistics outputs are used.
pub(in crate::operators) fn types(spec: &Spec<'_>) -> Result<Vec<DType>, Refusal> {
    let trains = spec.flag("training_mode", false)?;
    let old = spec.version() < 14;
    let read = (1..spec.outputs()).any(|output| spec.gives(output));
    if (old && read) || (spec.version() < 7 && !spec.flag("is_test", false)?) {
        return Err(Refusal::unsupported("training mode before opset 14"));
    }
    if !spec.flag("spatial", true)? {
        return Err(Refusal::unsupported("per-element statistics (`spatial` is 0)"));
    }
    if read && !trains {
        return Err(Refusal::invalid("the outputs `running_mean` and `running_var` require `training_mode`"));
    }
    let dtype = spec.dtype(0)?;
    // The statistics may have a different type than `X`, so the generic widening of `f16` cannot be used.
    let is_kept = trains && dtype == DType::F16;
    if !dtype.is_float() && !is_kept {
        return Err(Refusal::invalid(format!("expected a floating-point `X`, got {dtype}")));
    }
    Ok(vec![dtype, spec.dtype(3)?, spec.dtype(4)?])
}

pub(in crate::operators) fn batch(spec: &Spec<'_>) -> Result<Kernel, Refusal> {
    let epsilon = f64::from(spec.float("epsilon", 1e-5)?);
    let momentum = f64::from(spec.float("momentum", 0.9)?);
    let trains = spec.flag("training_mode", false)?.then_some(momentum);
    Ok(Kernel::host_many(move |args| {
        let mut tensor = args.take(0)?;
        let dtype = tensor.dtype();
        if dtype == DType::F16 {
            tensor = convert(tensor, DType::F32)?;
        }
        let mut outputs = each_float!(tensor.dtype(), F => normalized::<F>(args, tensor, epsilon, trains))?;
        if dtype == DType::F16 {
            outputs[0] = convert(outputs[0].clone(), dtype)?;
        }
        Ok(outputs)
    }))
}

/// Returns `Y`, followed in training mode by the running mean and variance. `trains` holds the momentum.
fn normalized<T: Float>(
    args: &Args<'_, '_>,
    tensor: Tensor,
    epsilon: f64,
    trains: Option<f64>,
) -> Result<SmallVec<[Tensor; 2]>, Reason> {
    let shape = tensor.shape;
    let channels = shape.get(1).copied().unwrap_or(1);
    let size = shape.iter().skip(2).product::<usize>();
    let mut of = SmallVec::<[Vec<f64>; 4]>::new();
    for index in 1..5 {
        of.push(to_f64(args.view(index)?)?);
    }
    if of.iter().any(|values| values.len() != channels) {
        return Err(format!(
            "expected `scale`, `B`, `input_mean` and `input_var` to have {channels} entries, one per channel"
        ));
    }
    let mut data = T::owned(tensor.data)?;
    let mut running = SmallVec::<[Tensor; 2]>::new();
    if let Some(momentum) = trains {
        let statistics = statistics(&data, channels, size);
        for (index, current) in [3, 4].into_iter().zip(statistics) {
            let pairs = of[index - 1].iter().zip(&current);
            let values = pairs.map(|(old, new)| old * momentum + new * (1.0 - momentum)).collect();
            running.push(Tensor::new([channels], of_f64(values, args.dtype(index)?)?));
            of[index - 1] = current;
        }
    }
    let channel = |at: usize| [of[0][at] / (of[3][at] + epsilon).sqrt(), of[1][at], of[2][at]];
    let factors: Vec<[f64; 3]> = (0..channels).map(channel).collect();
    for (plane, &[scale, bias, mean]) in data.chunks_exact_mut(size.max(1)).zip(factors.iter().cycle()) {
        for value in plane {
            *value = T::nearest(((*value).into() - mean) * scale + bias);
        }
    }
    let mut outputs = smallvec![Tensor { shape, data: T::data(data) }];
    outputs.extend(running);
    Ok(outputs)
}

/// Mean and variance of each channel.
fn statistics<T: Float>(data: &[T], channels: usize, size: usize) -> [Vec<f64>; 2] {
    let count = (data.len() / channels.max(1)) as f64;
    let of_channel = |channel: usize, of: &dyn Fn(f64) -> f64| {
        let planes = data.chunks_exact(size.max(1)).skip(channel).step_by(channels);
        planes.map(|plane| sum(plane, of)).sum::<f64>() / count
    };
    let means: Vec<f64> = (0..channels).map(|channel| of_channel(channel, &|value| value)).collect();
    let spread = |channel: usize| of_channel(channel, &|value| (value - means[channel]).powi(2));
    let variances = (0..channels).map(spread).collect();
    [means, variances]
}
