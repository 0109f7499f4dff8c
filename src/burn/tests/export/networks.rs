//! Five kinds of networks, each trained for a few steps.

use burn::{
    nn::{
        BatchNorm, BatchNormConfig, Dropout, DropoutConfig, Embedding, EmbeddingConfig, LayerNorm,
        LayerNormConfig, Linear, LinearConfig, Lstm, LstmConfig, PaddingConfig2d,
        conv::{Conv2d, Conv2dConfig},
        pool::{AdaptiveAvgPool2d, AdaptiveAvgPool2dConfig, MaxPool2d, MaxPool2dConfig},
        transformer::{TransformerEncoder, TransformerEncoderConfig, TransformerEncoderInput},
    },
    optim::{AdamConfig, GradientsParams},
    prelude::*,
    tensor::activation::{gelu, relu, sigmoid},
};
use embergrid_burn::{Export, Model, Tensors};

use crate::{numbered, random, random_ids, verify};

/// A network that gives a number between 0 and 1 for each row.
pub(crate) trait Network: Module {
    const NAME: &str;
    /// The name of each input, and the number of its features.
    const INPUTS: &[(&str, usize)];
    type Input: Tensors;

    fn new(device: &Device) -> Self;
    fn sample(rows: usize, device: &Device) -> Self::Input;
    fn forward(&self, input: Self::Input) -> Tensor<2>;

    /// Fits random rows to random targets, which moves all weights and running statistics.
    fn trained() -> Self {
        let device = Device::flex().autodiff();
        let input = Self::sample(16, &device);
        let target = random([16, 1], &device).greater_elem(0.0).float();

        let mut network = Self::new(&device);
        let mut optimizer = AdamConfig::new().init();
        for _ in 0..10 {
            let loss = (network.forward(input.clone()) - target.clone()).square().mean();
            let gradients = GradientsParams::from_grads(loss.backward(), &network);
            network = optimizer.step(0.01, network, gradients);
        }
        network
    }

    fn export(&self, sample: Self::Input) -> Model {
        let mut export = Export::new(Self::NAME).output("score");
        for &(name, count) in Self::INPUTS {
            export = export.input(name, numbered(name, count));
        }
        export.record(self, sample, Self::forward).unwrap()
    }
}

#[derive(Module, Debug)]
pub(crate) struct Residual {
    input: Linear,
    blocks: Vec<Linear>,
    norm: LayerNorm,
    dropout: Dropout,
    output: Linear,
}

impl Network for Residual {
    const NAME: &str = "residual";
    const INPUTS: &[(&str, usize)] = &[("x", 6)];
    type Input = Tensor<2>;

    fn new(device: &Device) -> Self {
        Residual {
            input: LinearConfig::new(6, 11).init(device),
            blocks: (0..2).map(|_| LinearConfig::new(11, 11).init(device)).collect(),
            norm: LayerNormConfig::new(11).init(device),
            dropout: DropoutConfig::new(0.2).init(),
            output: LinearConfig::new(11, 1).init(device),
        }
    }

    fn sample(rows: usize, device: &Device) -> Tensor<2> {
        random([rows, 6], device)
    }

    // The hidden width is also one of the recorded numbers of rows, and must not be mistaken for it.
    fn forward(&self, input: Tensor<2>) -> Tensor<2> {
        let mut hidden = relu(self.input.forward(input));
        for block in &self.blocks {
            hidden = hidden.clone() + self.dropout.forward(gelu(block.forward(hidden)));
        }
        sigmoid(self.output.forward(self.norm.forward(hidden)))
    }
}

#[derive(Module, Debug)]
pub(crate) struct TwoTowers {
    users: Embedding,
    items: Embedding,
    user_tower: Linear,
    item_tower: Linear,
}

impl Network for TwoTowers {
    const NAME: &str = "towers";
    const INPUTS: &[(&str, usize)] = &[("user", 1), ("items", 3), ("context", 2)];
    type Input = (Tensor<1, Int>, Tensor<2, Int>, Tensor<2>);

    fn new(device: &Device) -> Self {
        TwoTowers {
            users: EmbeddingConfig::new(20, 4).init(device),
            items: EmbeddingConfig::new(30, 4).init(device),
            user_tower: LinearConfig::new(6, 5).init(device),
            item_tower: LinearConfig::new(4, 5).init(device),
        }
    }

    fn sample(rows: usize, device: &Device) -> Self::Input {
        (random_ids([rows], 20, device), random_ids([rows, 3], 30, device), random([rows, 2], device))
    }

    fn forward(&self, (user, items, context): Self::Input) -> Tensor<2> {
        let user = self.users.forward(user.unsqueeze_dim(1)).squeeze_dim(1);
        let user = self.user_tower.forward(Tensor::<2>::cat(vec![user, context], 1)).tanh();
        let items: Tensor<2> = self.items.forward(items).mean_dim(1).squeeze_dim(1);
        sigmoid((user * self.item_tower.forward(items)).sum_dim(1))
    }
}

