//! The activations that can be fused into a dense layer: Relu, Sigmoid and Tanh.
//!
//! The engine's own kernel for such a layer multiplies by *panels*, its weights packed for SIMD. Relu is
//! applied inside that multiplication, and the others in a pass over its output. A layer that runs on burn,
//! the tensor library, uses burn's own functions.

use super::{elementary::Elementary, panel::Panels};
use crate::device::Unary;

/// The function that a layer applies to its weighted sums.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Activation {
    /// The identity.
    None,
    Relu,
    Sigmoid,
    Tanh,
}

impl Activation {
    /// Looks up an activation by its operator name. The empty name means no activation.
    pub(crate) fn named(name: &str) -> Option<Activation> {
        Some(match name {
            "" => Activation::None,
            "Relu" => Activation::Relu,
            "Sigmoid" => Activation::Sigmoid,
            "Tanh" => Activation::Tanh,
            _ => return None,
        })
    }

    /// Fuses Relu into the packed weights' multiplication. Other activations leave `panels` unchanged.
    pub(super) fn bound(self, panels: Panels) -> Panels {
        if self == Activation::Relu { panels.rectified() } else { panels }
    }

    /// Applies the activation to the output of panels that went through [`Self::bound`].
    pub(super) fn apply(self, data: &mut [f32]) {
        match self {
            // The multiplication has already applied Relu, before it stored the sums.
            Activation::None | Activation::Relu => {}
            Activation::Sigmoid => Elementary::Logistic.apply(data),
            Activation::Tanh => Elementary::Tanh.apply(data),
        }
    }

    /// The same function as a burn primitive.
    pub(super) fn on_burn(self) -> Option<Unary> {
        match self {
            Activation::None => None,
            Activation::Relu => Some(Unary::Relu),
            Activation::Sigmoid => Some(Unary::Sigmoid),
            Activation::Tanh => Some(Unary::Tanh),
        }
    }
}
