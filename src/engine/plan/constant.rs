//! The constants of a plan, such as weights, and where they are kept.
//!
//! Native kernels read a constant in host memory, and kernels on burn, the tensor library, read it on a
//! device. The device of the backend `ndarray` is in the same memory, so there a model's weights are moved to
//! the device instead of being copied.

use std::sync::{Arc, OnceLock};

use super::Reason;
use crate::{
    DType, Tensor, budget,
    device::{self, Device, DeviceTensor, Fault},
};

/// A constant tensor.
pub(crate) enum Constant {
    /// In host memory. A kernel on burn uploads it for each call.
    Host(Arc<Tensor>),
    /// In host memory, with a copy on the device that is made on first use.
    Both(Arc<Tensor>, OnceLock<DeviceTensor>),
    /// Only on the device of the backend `ndarray`.
    Device(DeviceTensor),
}

impl Constant {
    /// A constant that a kernel on burn reads. Its copy on the device is kept if the budget has memory for
    /// it.
    pub(super) fn copied(tensor: Arc<Tensor>) -> Self {
        match budget::hold(tensor.view().bytes()) {
            Ok(()) => Constant::Both(tensor, OnceLock::new()),
            Err(_) => Constant::Host(tensor),
        }
    }

    /// A constant that is read only on the device of the backend `ndarray`. It stays on the host if the
    /// device cannot hold it, as with an empty tensor.
    pub(super) fn moved(tensor: Arc<Tensor>) -> Self {
        // The graph still has the tensor, so both exist until the load ends.
        if budget::hold(tensor.view().bytes()).is_err() {
            return Constant::Host(tensor);
        }
        match DeviceTensor::upload(device::ndarray(), (*tensor).clone()) {
            Ok(uploaded) => Constant::Device(uploaded),
            Err(_) => Constant::Host(tensor),
        }
    }

    pub(super) fn shape(&self) -> &[usize] {
        match self {
            Constant::Host(tensor) | Constant::Both(tensor, _) => &tensor.shape,
            Constant::Device(tensor) => tensor.shape(),
        }
    }

    pub(super) fn dtype(&self) -> DType {
        match self {
            Constant::Host(tensor) | Constant::Both(tensor, _) => tensor.dtype(),
            Constant::Device(tensor) => tensor.dtype(),
        }
    }

    /// The constant, if it is in host memory.
    pub(super) fn on_host(&self) -> Option<&Tensor> {
        match self {
            Constant::Host(tensor) | Constant::Both(tensor, _) => Some(tensor),
            Constant::Device(_) => None,
        }
    }

    /// The constant in host memory. One that is only on the device is copied, at the expense of the run.
    pub(super) fn shared(&self) -> Result<Arc<Tensor>, Reason> {
        match self {
            Constant::Host(tensor) | Constant::Both(tensor, _) => Ok(Arc::clone(tensor)),
            Constant::Device(tensor) => {
                budget::work(tensor.len())?;
                let copy = tensor.clone().download()?;
                budget::add(tensor.bytes());
                Ok(Arc::new(copy))
            }
        }
    }

    /// The constant on `device`.
    pub(super) fn on(&self, device: &'static dyn Device) -> Result<DeviceTensor, Fault> {
        match self {
            Constant::Host(tensor) => {
                budget::hold(tensor.view().bytes())?;
                DeviceTensor::upload(device, (**tensor).clone())
            }
            Constant::Both(tensor, uploaded) => {
                if let Some(uploaded) = uploaded.get() {
                    return Ok(uploaded.clone());
                }
                let copy = DeviceTensor::upload(device, (**tensor).clone())?;
                Ok(uploaded.get_or_init(|| copy).clone())
            }
            Constant::Device(tensor) => Ok(tensor.clone()),
        }
    }
}