#[derive(Module, Debug)]
pub(crate) struct Convolutional {
    first: Conv2d,
    norm: BatchNorm,
    max: MaxPool2d,
    second: Conv2d,
    average: AdaptiveAvgPool2d,
    output: Linear,
}

impl Network for Convolutional {
    const NAME: &str = "convolutional";
    const INPUTS: &[(&str, usize)] = &[("pixel", 64)];
    type Input = Tensor<4>;

    fn new(device: &Device) -> Self {
        Convolutional {
            first: Conv2dConfig::new([1, 3], [3, 3]).with_padding(PaddingConfig2d::Same).init(device),
            norm: BatchNormConfig::new(3).init(device),
            max: MaxPool2dConfig::new([2, 2]).with_strides([2, 2]).init(),
            second: Conv2dConfig::new([3, 4], [2, 2]).init(device),
            average: AdaptiveAvgPool2dConfig::new([1, 1]).init(),
            output: LinearConfig::new(4, 1).init(device),
        }
    }

    fn sample(rows: usize, device: &Device) -> Tensor<4> {
        random([rows, 1, 8, 8], device)
    }

    fn forward(&self, images: Tensor<4>) -> Tensor<2> {
        let maps = self.max.forward(relu(self.norm.forward(self.first.forward(images))));
        let maps = self.average.forward(self.second.forward(maps));
        sigmoid(self.output.forward(maps.flatten(1, 3)))
    }
}

#[derive(Module, Debug)]
pub(crate) struct Recurrent {
    lstm: Lstm,
    output: Linear,
}

impl Network for Recurrent {
    const NAME: &str = "recurrent";
    const INPUTS: &[(&str, usize)] = &[("step", 15)];
    type Input = Tensor<3>;

    fn new(device: &Device) -> Self {
        Recurrent {
            lstm: LstmConfig::new(3, 4, true).init(device),
            output: LinearConfig::new(4, 1).init(device),
        }
    }

    fn sample(rows: usize, device: &Device) -> Tensor<3> {
        random([rows, 5, 3], device)
    }

    fn forward(&self, steps: Tensor<3>) -> Tensor<2> {
        let (all, last) = self.lstm.forward(steps, None);
        sigmoid(self.output.forward(last.hidden + all.mean_dim(1).squeeze_dim(1)))
    }
}

#[derive(Module, Debug)]
pub(crate) struct Transformer {
    tokens: Embedding,
    positions: Embedding,
    encoder: TransformerEncoder,
    output: Linear,
}

impl Network for Transformer {
    const NAME: &str = "transformer";
    const INPUTS: &[(&str, usize)] = &[("token", 6)];
    type Input = Tensor<2, Int>;

    fn new(device: &Device) -> Self {
        Transformer {
            tokens: EmbeddingConfig::new(7, 8).init(device),
            positions: EmbeddingConfig::new(6, 8).init(device),
            encoder: TransformerEncoderConfig::new(8, 16, 2, 2).init(device),
            output: LinearConfig::new(8, 1).init(device),
        }
    }

    fn sample(rows: usize, device: &Device) -> Tensor<2, Int> {
        random_ids([rows, 6], 7, device)
    }

    // The token 0 is padding.
    fn forward(&self, tokens: Tensor<2, Int>) -> Tensor<2> {
        let [rows, length] = tokens.dims();
        let positions =
            Tensor::arange(0..length as i64, &tokens.device()).reshape([1, length]).repeat_dim(0, rows);
        let embedded = self.tokens.forward(tokens.clone()) + self.positions.forward(positions);

        let encoded =
            self.encoder.forward(TransformerEncoderInput::new(embedded).mask_pad(tokens.equal_elem(0)));
        sigmoid(self.output.forward(encoded.narrow(1, 0, 1).squeeze_dim(1)))
    }
}

/// The graph does not depend on the sample, so each export checks the same graph on other rows. Each also has
/// a golden sample of one row.
fn equals_burn_at_any_batch_size<N: Network>() {
    let network = N::trained();
    for rows in [2, 11, 64, 300] {
        verify(&network.export(N::sample(rows, &Device::flex())));
    }
}

#[test]
fn a_residual_perceptron() {
    equals_burn_at_any_batch_size::<Residual>();
}

#[test]
fn two_towers_with_embeddings() {
    equals_burn_at_any_batch_size::<TwoTowers>();
}

#[test]
fn a_convolutional_network_with_pooling_and_batch_norm() {
    equals_burn_at_any_batch_size::<Convolutional>();
}

#[test]
fn an_lstm() {
    equals_burn_at_any_batch_size::<Recurrent>();
}

#[test]
fn a_transformer_encoder() {
    equals_burn_at_any_batch_size::<Transformer>();
}

#[test]
fn an_export_leaves_the_module_usable() {
    let device = Device::flex();
    let network = Convolutional::trained().valid();
    let sample = Convolutional::sample(3, &device);
    let before = network.forward(sample.clone()).into_data();

    network.export(sample.clone());
    assert_eq!(network.forward(sample).into_data(), before);
}
