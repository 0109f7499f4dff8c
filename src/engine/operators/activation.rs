//! The activations that a layer may end with.

use super::{elementary::Elementary, panel::Panels};
use crate::device::Unary;

/// What a layer does with its sums.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Activation {
    /// Nothing.
    None,
    Relu,
    Sigmoid,
    Tanh,
}

impl Activation {
    /// The activation of that operator's name; the empty name is none.
    pub(crate) fn named(name: &str) -> Option<Activation> {
        Some(match name {
            "" => Activation::None,
            "Relu" => Activation::Relu,
            "Sigmoid" => Activation::Sigmoid,
            "Tanh" => Activation::Tanh,
            _ => return None,
        })
    }

    /// Panels as a layer with this activation multiplies by them.
    pub(super) fn bound(self, panels: Panels) -> Panels {
        if self == Activation::Relu { panels.rectified() } else { panels }
    }

    /// Applies it to what these panels give.
    pub(super) fn apply(self, data: &mut [f32]) {
        match self {
            // The sums are rectified while they are in registers.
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
