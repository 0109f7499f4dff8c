//! Linear layers on sequences, which burn records in one of two forms, depending on all sizes.

use burn::{
    nn::{
        LinearConfig,
        transformer::{TransformerEncoderConfig, TransformerEncoderInput},
    },
    prelude::*,
};
use embergrid_burn::{Export, Model, Tensors};

use crate::{random, verify};

#[track_caller]
fn export<M: Module, O: Tensors, const D: usize>(
    module: &M,
    shape: [usize; D],
    forward: impl Fn(&M, Tensor<D>) -> O,
) -> Model {
    let export = Export::new("linear").input("x", ["values"]).output("y");
    let recorded = export.record(module, random(shape, &Device::flex()), forward);
    recorded.unwrap_or_else(|error| panic!("{shape:?}: {error}"))
}

#[test]
fn a_linear_layer_is_exported_for_any_width_and_length() {
    for width in [1, 8, 11, 32, 64, 256, 2048] {
        for has_bias in [true, false] {
            let layer = LinearConfig::new(4, width).with_bias(has_bias).init(&Device::flex());
            for length in [1, 2, 5, 11, 13, 16, 32, 50] {
                export(&layer, [2, length, 4], |layer, x| layer.forward(x));
                export(&layer, [2, 3, length, 4], |layer, x| layer.forward(x));
            }
        }
    }
}

#[test]
fn a_linear_layer_equals_burn_in_both_forms() {
    // burn folds the input never, for 11 and 13 rows only, and always.
    for width in [4, 32, 512] {
        let layer = LinearConfig::new(16, width).init(&Device::flex());
        verify(&export(&layer, [6, 5, 16], |layer, x| layer.forward(x)));
        verify(&export(&layer, [3, 2, 5, 16], |layer, x| layer.forward(x)));
    }
}

#[test]
fn a_bias_or_a_fold_by_hand_keeps_its_meaning() {
    let layer = LinearConfig::new(16, 32).with_bias(false).init(&Device::flex());
    verify(&export(&layer, [6, 5, 16], |layer, x| {
        let bias = Tensor::arange(0..32, &x.device()).float() / 32.0;
        let biased = layer.forward(x.clone()) + bias.unsqueeze();

        // The folded product is read twice, and only once in the shape of a layer's output.
        let folded = layer.forward(x.reshape([-1, 16]));
        biased + folded.clone().reshape([-1, 5, 32]) + folded.reshape([-1, 32, 5]).transpose()
    }));
}

#[test]
fn a_transformer_of_an_ordinary_size() {
    let encoder = TransformerEncoderConfig::new(64, 256, 4, 1).init(&Device::flex());
    verify(&export(&encoder, [2, 16, 64], |encoder, x| encoder.forward(TransformerEncoderInput::new(x))));
}
