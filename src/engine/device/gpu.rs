//! The device behind `--backend wgpu`: chosen once for the process, and reached through Vulkan.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::OnceLock,
};

use burn_backend::BackendTypes;
use burn_wgpu::{
    RuntimeOptions, Wgpu, WgpuBackend, WgpuDevice, WgpuInitError, graphics::Vulkan, try_init_setup,
};

use super::{Device, generic::Burn};
use crate::{DType, Error};

/// The backend's own name for a device.
type BurnDevice = <Wgpu as BackendTypes>::Device;

/// The device that all models run on. Prefers a discrete GPU to an integrated one, and falls back to a
/// software driver.
///
/// The device is selected explicitly, because the backend's default skips software drivers and would try
/// other APIs than Vulkan.
pub(crate) fn device() -> Result<&'static dyn Device, Error> {
    static DEVICE: OnceLock<Result<Burn<Wgpu>, String>> = OnceLock::new();
    let device = DEVICE.get_or_init(|| match catch_unwind(AssertUnwindSafe(open)) {
        Ok(opened) => opened,
        Err(_) => Err("the Vulkan driver cannot be used".to_owned()),
    });
    match device {
        Ok(device) => Ok(device),
        Err(reason) => Err(Error::Device { reason: reason.clone() }),
    }
}

fn open() -> Result<Burn<Wgpu>, String> {
    let named = WgpuDevice::default().on(WgpuBackend::Vulkan);
    let setup = RuntimeOptions::try_default()
        .and_then(|options| try_init_setup::<Vulkan>(&named, options))
        .map_err(|error| match error {
        WgpuInitError::AdapterUnavailable { .. } => "no Vulkan device was found".to_owned(),
        other => other.to_string(),
    })?;

    let info = setup.adapter.get_info();
    // GPUs implement few functions for 64-bit floats.
    let device = Burn::<Wgpu>::new(BurnDevice::Wgpu(named), &[DType::F64]);
    if !device.supports(DType::F32) {
        return Err(format!("{} does not support 32-bit floats", info.name));
    }

    tracing::info!(device = %info.name, driver = %info.driver, "models run on this device");
    Ok(device)
}
