//! The plan: a graph's nodes as kernels, its values as slots that are used again once nobody reads them.

mod build;
mod kernel;
mod operands;
mod run;
mod slot;

use super::Limits;

pub(super) use build::{build, routine};
pub(super) use kernel::{Args, BurnCall, Constant, Kernel, Source};
pub(super) use operands::Operands;
pub(super) use run::evaluate;
pub(super) use slot::{Output, Reason, Slot};

/// The implementation that ran a step of a model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RanOn {
    /// A kernel of the engine's own.
    Native,
    /// A burn backend.
    Burn,
}

/// One operator of the plan.
struct Step {
    /// How messages name it.
    place: String,
    operator: String,
    kernel: Kernel,
    sources: Vec<Source>,
    /// The slot of each result; none where nobody reads it.
    targets: Vec<Option<u32>>,
}

/// A model ready to run on one backend.
pub(super) struct Plan {
    routine: Routine,
    /// What a run may take.
    limits: Limits,
}

/// A graph as it is executed: that of a model, or one inside of a node.
pub(super) struct Routine {
    constants: Vec<Constant>,
    steps: Vec<Step>,
    /// How many slots a run needs; the first ones are the inputs.
    slots: usize,
    outputs: Vec<Source>,
}
