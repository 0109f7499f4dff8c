//! Outputs that borrow their strings, so that a class label costs no allocation per row.

use crate::{Data, Tensor};

/// An output of [`Model::run_borrowed`](crate::Model::run_borrowed): owned or borrowed, like a
/// [`Cow`](std::borrow::Cow).
#[derive(Clone, Debug, PartialEq)]
pub enum CowTensor<'a> {
    /// Elements of any type. Strings are owned if the model ran operator by operator.
    Owned(Tensor),
    /// Strings of the model, such as its class labels, or of its inputs.
    Borrowed {
        /// Sizes of the dimensions.
        shape: Vec<usize>,
        /// The elements, in row-major order.
        strings: Vec<&'a str>,
    },
}

impl CowTensor<'_> {
    /// Converts it to a tensor, copying borrowed strings.
    pub fn into_owned(self) -> Tensor {
        match self {
            CowTensor::Owned(tensor) => tensor,
            CowTensor::Borrowed { shape, strings } => {
                Tensor { shape, data: Data::Str(strings.into_iter().map(str::to_owned).collect()) }
            }
        }
    }
}
