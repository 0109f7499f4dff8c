//! Backend dispatch: compares the trace of a run with the table of operators.

use std::{collections::BTreeSet, path::Path};

use embergrid_engine::{
    Backend, Executor, Format, Model, Options, RanOn, Tensor,
    golden::{Sample, read_file, sample_dirs},
};

use crate::{fixtures, models};

fn load(file: &Path, backend: Option<Backend>) -> Model {
    let bytes = read_file(file, 1 << 24).expect("a model");
    let options = Options { backend, ..Options::default() };
    Model::load(&bytes, Format::of(file), &options).unwrap_or_else(|error| panic!("{file:?}: {error}"))
}

/// The steps of a run on the first sample beside the file.
fn trace(file: &Path, model: &Model) -> Vec<(String, RanOn)> {
    let samples = sample_dirs(file.parent().expect("a directory")).expect("samples");
    let sample = Sample::read(&samples[0], model, &Options::default().limits).expect("a sample");
    let inputs: Vec<_> = sample.inputs.iter().map(Tensor::view).collect();
    let mut steps = Vec::new();
    model
        .run_traced(&inputs, &mut |operator, ran_on| steps.push((operator.to_owned(), ran_on)))
        .expect("it runs");
    steps
}

fn burn_backends() -> impl Iterator<Item = Backend> {
    Backend::ALL.iter().copied().filter(|backend| *backend != Backend::Native)
}

/// The operators that the table runs on burn for floats without exception, read from the page that is
/// generated from it.
fn always_on_burn() -> BTreeSet<&'static str> {
    let row = |line: &'static str| match line.split('|').map(str::trim).collect::<Vec<_>>()[..] {
        ["", name, _, burn, note, ""] if burn == "always" || (burn == "floats" && note.is_empty()) => {
            name.split('`').nth(1)
        }
        _ => None,
    };
    include_str!("../../src/docs/reference/operators.md").lines().filter_map(row).collect()
}

#[test]
fn no_native_kernel_runs_in_place_of_burn() {
    let directories =
        [fixtures(), fixtures().with_file_name("exported"), fixtures().with_file_name("exported/torch")];
    let entries = directories.iter().flat_map(|directory| directory.read_dir().expect("fixtures"));
    let files = entries.map(|entry| entry.expect("an entry").path().join("model.onnx"));
    let files = files.filter(|file| file.exists());
    // This model selects the rows with missing values, so most of its tensors are empty, which burn does not
    // support.
    let files = files.filter(|file| !file.ends_with("knn_imputed_whole/model.onnx"));
    let files: Vec<_> = files.collect();
    let expected = always_on_burn();
    for backend in burn_backends() {
        let mut seen = BTreeSet::new();
        for file in &files {
            let model = load(file, Some(backend));
            let execution = model.execution();
            let steps = trace(file, &model);
            assert_eq!(execution.executor, Executor::Plan { obstacle: None });
            let (burn, native): (Vec<_>, Vec<_>) = steps.into_iter().partition(|step| step.1 == RanOn::Burn);
            // Every node that the table assigns to burn ran there. A model for one row repeats its steps.
            let planned = (execution.burn_operators.len(), execution.native_operators.len());
            assert_eq!(burn.len() * planned.1, native.len() * planned.0, "{file:?} on {backend}: {native:?}");
            // A GPU leaves 64-bit floats to the CPU.
            let misplaced =
                native.iter().find(|step| backend != Backend::Wgpu && expected.contains(&*step.0));
            assert_eq!(misplaced, None, "{file:?} on {backend}");
            seen.extend(burn.into_iter().map(|step| step.0));
        }
        for operator in
            ["Add", "ArgMax", "Concat", "Conv", "Gather", "Gemm", "MatMul", "Relu", "Reshape", "Softmax"]
        {
            assert!(seen.contains(operator), "{operator} never ran on {backend}");
        }
    }
}

#[test]
fn a_burn_model_runs_entirely_on_burn_and_does_so_by_default() {
    let file = models().join("digits-burn/1/model.onnx");
    assert_eq!(load(&file, None).backend(), Backend::Ndarray);
    for backend in burn_backends() {
        let model = load(&file, Some(backend));
        let steps = trace(&file, &model);
        assert!(steps.len() > 2 && steps.iter().all(|step| step.1 == RanOn::Burn), "{backend}: {steps:?}");
        let execution = model.execution();
        assert!(execution.burn_operators.iter().eq(steps.iter().map(|step| &step.0)), "{execution:?}");
        assert!(execution.to_string().ends_with("), 0 on native kernels"), "{execution}");
    }
    let native = load(&file, Some(Backend::Native));
    assert!(trace(&file, &native).iter().all(|step| step.1 == RanOn::Native));
}

#[test]
fn other_models_run_natively_and_name_the_obstacle_to_a_columnar_program() {
    let execution =
        |name: &str| load(&fixtures().join(name).join("model.onnx"), None).execution().to_string();
    assert_eq!(execution("logistic"), "native: columnar program");
    let line = execution("text_pairs");
    assert!(line.starts_with("native: operator by operator, because node `"), "{line}");
    assert!(line.ends_with(") has no columnar rule"), "{line}");
}
