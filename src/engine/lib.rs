//! A trained model: formats, graph, plan, execution on burn backends.
//!
//! A file (ONNX, a burn module's weights, or trees as XGBoost and LightGBM save them) is decoded within [`Limits`] into a
//! graph of our own, which passes simplify and check: every operator that is not supported is named at load. A plan of
//! kernels over slots then runs on a burn backend; trees run as a [`forest`]. A graph that treats each row separately, as
//! nearly all models over tables do, is also compiled to one *columnar* program, which runs instead of the plan.

mod boosted;
mod budget;
mod burn;
mod columnar;
mod contents;
mod dictionary;
mod error;
mod foreign;
pub mod forest;
mod format;
pub mod golden;
#[cfg(feature = "gpu")]
mod gpu;
mod graph;
mod lightgbm;
mod one_row;
mod onnx;
mod operators;
mod options;
mod plan;
mod port;
mod scratch;
mod simd;
mod tensor;
mod transpose;
mod xgboost;

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

use budget::Budget;
use contents::Decoded;
pub use contents::{Contents, Summary};
pub use error::Error;
pub use format::Format;
pub use graph::Missing;
pub use options::{Backend, Limits, Options};
pub use port::{Dim, Labels, Port};
pub use tensor::{DType, Data, Tensor, TensorView};

use graph::{Graph, Type, passes};
use plan::Plan;

/// A loaded model: immutable, shared between threads.
pub struct Model {
    inputs: Vec<Port>,
    outputs: Vec<Port>,
    summary: Summary,
    limits: Limits,
    plan: BackendPlan,
    columnar: Option<columnar::Program>,
}

/// The plan on the backend that was chosen.
enum BackendPlan {
    Flex(Plan<burn_flex::Flex>),
    #[cfg(feature = "ndarray")]
    #[allow(deprecated)]
    Ndarray(Plan<burn_ndarray::NdArray>),
    #[cfg(feature = "gpu")]
    Wgpu(Plan<burn_wgpu::Wgpu>),
}

impl Model {
    /// Loads a model. Everything that could not be executed exactly is refused here, never at the first row.
    pub fn load(bytes: &[u8], format: Format, options: &Options) -> Result<Model, Error> {
        let _budget = Budget::of_file(bytes.len(), &options.limits);
        let decoded = Decoded::of(bytes, format, &options.limits)?;
        let mut summary = decoded.summary(bytes.len());
        let mut graph = decoded.graph;
        budget::settle(graph.bytes());
        passes::run(&mut graph, options)?;
        summary.steps = graph.operators().into_iter().map(|op| op.name.clone()).collect();
        // The passes leave weights behind that nobody reads any more.
        budget::settle(graph.bytes());
        let (plan, columnar) = match options.backend {
            Backend::Flex => compile(&graph, options, Default::default(), BackendPlan::Flex)?,
            #[cfg(feature = "ndarray")]
            Backend::Ndarray => compile(&graph, options, Default::default(), BackendPlan::Ndarray)?,
            #[cfg(feature = "gpu")]
            Backend::Wgpu => compile(&graph, options, gpu::device()?, BackendPlan::Wgpu)?,
        };
        let (inputs, outputs) = ports(&graph);
        Ok(Model { inputs, outputs, summary, limits: options.limits, plan, columnar })
    }

    /// What it takes, in the order of [`Model::run`]'s arguments.
    pub fn inputs(&self) -> &[Port] {
        &self.inputs
    }

    /// What it gives, in the order of [`Model::run`]'s results.
    pub fn outputs(&self) -> &[Port] {
        &self.outputs
    }

    /// What it is made of.
    pub fn summary(&self) -> &Summary {
        &self.summary
    }

    /// Computes the outputs from the inputs. A model that was exported for one row is given any number of them.
    pub fn run(&self, inputs: &[TensorView<'_>]) -> Result<Vec<Tensor>, Error> {
        self.run_traced(inputs, &mut |_| {})
    }

    /// Like [`Model::run`], for profilers: calls `finished` with the operator's name after each step.
    pub fn run_traced(
        &self,
        inputs: &[TensorView<'_>],
        finished: &mut dyn FnMut(&str),
    ) -> Result<Vec<Tensor>, Error> {
        if let Some(program) = &self.columnar
            && port::fit_in_any_number(&self.inputs, inputs)
        {
            let outputs = catch_unwind(AssertUnwindSafe(|| program.run(inputs, finished)));
            if let Some(outputs) = outputs.map_err(|panic| Error::panic("the model".to_owned(), &*panic))? {
                return Ok(outputs);
            }
        }
        match one_row::rows(&self.inputs, inputs) {
            Some(rows) => {
                let _budget = Budget::new(&self.limits);
                one_row::run(rows, inputs, |row| self.run_together(row, finished))
            }
            None => self.run_together(inputs, finished),
        }
    }

    fn run_together(
        &self,
        inputs: &[TensorView<'_>],
        finished: &mut dyn FnMut(&str),
    ) -> Result<Vec<Tensor>, Error> {
        port::check(&self.inputs, inputs)?;
        match &self.plan {
            BackendPlan::Flex(plan) => plan.run(inputs, finished),
            #[cfg(feature = "ndarray")]
            BackendPlan::Ndarray(plan) => plan.run(inputs, finished),
            #[cfg(feature = "gpu")]
            BackendPlan::Wgpu(plan) => plan.run(inputs, finished),
        }
    }
}

impl fmt::Debug for Model {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Model")
            .field("inputs", &self.inputs)
            .field("outputs", &self.outputs)
            .finish_non_exhaustive()
    }
}

/// The graph's plan on a device, and its columnar program if it has one. The two share their weights.
fn compile<B: burn_backend::Backend>(
    graph: &Graph,
    options: &Options,
    device: B::Device,
    wrap: fn(Plan<B>) -> BackendPlan,
) -> Result<(BackendPlan, Option<columnar::Program>), Error> {
    let cache = operators::WeightCache::default();
    let plan = plan::build(graph, options, device, &cache)?;
    let columnar = columnar::compile(graph, &plan, options, &cache)?;
    Ok((wrap(plan), columnar))
}

fn ports(graph: &Graph) -> (Vec<Port>, Vec<Port>) {
    let inputs = graph.inputs.iter().map(|(_, port)| port.clone()).collect();
    let output = |output: &graph::Output| Port {
        name: output.name.clone(),
        dtype: match graph.value(output.value).kind {
            Type::Tensor(dtype) => dtype,
            // Refused where types were inferred.
            Type::Unknown | Type::Foreign(_) => DType::F32,
        },
        shape: output.shape.clone(),
        labels: output.labels.clone(),
    };
    (inputs, graph.outputs.iter().map(output).collect())
}
