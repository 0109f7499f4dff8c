//! Models, and the samples that come with them.

use std::sync::LazyLock;

use embergrid_engine::{Data, Dim, Error, Format, Limits, Model, Options, Port, Tensor, golden::Sample};

/// What a model of a few kilobytes needs.
const LIMITS: Limits = Limits {
    bytes: 1 << 20,
    nodes: 256,
    elements: 1 << 13,
    parameters: 1 << 16,
    depth: 256,
    nesting: 8,
    steps: 32,
    rank: 8,
    memory: 1 << 24,
    small_memory: usize::MAX,
    large_runs: usize::MAX,
    work: 1 << 26,
    text: 1 << 12,
    texts: 1 << 14,
};

/// Loads a model and computes what it gives for one row of zeros, if its inputs are small.
pub fn score(bytes: &[u8], format: Format) -> Result<Vec<Tensor>, Error> {
    let model = Model::load(bytes, format, &Options { limits: LIMITS, ..Options::default() })?;
    match model.inputs().iter().map(zeros).collect::<Option<Vec<_>>>() {
        Some(zeros) => model.run(&zeros.iter().map(Tensor::view).collect::<Vec<_>>()),
        None => Ok(Vec::new()),
    }
}

fn zeros(port: &Port) -> Option<Tensor> {
    let size = |dim: &Dim| match dim {
        Dim::Fixed(size) => *size,
        Dim::Named(_) | Dim::Unknown => 1,
    };
    let shape: Vec<usize> = port.shape.iter().map(size).collect();
    let count = shape.iter().try_fold(1_usize, |count, size| count.checked_mul(*size))?;
    (count <= LIMITS.elements).then(|| Tensor::new(shape, Data::zeros(port.dtype, count)))
}

/// A classifier: it takes floats and gives labels and maps.
static CLASSIFIER: LazyLock<Model> = LazyLock::new(|| {
    let bytes = include_bytes!("../../model/fixtures/logistic_strings/model.onnx");
    Model::load(bytes, Format::Onnx, &Options::default()).expect("a fixture")
});

/// Reads the bytes as a golden sample's files.
pub fn sample(bytes: &[u8]) {
    let file = ("0.pb".to_owned(), bytes.to_vec());
    let outputs = vec![file.clone(); CLASSIFIER.outputs().len()];
    let _ = Sample::decode("sample".to_owned(), &[file], &outputs, &CLASSIFIER, &LIMITS);
}
