//! The engine's side of `benches/networks.py`, which starts it and reads its CPU time.
//!
//! It loads the model file that its first argument names, on the backend that the second names. For each line
//! `CALLS DIRECTORY` of its input, it runs the golden sample in that directory so many times, and prints one
//! line of JSON: the largest difference from the sample's outputs, and the microseconds of each operator. The
//! time of a step is its median, which leaves out preemption.

use std::{collections::BTreeMap, path::Path, time::Instant};

use embergrid_engine::{
    Format, Limits, Model, Options, Tensor,
    golden::{Sample, Tolerance, compare},
    read_model,
};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[allow(clippy::print_stdout, reason = "the results")]
fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    // `cargo bench` and `cargo test --benches` start it without a model.
    let [file, backend] = &arguments[..] else { return };
    let limits = Limits::attended();
    let options = Options { backend: Some(backend.parse().expect("a backend")), limits, columnar: true };
    let bytes = read_model(Path::new(file), &limits).expect("a model file");
    let model = Model::load(&bytes, Format::Onnx, &options).expect("it loads");
    for line in std::io::stdin().lines() {
        let line = line.expect("text");
        let (calls, directory) = line.split_once(' ').expect("CALLS DIRECTORY");
        let sample = Sample::read(Path::new(directory), &model, &limits).expect("a sample");
        println!("{}", measure(&model, &sample, calls.parse().expect("a number of calls")));
    }
}

#[allow(clippy::disallowed_methods, reason = "a bench reads the clock")]
fn measure(model: &Model, sample: &Sample, calls: usize) -> serde_json::Value {
    let inputs: Vec<_> = sample.inputs.iter().map(Tensor::view).collect();
    let mut steps = Vec::<(String, Vec<f64>)>::new();
    let mut outputs = Vec::new();
    for _ in 0..calls {
        let mut step = 0;
        let mut start = Instant::now();
        let finished = &mut |operator: &str, _| {
            if step == steps.len() {
                steps.push((operator.to_owned(), Vec::with_capacity(calls)));
            }
            let now = Instant::now();
            steps[step].1.push((now - start).as_secs_f64() * 1e6);
            step += 1;
            start = now;
        };
        outputs = model.run_traced(&inputs, finished).expect("it runs");
    }

    let mut profile = BTreeMap::<String, f64>::new();
    for (operator, mut times) in steps {
        times.sort_by(f64::total_cmp);
        *profile.entry(operator).or_default() += times[times.len() / 2];
    }

    let differences = outputs.iter().zip(&sample.outputs).map(|(given, expected)| {
        let (difference, verdict) = compare(given, expected, Tolerance { rtol: 0.0, atol: f64::MAX });
        verdict.map(|()| difference).expect("outputs of the sample's types and shapes")
    });
    serde_json::json!({ "difference": differences.fold(0.0, f64::max), "profile": profile })
}
