//! The lowerings that the five networks do not use.

use burn::{
    nn::{
        BiLstmConfig, GroupNormConfig, GruConfig, PReluConfig, PaddingConfig1d, PaddingConfig2d,
        PositionalEncodingConfig, Relu, RmsNormConfig,
        attention::{MhaInput, MultiHeadAttentionConfig, generate_autoregressive_mask},
        conv::{Conv1dConfig, ConvTranspose1dConfig, ConvTranspose2dConfig},
        pool::{AvgPool1dConfig, AvgPool2dConfig, MaxPool1dConfig},
    },
    prelude::*,
    tensor::{
        activation, module,
        ops::{AttentionModuleOptions, PadMode},
    },
};
use embergrid_burn::{Export, Tensors};

use crate::{numbered, random, verify};

/// Verifies a function of a module and a tensor of the shape `[rows, 4, 6]`.
fn check_with<M: Module, O: Tensors>(name: &str, module: &M, forward: impl Fn(&M, Tensor<3>) -> O) {
    let sample = random([5, 4, 6], &Device::flex());
    let mut export = Export::new(name).input("x", numbered("x", 24));
    for output in numbered("y", forward(module, sample.clone()).values().len()) {
        export = export.output(&output);
    }
    verify(&export.record(module, sample, forward).unwrap_or_else(|error| panic!("{name}: {error}")));
}

fn check<O: Tensors>(name: &str, forward: impl Fn(Tensor<3>) -> O) {
    check_with(name, &Relu::new(), |_, x| forward(x));
}

/// One operation of many that are verified together, as outputs of one model.
type Function = fn(Tensor<3>) -> Tensor<3>;

fn check_each(name: &str, functions: &[Function]) {
    check(name, |x| {
        Tensor::cat(functions.iter().map(|function| function(x.clone()).flatten::<2>(1, 2)).collect(), 1)
    });
}

#[test]
fn arithmetic() {
    check_each(
        "arithmetic",
        &[
            |x| (x.clone() - 0.5) / (x.abs() + 1.0) / 2.0,
            |x| x.clone().neg().sign() - x.powi_scalar(3),
            |x| (x.clone().abs() + 0.5).powf(x.clone()) + x.abs().powf_scalar(1.5),
            |x| x.clone().remainder_scalar(0.3) + x.clone().remainder(x.abs() + 0.5),
            |x| x.clone().clamp(-0.2, 0.4) + x.clone().clamp_min(0.1) + x.clamp_max(0.2),
            |x| x.clone().exp().log1p() + (x.clone() + 2.0).log().sqrt() + (x + 2.0).recip().erf(),
            |x| x.clone().sin() + x.clone().cos() * 2.0 + x.tan(),
            |x| x.clone().sinh() + x.clone().cosh() * 2.0 + x.atan(),
            |x| (x * 4.0).trunc(),
            |x| x.clone().asin() - x.acos(),
            |x| (x.clone() * 3.0).round() + (x.clone() * 5.0).floor() + (x * 7.0).ceil(),
            |x| x.clone().matmul(x.transpose()),
        ],
    );
}

#[test]
fn activations() {
    check_each(
        "activations",
        &[
            |x| activation::leaky_relu(x, 0.1),
            |x| activation::hard_sigmoid(x * 4.0, 0.2, 0.4),
            activation::log_sigmoid,
            |x| activation::softmin(x, 2),
            activation::silu,
            activation::mish,
            |x| activation::softplus(x, 1.0),
            |x| activation::softmax(x, 1),
            |x| activation::log_softmax(x, 2),
        ],
    );
}

#[test]
fn reductions() {
    check_each(
        "reductions",
        &[
            |x| x.clone().max_dim(1) - x.min_dim(1),
            |x| x.prod_dim(2),
            |x| x.var(2),
            |x| x.greater_elem(0.7).any_dim(2).float(),
            |x| (x * 4.0).floor().all_dim(1).float(),
            |x| x.cumsum(2),
            |x| x.sum_dims(&[1, 2]),
            |x| {
                let constant = Tensor::<1>::from_floats([1.0, 2.0, 6.0], &x.device());
                let all = constant.clone().sum() + constant.clone().mean() * constant.clone().max()
                    - constant.min();
                x / all.unsqueeze()
            },
        ],
    );
    check("indices", |x| {
        (
            x.clone().argmax(1),
            x.clone().argmin(2),
            x.clone().max_dim_with_indices(2),
            x.min_dim_with_indices(1),
        )
    });
}

