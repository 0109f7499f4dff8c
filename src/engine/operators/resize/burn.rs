//! The ONNX operator Resize on the tensor library burn.
//!
//! Nearest-neighbour resizing is a selection of indices along each axis, which are computed on the host.
//! Linear and cubic modes use burn's interpolation, where that agrees with ONNX. All other cases are left to
//! the engine's native kernel: by `None` at load time, or by [`Fault::Unsupported`] if they depend on the
//! shapes.

use super::{Coordinates, Filter, Mode, SizeInput, resize};
use crate::{
    device::{Fault, Layer},
    operators::{
        Spec,
        broadcast::bounded,
        on_burn::{self, Built},
        pick::shrinking_first,
    },
};

pub(in crate::operators) fn kernel(spec: &Spec<'_>) -> Built {
    let resize = resize(spec)?;
    let sizes = SizeInput::new(spec)?;

    let is_supported = match resize.mode {
        // A selection cannot produce the extrapolation value for coordinates that leave the input.
        Mode::Nearest(_) => !resize.coordinates.leave(),
        Mode::Mean(Filter { cubic, antialias, exclude }) => {
            use Coordinates::{AlignCorners, HalfPixel, PytorchHalfPixel};
            // burn's cubic filter has a fixed coefficient, which is also the default in ONNX.
            let is_plain = cubic.is_none_or(|coefficient| coefficient == -0.75) && !antialias && !exclude;
            is_plain && matches!(resize.coordinates, HalfPixel | PytorchHalfPixel | AlignCorners)
        }
    };
    if !is_supported {
        return Ok(None);
    }

    on_burn::kernel(move |operands| {
        let x = operands.get(0)?;
        let lengths =
            sizes.read(operands.on_host(1..)?)?.lengths(x.shape(), resize.axes.as_deref(), resize.policy)?;
        let shape: Vec<usize> = lengths.iter().map(|length| length.new).collect();
        bounded(&shape, &resize.limits)?;

        match (resize.mode, &lengths[..]) {
            (Mode::Nearest(nearest), _) => {
                let resized = (0..shape.len()).filter(|&at| !lengths[at].stays());
                shrinking_first(resized, x.shape(), &shape).into_iter().try_fold(x, |x, at| {
                    let source = |index| nearest.source(index, &lengths[at], resize.coordinates);
                    x.select(at, &(0..shape[at]).filter_map(source).collect::<Vec<_>>())
                })
            }
            (Mode::Mean(filter), [batch, channels, height, width])
                if batch.stays()
                    && channels.stays()
                    && [height, width]
                        .iter()
                        .all(|length| length.new > 1 && length.exact == length.new as f64) =>
            {
                let cubic = filter.cubic.is_some();
                let align_corners = resize.coordinates == Coordinates::AlignCorners;
                x.layer(
                    Layer::Interpolate { size: [height.new, width.new], cubic, align_corners },
                    &[],
                    &shape,
                    0,
                )
            }
            _ => Err(Fault::Unsupported("interpolation other than of images to an integer size")),
        }
    })
}
