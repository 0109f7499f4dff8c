//! Trains models/digits-burn/1: which digit is it, from an image of 8 x 8 grey levels?
//!
//! The network is a burn module, trained with burn on `models/digits/data.csv`:
//! `cargo run --manifest-path src/burn/Cargo.toml --example train-digits`

use std::{error::Error, path::Path};

use burn::{
    nn::{Dropout, DropoutConfig, Linear, LinearConfig, loss::CrossEntropyLossConfig},
    optim::{AdamConfig, GradientsParams},
    prelude::*,
    tensor::activation::{relu, softmax},
};
use embergrid_burn::Export;

const PIXELS: usize = 64;
const DIGITS: usize = 10;
const EPOCHS: usize = 60;
const BATCH: usize = 64;
const LEARNING_RATE: f64 = 5e-3;
/// Rows in the golden sample.
const GOLDEN_ROWS: usize = 32;

/// A perceptron of two hidden layers.
#[derive(Module, Debug)]
struct Digits {
    hidden1: Linear,
    hidden2: Linear,
    dropout: Dropout,
    output: Linear,
}

impl Digits {
    fn new(device: &Device) -> Digits {
        Digits {
            hidden1: LinearConfig::new(PIXELS, 64).init(device),
            hidden2: LinearConfig::new(64, 32).init(device),
            dropout: DropoutConfig::new(0.2).init(),
            output: LinearConfig::new(32, DIGITS).init(device),
        }
    }

    fn logits(&self, pixels: Tensor<2>) -> Tensor<2> {
        let hidden = self.dropout.forward(relu(self.hidden1.forward(pixels * 0.0625)));
        let hidden = self.dropout.forward(relu(self.hidden2.forward(hidden)));
        self.output.forward(hidden)
    }

    fn probabilities(&self, pixels: Tensor<2>) -> Tensor<2> {
        softmax(self.logits(pixels), 1)
    }
}

/// A line of the data: id, pixel_0 .. pixel_63, digit.
type Row = Vec<f32>;

/// The pixels of some rows, and the digits that they show.
fn tensors(rows: &[Row], device: &Device) -> (Tensor<2>, Tensor<1, Int>) {
    let table = Tensor::<2>::from_data(TensorData::new(rows.concat(), [rows.len(), PIXELS + 2]), device);
    (table.clone().narrow(1, 1, PIXELS), table.narrow(1, PIXELS + 1, 1).squeeze_dim(1).int())
}

fn train(rows: &[Row]) -> Digits {
    let device = Device::flex().autodiff();
    device.seed(7);
    let mut model = Digits::new(&device);
    let mut optimizer = AdamConfig::new().init();
    let cross_entropy = CrossEntropyLossConfig::new().init(&device);

    for _ in 0..EPOCHS {
        for batch in rows.chunks(BATCH) {
            let (pixels, digits) = tensors(batch, &device);
            let loss = cross_entropy.forward(model.logits(pixels), digits);
            let gradients = GradientsParams::from_grads(loss.backward(), &model);
            model = optimizer.step(LEARNING_RATE, model, gradients);
        }
    }
    model.valid()
}

fn main() -> Result<(), Box<dyn Error>> {
    let models = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../models");

    // Every fourth row is held out.
    let mut training = Vec::new();
    let mut held_out = Vec::new();
    for (at, row) in csv::Reader::from_path(models.join("digits/data.csv"))?.deserialize::<Row>().enumerate()
    {
        if at % 4 == 0 {
            held_out.push(row?);
        } else {
            training.push(row?);
        }
    }

    let model = train(&training);
    let (pixels, digits) = tensors(&held_out, &Device::flex());
    let is_right = model.logits(pixels.clone()).argmax(1).squeeze_dim(1).equal(digits);
    println!("accuracy on the held-out quarter: {:.4}", is_right.float().mean().into_scalar::<f32>());

    Export::new("digits-burn")
        .version(1)
        .input("pixels", (0..PIXELS).map(|pixel| format!("pixel_{pixel}")))
        .output_with_labels("probabilities", 0..DIGITS)
        .record(&model, pixels.narrow(0, 0, GOLDEN_ROWS), Digits::probabilities)?
        .save(models.join("digits-burn/1"))?;
    Ok(())
}