#[test]
fn integers_and_booleans() {
    check("integers", |x| {
        let whole = (x * 9.0).int();
        (whole.clone() / 2, whole.clone().remainder_scalar(4), (whole.clone() * whole + 1).float())
    });
    check("one-hot", |x| {
        let classes = Tensor::arange(0..3, &x.device()).unsqueeze::<4>();
        (x.abs() * 3.0).int().unsqueeze_dim(3).equal(classes).float()
    });
    check("comparisons", |x| {
        let other = x.clone().flip([2]);
        let pairs = (x.clone().greater(other.clone()), x.clone().lower(other.clone()));
        let or_equal = (x.clone().greater_equal(other.clone()), x.clone().lower_equal(other.clone()));
        let signs = (x.clone().sign().equal(other.clone().sign()), x.clone().sign().not_equal(other.sign()));
        (
            pairs,
            or_equal,
            signs,
            x.clone().sign().not_equal_elem(1.0),
            x.clone().sqrt().is_nan(),
            (x / 0.0).is_inf(),
        )
    });
    check("logic", |x| {
        let high = x.clone().greater_equal_elem(-0.3);
        let low = x.clone().lower_equal_elem(0.3);
        let negative = x.clone().lower_elem(0.0);
        let both = high.clone().bool_and(low.clone());
        let chosen = x.clone().mask_where(both.clone(), x * 2.0);
        (chosen, both.bool_or(negative).int(), high.bool_xor(low).bool_not().float())
    });
}

#[test]
fn movements() {
    check_each(
        "movements",
        &[
            |x| x.permute([0, 2, 1]).flip([1, 2]),
            |x| x.slice(s![.., 1..4;2, 1..5;-2]),
            |x| x.repeat_dim(1, 2),
            |x| x.clone().slice_assign(s![.., 1..3, 2..5], x.slice(s![.., 0..2, 0..3])),
            |x| x.clone().select(2, Tensor::from_ints([5, 0, 0], &x.device())),
            |x| x.clone().gather(2, x.argmin(2)),
            |x| x.pad([(1, 0), (0, 2)], PadMode::Constant(0.5)),
            |x| x.pad([(1, 2), (2, 1)], PadMode::Reflect),
            |x| x.pad([(1, 2), (2, 1)], PadMode::Edge),
            |x| x.ones_like() + x.full_like(3.0),
            |x| {
                // Two dimensions grow with the rows, one of them four times as fast.
                let [rows, height, width] = x.dims();
                let folded = x.reshape([rows * height, width]);
                (folded.ones_like() + folded).reshape([rows, height, width])
            },
        ],
    );
}

#[test]
fn pooling() {
    check_each(
        "pooling",
        &[
            |x| {
                MaxPool1dConfig::new(2)
                    .with_padding(PaddingConfig1d::Explicit(1, 1))
                    .with_dilation(2)
                    .init()
                    .forward(x)
            },
            |x| AvgPool1dConfig::new(3).with_padding(PaddingConfig1d::Explicit(1, 1)).init().forward(x),
            |x| AvgPool1dConfig::new(3).with_stride(2).with_ceil_mode(true).init().forward(x),
            |x| module::adaptive_avg_pool1d(x, 3),
            |x| {
                let config = AvgPool2dConfig::new([3, 2]).with_padding(PaddingConfig2d::Explicit(1, 0, 1, 0));
                config.with_count_include_pad(false).init().forward(x.unsqueeze_dim(1)).squeeze_dim(1)
            },
        ],
    );
}

