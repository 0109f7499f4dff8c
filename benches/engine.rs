//! Native kernels beside burn-ndarray: nanoseconds a call, one thread.
//!
//! `cargo bench --bench engine [-- --json]`
//!
//! Each line is a model of one operator, run operator by operator on the backends `native` and `ndarray`:
//! first the operators of models over tables, then those of images.

#[path = "harness/arguments.rs"]
mod arguments;
#[path = "engine/file.rs"]
mod file;
#[path = "engine/images.rs"]
mod images;
#[path = "harness/report.rs"]
#[allow(dead_code, reason = "each bench uses its part")]
mod report;
#[path = "harness/rounds.rs"]
mod rounds;

use std::{
    hint::black_box,
    time::{Duration, Instant},
};

use arguments::Arguments;
use embergrid_engine::{Backend, Format, Model, Options, TensorView};
use file::{Attribute, Kind, file, floats, indices};
use report::{Cell, Report};
use rounds::medians;

/// Columns of the tensors.
const COLUMNS: usize = 32;
/// How long one side runs in one round.
const ROUND: Duration = Duration::from_millis(20);

fn main() {
    let arguments = Arguments::read();
    let mut report = Report::new("engine");
    for rows in [1, 8, 32, 128, 1024] {
        for (name, file) in one_operator() {
            compare(&mut report, &arguments, name, &file, &[rows, COLUMNS]);
        }
    }
    for shape in [[1, 8, 14, 14], [8, 64, 28, 28]] {
        for (name, file) in images::operators(shape[1]) {
            compare(&mut report, &arguments, name, &file, &shape);
        }
    }
    report.print(arguments.format);
}

/// Numbers that no branch predictor learns.
fn numbers(count: usize) -> Vec<f32> {
    (0..count as u32)
        .map(|index| (index.wrapping_mul(2_654_435_761) >> 8) as f32 / 8_388_608.0 - 1.0)
        .collect()
}

#[allow(clippy::disallowed_methods, reason = "a bench reads the clock")]
fn nanoseconds(divisor: u64, mut call: impl FnMut()) -> Vec<f64> {
    let round = ROUND / u32::try_from(divisor).expect("small");
    let start = Instant::now();
    let mut calls = 0;
    while start.elapsed() < round {
        for _ in 0..16 {
            call();
            calls += 1;
        }
    }
    vec![start.elapsed().as_secs_f64() * 1e9 / f64::from(calls)]
}

/// Adds the line for one model and one shape of its input.
fn compare(report: &mut Report, arguments: &Arguments, name: &str, file: &[u8], shape: &[usize]) {
    let [native, burn] = [Backend::Native, Backend::Ndarray].map(|backend| {
        let options = Options { backend: Some(backend), columnar: false, ..Options::default() };
        Model::load(file, Format::Onnx, &options).unwrap_or_else(|error| panic!("{name}: {error}"))
    });
    let data = numbers(shape.iter().product());
    let view = TensorView::F32 { shape, data: &data };
    let time = |model: &Model| {
        nanoseconds(arguments.divisor, || drop(black_box(model.run(&[view]).expect("it runs"))))
    };
    let sides = medians(arguments.rounds, &mut [&mut || time(&native), &mut || time(&burn)]);
    let name = format!("{name}, {shape:?}: native beside ndarray");
    report.add(Cell::less_is_better(name, "ns", sides[0][0], sides[1][0]));
}

fn one_operator() -> Vec<(&'static str, Vec<u8>)> {
    let weights = |columns: usize| floats(&[COLUMNS, columns], &numbers(COLUMNS * columns));
    let columns: [Attribute; 1] = [("axis", Kind::Int(1))];
    let even: Vec<i64> = (0..COLUMNS as i64).step_by(2).collect();
    let scale = || [floats(&[COLUMNS], &[0.5; COLUMNS])];
    vec![
        ("Gather", file("Gather", &["x", "w"], &columns, Some(indices(&even)))),
        ("Concat", file("Concat", &["x", "x"], &columns, None)),
        ("Transpose", file("Transpose", &["x"], &[], None)),
        ("ArgMax", file("ArgMax", &["x"], &columns, None)),
        ("Greater", file("Greater", &["x", "x"], &[], None)),
        ("LayerNormalization", file("LayerNormalization", &["x", "w"], &[], scale())),
        ("RMSNormalization", file("RMSNormalization", &["x", "w"], &[], scale())),
        ("Add", file("Add", &["x", "w"], &[], Some(floats(&[COLUMNS], &[0.5; COLUMNS])))),
        ("Exp", file("Exp", &["x"], &[], None)),
        ("Tanh", file("Tanh", &["x"], &[], None)),
        ("Sigmoid", file("Sigmoid", &["x"], &[], None)),
        ("Softmax", file("Softmax", &["x"], &[], None)),
        ("Abs", file("Abs", &["x"], &[], None)),
        ("ReduceMean", file("ReduceMean", &["x"], &[("axes", Kind::Ints(vec![1]))], None)),
        ("Layer of 1 column", file("MatMul", &["x", "w"], &[], Some(weights(1)))),
        ("Layer of 10 columns", file("MatMul", &["x", "w"], &[], Some(weights(10)))),
        ("Layer of 64 columns", file("MatMul", &["x", "w"], &[], Some(weights(64)))),
        ("Layer of 256 columns", file("MatMul", &["x", "w"], &[], Some(weights(256)))),
    ]
}
