//! The storage for tensors while a model runs.
//!
//! The interpreter keeps each value in a [`Slot`]: borrowed from the caller, owned in host memory, or on a
//! device. A result stays where its operator computed it, and is transferred only when a reader needs it
//! elsewhere.

use crate::{DType, Tensor, TensorView, device::DeviceTensor};

/// Storage for one value. Empty before the value is computed and after its last use.
pub(crate) enum Slot<'a> {
    Empty,
    /// An input of the run.
    Borrowed(TensorView<'a>),
    Host(Tensor),
    Device(DeviceTensor),
}

/// A result of an operator.
pub(crate) enum Output {
    Host(Tensor),
    Device(DeviceTensor),
}

impl Output {
    pub(crate) fn into_host(self) -> Result<Tensor, Reason> {
        match self {
            Output::Host(tensor) => Ok(tensor),
            Output::Device(tensor) => tensor.download(),
        }
    }
}

impl From<Tensor> for Output {
    fn from(tensor: Tensor) -> Self {
        Output::Host(tensor)
    }
}

impl From<DeviceTensor> for Output {
    fn from(tensor: DeviceTensor) -> Self {
        Output::Device(tensor)
    }
}

impl From<Output> for Slot<'_> {
    fn from(output: Output) -> Self {
        match output {
            Output::Host(tensor) => Slot::Host(tensor),
            Output::Device(tensor) => Slot::Device(tensor),
        }
    }
}

/// The reason why an operator failed.
pub(crate) type Reason = String;

impl Slot<'_> {
    pub(crate) fn dtype(&self) -> Option<DType> {
        match self {
            Slot::Empty => None,
            Slot::Borrowed(view) => Some(view.dtype()),
            Slot::Host(tensor) => Some(tensor.dtype()),
            Slot::Device(tensor) => Some(tensor.dtype()),
        }
    }

    pub(super) fn elements(&self) -> usize {
        match self {
            Slot::Empty => 0,
            Slot::Borrowed(view) => view.len(),
            Slot::Host(tensor) => tensor.data.len(),
            Slot::Device(tensor) => tensor.len(),
        }
    }

    /// The size of the value in bytes; 0 if it is borrowed from the caller.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Slot::Empty | Slot::Borrowed(_) => 0,
            Slot::Host(tensor) => tensor.view().bytes(),
            Slot::Device(tensor) => tensor.bytes(),
        }
    }

    /// Moves the value to host memory, if it is on a device.
    #[allow(clippy::wrong_self_convention, reason = "the usual name for this transfer")]
    pub(crate) fn to_host(&mut self) -> Result<(), Reason> {
        if let Slot::Device(_) = self
            && let Slot::Device(tensor) = std::mem::replace(self, Slot::Empty)
        {
            *self = Slot::Host(tensor.download()?);
        }
        Ok(())
    }
}