#[test]
fn layers() {
    let device = Device::flex();
    let convolution = Conv1dConfig::new(4, 2, 2).with_groups(2).with_padding(PaddingConfig1d::Same);
    check_with("conv1d", &convolution.init(&device), |layer, x| layer.forward(x));
    check_with("prelu", &PReluConfig::new().with_num_parameters(4).init(&device), |layer, x| {
        layer.forward(x)
    });
    check_with("group-norm", &GroupNormConfig::new(2, 4).init(&device), |layer, x| layer.forward(x));
    check_with("rms-norm", &RmsNormConfig::new(6).init(&device), |layer, x| layer.forward(x));
    check_with("positions", &PositionalEncodingConfig::new(6).init(&device), |layer, x| layer.forward(x));
    check_with("gru", &GruConfig::new(6, 3, true).init(&device), |layer, x| layer.forward(x, None));
    check_with("bilstm", &BiLstmConfig::new(6, 3, true).init(&device), |layer, x| layer.forward(x, None).0);

    check_with("causal", &MultiHeadAttentionConfig::new(6, 2).init(&device), |layer, x| {
        let mask = generate_autoregressive_mask(x.dims()[0], 4, &x.device());
        layer.forward(MhaInput::self_attn(x).mask_attn(mask)).context
    });
}

#[test]
fn transposed_convolutions() {
    let device = Device::flex();
    let line = ConvTranspose1dConfig::new([4, 2], 3).with_stride(2).with_padding(1).with_padding_out(1);
    check_with("transposed-1d", &line.init(&device), |layer, x| layer.forward(x));
    let plane = ConvTranspose2dConfig::new([1, 2], [2, 3]).with_stride([2, 1]).with_padding([0, 1]);
    check_with("transposed-2d", &plane.init(&device), |layer, x| layer.forward(x.unsqueeze_dim(1)));
}

#[test]
fn attention() {
    check("attention", |x| {
        let keys: Tensor<4> = x.reshape([-1, 2, 4, 3]);
        let queries = keys.clone().narrow(2, 1, 3);
        let attend = |mask, bias, options| {
            module::attention(queries.clone(), keys.clone(), keys.clone().exp(), mask, bias, options)
        };

        // The mask hides all keys from some queries.
        let bias = keys.clone().transpose();
        let mask = bias.clone().greater_elem(-0.6);
        let causal = AttentionModuleOptions { scale: Some(0.3), softcap: Some(0.5), is_causal: true };
        (attend(Some(mask), None, AttentionModuleOptions::default()), attend(None, Some(bias), causal))
    });
}

#[test]
fn grouped_query_attention() {
    check("grouped", |x| {
        let queries: Tensor<4> = x.reshape([-1, 6, 2, 2]);
        let attend = |heads: usize| {
            let keys = queries.clone().narrow(1, 1, heads);
            let values = keys.clone().exp();
            module::attention(queries.clone(), keys, values, None, None, AttentionModuleOptions::default())
        };
        (attend(1), attend(2), attend(3))
    });
}

/// Verifies a function of each of some numbers.
fn check_at(name: &str, numbers: &[f32], forward: impl Fn(Tensor<1>) -> Tensor<1>) {
    let sample = Tensor::<1>::from_floats(numbers, &Device::flex());
    let export = Export::new(name).input("x", ["x"]).output("y");
    verify(&export.record(&Relu::new(), sample, |_, x| forward(x)).unwrap());
}

#[test]
fn a_remainder_is_exact_and_has_the_sign_of_the_divisor() {
    let numbers = [1_700_000_128.0, -1_700_000_128.0, 7200.0, -7200.0, 0.0, 1.5, -1.5, f32::NAN];
    for divisor in [3600.0, -3600.0] {
        check_at("by-scalar", &numbers, |x| x.remainder_scalar(divisor));
        check_at("by-tensor", &numbers, |x| x.clone().remainder(x.full_like(divisor)));
    }
}

#[test]
fn the_sign_of_nan_is_zero() {
    check_at("sign", &[f32::NAN, -2.0, 0.0, 3.0, f32::NEG_INFINITY], Tensor::sign);
}

#[test]
fn log1p_keeps_the_digits_of_a_small_number() {
    check_at("small", &[1e-8, -1e-8, 1e-7, 3e-6, -1e-4, 0.5], |x| x.clone().log1p() / x);
    check_at("ends", &[0.0, -1.0, -2.0, f32::MAX, f32::INFINITY, f32::NEG_INFINITY, f32::NAN], Tensor::log1p);
}

#[test]
fn an_unused_operation_needs_no_lowering() {
    check("unused", |x| {
        let _sorted = x.clone().sort(2);
        x
    });
}
