//! The arguments of a kernel that runs on burn, the tensor library behind the device backends.
//!
//! An argument may be a constant of the model, or lie in a slot of the run, in host memory or on the device.
//! [`Operands`] uploads it when the kernel asks for it, and charges copies to the run's memory budget.

use std::ops::RangeBounds;

use super::{Args, ArgumentLocation, Reason, Slot};
use crate::{
    Tensor, budget,
    device::{Device, DeviceTensor, Fault},
};

/// The arguments of one call, and the device to compute on.
///
/// No argument is consumed, so a native kernel can still take over if burn does not support them.
pub(crate) struct Operands<'c, 'r, 'a> {
    pub(crate) args: &'c mut Args<'r, 'a>,
    pub(super) device: &'static dyn Device,
}

impl<'r, 'a> Operands<'_, 'r, 'a> {
    /// An argument on the device. A computed value stays there for its later readers.
    pub(crate) fn get(&mut self, index: usize) -> Result<DeviceTensor, Fault> {
        DeviceTensor::check(self.device, &self.args.shape(index)?, self.args.dtype(index)?)?;
        let slot = match self.args.sources[index] {
            ArgumentLocation::Slot(slot, _) => &mut self.args.slots[slot as usize],
            ArgumentLocation::Constant(constant) => {
                return self.args.constants[constant as usize].on(self.device);
            }
            ArgumentLocation::Absent => return Err(format!("input {index} is missing").into()),
        };

        let tensor = match std::mem::replace(slot, Slot::Empty) {
            Slot::Empty => return Err(format!("input {index} is not computed").into()),
            Slot::Borrowed(view) => {
                // The caller owns this input, so the slot keeps the view and a copy is uploaded.
                *slot = Slot::Borrowed(view);
                budget::hold(view.bytes())?;
                return DeviceTensor::upload(self.device, view.to_tensor());
            }
            Slot::Host(tensor) => DeviceTensor::upload(self.device, tensor)?,
            Slot::Device(tensor) => tensor,
        };
        *slot = Slot::Device(tensor.clone());
        Ok(tensor)
    }

    /// Like [`Operands::get`], for an optional argument.
    pub(crate) fn optional(&mut self, index: usize) -> Result<Option<DeviceTensor>, Fault> {
        self.args.has(index).then(|| self.get(index)).transpose()
    }

    /// Moves these arguments to host memory, where shapes, axes and indices are read and validated.
    pub(crate) fn on_host(&mut self, indices: impl RangeBounds<usize>) -> Result<&Args<'r, 'a>, Reason> {
        for (index, source) in self.args.sources.iter().enumerate() {
            if let ArgumentLocation::Slot(slot, _) = source
                && indices.contains(&index)
            {
                self.args.slots[*slot as usize].to_host()?;
            }
        }
        Ok(self.args)
    }

    /// Moves a tensor that the kernel has made to the device.
    pub(crate) fn upload(&self, tensor: Tensor) -> Result<DeviceTensor, Fault> {
        budget::hold(tensor.view().bytes())?;
        DeviceTensor::upload(self.device, tensor)
    }
}
