//! Exports modules, and has the binary that `EMBERGRID_BINARY` names compare them with burn.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod cluster;
mod errors;
mod indices;
mod linear;
mod networks;
mod operations;

use std::process::Command;

use burn::{prelude::*, tensor::Distribution};
use embergrid_burn::Model;

fn embergrid() -> Command {
    Command::new(std::env::var_os("EMBERGRID_BINARY").expect("EMBERGRID_BINARY names a build of embergrid"))
}

/// Runs a command that must succeed.
fn succeed(command: &mut Command) {
    let output = command.output().unwrap();
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{command:?} has failed:\n{printed}");
}

/// Checks that both backends for the CPU reproduce a model's golden samples within 1e-5.
fn verify(model: &Model) {
    let directory = tempfile::tempdir().unwrap();
    let version = directory.path().join(model.name()).join("1");
    model.save(&version).unwrap();

    for backend in ["ndarray", "native"] {
        let options = ["--rtol", "0", "--atol", "1e-5", "--backend", backend];
        succeed(embergrid().args(["model", "verify"]).arg(&version).args(options));
    }
}

fn random<const D: usize>(shape: [usize; D], device: &Device) -> Tensor<D> {
    Tensor::random(shape, Distribution::Uniform(-1.0, 1.0), device)
}

/// Random integers from 0 up to, and without, `end`.
fn random_ids<const D: usize>(shape: [usize; D], end: usize, device: &Device) -> Tensor<D, Int> {
    ((random(shape, device) + 1.0) * (end as f32 * 0.499)).int()
}

/// The features `PREFIX_0`, `PREFIX_1` and so on.
fn numbered(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|at| format!("{prefix}_{at}")).collect()
}
