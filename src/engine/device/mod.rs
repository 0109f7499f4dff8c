//! The backends of burn, a tensor library that computes on the CPU or a GPU, behind an object-safe trait, so
//! that nothing else in the engine is generic over a backend.
//!
//! [`Device`] is a small set of primitives, implemented once for all backends in [`generic`]. Kernels use it
//! through [`DeviceTensor`], which charges each primitive to the run's memory and work budget before it runs.
//!
//! A tensor on a device has at least one element, one to [`MAX_RANK`] dimensions and row-major layout.
//! burn-ndarray panics on many operations otherwise.

mod generic;
#[cfg(feature = "gpu")]
pub(crate) mod gpu;
mod tensor;

use std::{
    any::Any,
    ops::Range,
    sync::{Arc, LazyLock},
};

#[cfg(feature = "media")]
pub(crate) use burn_backend::ops::GridSamplePaddingMode;
pub(crate) use burn_backend::tensor::IndexingUpdateOp as Update;
pub(crate) use tensor::DeviceTensor;

use crate::{DType, Data, plan::Reason};

/// The maximum rank that burn-ndarray supports.
pub(crate) const MAX_RANK: usize = 6;

/// Two devices of burn-ndarray, which differ only in the work that [`DeviceTensor`] charges for them.
#[allow(deprecated, reason = "its successor, burn-flex, takes several times as long to compile")]
static NDARRAY: LazyLock<[generic::Burn<burn_ndarray::NdArray>; 2]> =
    LazyLock::new(|| std::array::from_fn(|_| generic::Burn::new(Default::default(), &[])));

/// burn-ndarray's device.
pub(crate) fn ndarray() -> &'static dyn Device {
    &NDARRAY[0]
}

/// burn-ndarray as the backend `native` uses it, mainly for matrix products. The operator charges the work,
/// as it does for a native kernel, and its primitives add none.
pub(crate) fn native() -> &'static dyn Device {
    &NDARRAY[1]
}

/// The reason why burn did not compute a result.
#[derive(Debug)]
pub(crate) enum Fault {
    /// burn cannot take these operands. A native kernel may.
    Unsupported(&'static str),
    /// The operator fails on any backend.
    Failed(Reason),
}

impl From<Reason> for Fault {
    fn from(reason: Reason) -> Fault {
        Fault::Failed(reason)
    }
}

impl From<Fault> for Reason {
    fn from(fault: Fault) -> Reason {
        match fault {
            Fault::Unsupported(what) => format!("burn does not support {what}"),
            Fault::Failed(reason) => reason,
        }
    }
}

/// A backend's tensor, with its type erased.
type Handle = Arc<dyn Any + Send + Sync>;

/// A device of a burn backend. Operands have equal ranks and valid shapes; `None` means that there is no such
/// primitive for their element types.
pub(crate) trait Device: Send + Sync {
    /// Whether the device computes with this element type.
    fn supports(&self, dtype: DType) -> bool;
    fn upload(&self, data: Data, shape: &[usize]) -> Option<Handle>;
    /// Waits for the tensor to be computed.
    fn download(&self, tensor: Handle) -> Result<Data, Reason>;
    fn cast(&self, tensor: &Handle, to: DType) -> Option<Handle>;
    fn rearrange(&self, op: Movement<'_>, tensor: &Handle) -> Option<Handle>;
    fn concat(&self, tensors: &[&Handle], axis: usize) -> Option<Handle>;
    /// Writes a vector of updates into a vector.
    fn scatter(&self, op: Update, tensor: &Handle, indices: &[usize], updates: &Handle) -> Option<Handle>;
    fn unary(&self, op: Unary, tensor: &Handle) -> Option<Handle>;
    /// Broadcasts its operands.
    fn binary(&self, op: Binary, left: &Handle, right: &Handle) -> Option<Handle>;
    /// Takes three operands of one shape.
    fn choose(&self, mask: &Handle, yes: &Handle, no: &Handle) -> Option<Handle>;
    fn along(&self, op: AlongAxis, tensor: &Handle, axis: usize) -> Option<Handle>;
    fn layer(&self, op: Layer<'_>, inputs: &[Option<&Handle>]) -> Option<Handle>;
}

/// A primitive that moves elements.
pub(crate) enum Movement<'a> {
    Reshape(&'a [usize]),
    Expand(&'a [usize]),
    Permute(&'a [usize]),
    /// A range along an axis.
    Narrow(usize, Range<usize>),
    /// Indices along an axis.
    Select(usize, &'a [usize]),
}

/// A function of each element.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Unary {
    Abs,
    Neg,
    Sign,
    Relu,
    /// Logical for booleans, bitwise for integers.
    Not,
    Exp,
    Log,
    Log1p,
    Sqrt,
    Recip,
    Floor,
    Ceil,
    Round,
    Sin,
    Cos,
    Tan,
    Asin,
    Acos,
    Atan,
    Sinh,
    Cosh,
    Tanh,
    Asinh,
    Acosh,
    Atanh,
    Erf,
    Sigmoid,
    Gelu,
    LeakyRelu(f64),
    AddScalar(f64),
    MulScalar(f64),
    DivScalar(f64),
    ClampMin(f64),
    ClampMax(f64),
    IsNan,
    EqualTo(f64),
    LessThan(f64),
    GreaterThan(f64),
}

/// A function of two elements. `And`, `Or` and `Xor` are logical for booleans and bitwise for integers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Binary {
    Add,
    Sub,
    Mul,
    Div,
    /// The remainder with the sign of the divisor.
    Rem,
    Pow,
    And,
    Or,
    Xor,
    Equal,
    Less,
    LessOrEqual,
}

/// A primitive along one axis. Reductions keep the axis, with size one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AlongAxis {
    Sum,
    Mean,
    Prod,
    Max,
    Min,
    ArgMax,
    ArgMin,
    CumSum,
    CumProd,
    Softmax,
    LogSoftmax,
}

/// One spatial dimension of a convolution.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Window {
    pub(crate) stride: usize,
    pub(crate) dilation: usize,
    /// Before and after the input. A transposed convolution has only the second, which pads its output.
    pub(crate) padding: (usize, usize),
}

/// A layer of a neural network, on floats. Each variant lists its inputs.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::enum_variant_names, reason = "LayerNorm is the standard name")]
pub(crate) enum Layer<'a> {
    /// Two batches of matrices.
    MatMul,
    /// Input, filters and optional bias.
    Conv { windows: &'a [Window], groups: usize },
    /// `[batch, channels, height, width]`, without padding.
    MaxPool { kernel: [usize; 2], stride: [usize; 2], dilation: [usize; 2] },
    /// `[batch, channels, height, width]`, without padding.
    AveragePool { kernel: [usize; 2], stride: [usize; 2] },
    /// Input, scale, bias, mean and variance.
    BatchNorm { epsilon: f64 },
    /// Input, scale and optional bias; normalises the last axis.
    LayerNorm { epsilon: f64 },
    /// Input, filters and optional bias.
    #[cfg(feature = "media")]
    ConvTranspose { windows: &'a [Window], groups: usize },
    /// Input, filters, offsets, optional bias and optional mask.
    #[cfg(feature = "media")]
    DeformConv { windows: [Window; 2], groups: usize, offset_groups: usize },
    /// `[batch, channels, height, width]`; bilinear unless cubic.
    #[cfg(feature = "media")]
    Interpolate { size: [usize; 2], cubic: bool, align_corners: bool },
    /// `[batch, channels, height, width]` and a grid; bilinear.
    #[cfg(feature = "media")]
    GridSample { padding: GridSamplePaddingMode, align_corners: bool },
}
