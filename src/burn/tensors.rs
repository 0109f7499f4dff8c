//! The arguments and results of a forward function.

use burn::tensor::{Bool, Device, Float, Int, Tensor, TensorData};
use burn_capture::{CaptureBackend, TensorId};

/// A tensor of floats, integers or booleans, or a tuple of up to eight. Tuples may be nested; their tensors
/// count from left to right. The first dimension of each tensor is that of the rows.
pub trait Tensors: Clone {
    /// The values of each tensor.
    #[doc(hidden)]
    fn values(&self) -> Vec<TensorData>;

    /// Some consecutive rows of each tensor, detached from automatic differentiation.
    #[doc(hidden)]
    fn rows(&self, first: usize, count: usize) -> Self;

    /// Tensors of the same shapes but for the number of rows, without values.
    #[doc(hidden)]
    fn placeholders(&self, rows: usize, device: &Device) -> Self;

    /// The id of each tensor in the recording, or `None` for one that is not on the capture device.
    #[doc(hidden)]
    fn ids(&self) -> Vec<Option<TensorId>>;
}

macro_rules! for_kinds {
    ($($kind:ty),+) => {$(
        impl<const D: usize> Tensors for Tensor<D, $kind> {
            fn values(&self) -> Vec<TensorData> {
                vec![self.to_data()]
            }

            fn rows(&self, first: usize, count: usize) -> Self {
                self.clone().without_autodiff().narrow(0, first, count)
            }

            fn placeholders(&self, rows: usize, device: &Device) -> Self {
                let mut shape = self.dims();
                shape[0] = rows;
                Self::empty(shape, device)
            }

            fn ids(&self) -> Vec<Option<TensorId>> {
                let primitive = self.clone().try_into_primitive::<CaptureBackend>();
                vec![primitive.ok().map(|primitive| primitive.id())]
            }
        }
    )+};
}

for_kinds!(Float, Int, Bool);

macro_rules! for_tuple {
    ($($member:ident $index:tt),+) => {
        impl<$($member: Tensors),+> Tensors for ($($member,)+) {
            fn values(&self) -> Vec<TensorData> {
                [$(self.$index.values()),+].into_iter().flatten().collect()
            }

            fn rows(&self, first: usize, count: usize) -> Self {
                ($(self.$index.rows(first, count),)+)
            }

            fn placeholders(&self, rows: usize, device: &Device) -> Self {
                ($(self.$index.placeholders(rows, device),)+)
            }

            fn ids(&self) -> Vec<Option<TensorId>> {
                [$(self.$index.ids()),+].concat()
            }
        }
    };
}

for_tuple!(A 0, B 1);
for_tuple!(A 0, B 1, C 2);
for_tuple!(A 0, B 1, C 2, D 3);
for_tuple!(A 0, B 1, C 2, D 3, E 4);
for_tuple!(A 0, B 1, C 2, D 3, E 4, F 5);
for_tuple!(A 0, B 1, C 2, D 3, E 4, F 5, G 6);
for_tuple!(A 0, B 1, C 2, D 3, E 4, F 5, G 6, H 7);
