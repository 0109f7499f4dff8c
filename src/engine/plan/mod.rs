//! The execution plan: the form in which a loaded model runs.
//!
//! [`build()`] compiles an optimised graph to a list of steps. Each step has a [`Kernel`], the compiled
//! operator of one node, and says where its arguments come from and where its results go. A run executes the
//! steps in order, and keeps its tensors in numbered [`Slot`]s, which are reused after a value's last use.
//! Slots belong to a run, so threads can share a plan.

mod build;
mod constant;
mod kernel;
mod operands;
mod run;
mod slot;

pub(super) use build::{build, routine};
use constant::Constant;
pub(super) use kernel::{Args, ArgumentLocation, BurnCall, Kernel};
pub(super) use operands::Operands;
pub(super) use run::evaluate;
pub(super) use slot::{Output, Reason, Slot};

use super::Limits;

/// The implementation that ran a step of a model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RanOn {
    /// A kernel of the engine's own.
    Native,
    /// A backend of the tensor library burn.
    Burn,
}

/// One operator of the plan.
struct Step {
    /// The node's label in error messages.
    place: String,
    operator: String,
    kernel: Kernel,
    /// The location of each argument.
    sources: Vec<ArgumentLocation>,
    /// The slot of each output; `None` if it is unused.
    targets: Vec<Option<u32>>,
}

/// A model ready to run on one backend.
pub(super) struct Plan {
    routine: Routine,
    /// The resource limits of a run.
    limits: Limits,
}

/// The executable form of a model's graph or of a subgraph.
pub(super) struct Routine {
    constants: Vec<Constant>,
    steps: Vec<Step>,
    /// The number of slots that a run needs; the first ones hold the inputs.
    slots: usize,
    outputs: Vec<ArgumentLocation>,
}
