//! One call of an entry processor, a user's WebAssembly module that reads and changes one row.
//!
//! The interpreter meters work in *fuel*, about one unit for each instruction. [`Call::run`] runs for one
//! slice of fuel and then returns a [`Step`], so that a long call does not keep its thread from other work. A
//! call is also suspended when the module asks a model for a score; the caller resumes it with
//! [`AwaitingScore::answer`]. An *import* is a function of the node that the module calls.

use embergrid_base::row::Scalar;
use embergrid_core::partition::{ProcessorOutput, ProcessorTask};
use embergrid_types::{Error, Result};
use wasmi::{TypedResumableCall, TypedResumableCallHostTrap, TypedResumableCallOutOfFuel, Val, ValType};

use super::{
    Instance, MAX_FUEL, MAX_SCORES, ScoreRequest,
    entry::Entry,
    imports::{ImportCall, Interrupt},
    msgpack,
};

/// A call that is ready to run its next slice.
pub struct Call {
    execution: Execution,
    next: Continuation,
}

/// A call that waits for a score.
pub struct AwaitingScore {
    execution: Execution,
    import: TypedResumableCallHostTrap<()>,
}

/// The state of a call after a slice.
pub enum Step {
    /// It has ended. The instance comes back only if it may be reused, and never after a trap.
    Done(Result<ProcessorOutput>, Option<Box<Instance>>),
    /// It has used up the slice.
    Yielded(Box<Call>),
    /// It waits for a model to compute this score.
    Score(ScoreRequest, Box<AwaitingScore>),
}

/// The instance of a call, and the work that the call may still do.
struct Execution {
    instance: Box<Instance>,
    fuel_left: u64,
    scores_left: usize,
}

/// The point at which a call goes on.
enum Continuation {
    Start,
    Instruction(TypedResumableCallOutOfFuel<()>),
    /// An import that has yet to run, and the fuel that it takes.
    Import(TypedResumableCallHostTrap<()>, ImportCall, u64),
    /// An import that has this result.
    Return(TypedResumableCallHostTrap<()>, i64),
}

impl Continuation {
    /// The fuel of the next instruction or import, which cannot be split.
    fn fuel(&self) -> u64 {
        match self {
            Continuation::Instruction(suspended) => suspended.required_fuel(),
            Continuation::Import(.., fuel) => *fuel,
            Continuation::Start | Continuation::Return(..) => 0,
        }
    }
}

impl Call {
    /// A call that has not run yet.
    pub fn new(mut instance: Box<Instance>, task: Box<ProcessorTask>) -> Self {
        instance.store.data_mut().entry = Some(Entry::new(task));
        Call {
            execution: Execution { instance, fuel_left: MAX_FUEL, scores_left: MAX_SCORES },
            next: Continuation::Start,
        }
    }

    /// Runs for `slice` units of fuel. After [`Step::Yielded`], the instruction or import that did not fit
    /// gets its fuel on top of that, so the call always makes progress.
    pub fn run(self, slice: u64) -> Step {
        let Call { mut execution, next } = self;
        if next.fuel() > execution.fuel_left {
            let error = Error::invalid(format!(
                "it has used up its fuel of {} million instructions",
                MAX_FUEL / 1_000_000
            ));
            return execution
                .trap(error.hint("look for an endless loop, or split the work over several calls"));
        }

        let fuel = (slice + next.fuel()).min(execution.fuel_left);
        let result = execution.resume(next, fuel);
        execution.fuel_left -= fuel - execution.instance.store.get_fuel().unwrap_or(0);

        match result {
            Ok(TypedResumableCall::Finished(())) => execution.finish(),
            Ok(TypedResumableCall::OutOfFuel(suspended)) => {
                execution.suspend(Continuation::Instruction(suspended))
            }
            Ok(TypedResumableCall::HostTrap(import)) => execution.interrupted(import),
            Err(trap) => {
                let cause = execution.instance.store.data_mut().take_failure();
                execution.trap(cause.unwrap_or_else(|| Error::invalid(trap.to_string())))
            }
        }
    }
}

impl AwaitingScore {
    /// Makes the score the result of the import.
    pub fn answer(self, score: Scalar<'_>) -> Call {
        let AwaitingScore { mut execution, import } = self;
        let result = msgpack::encode(&msgpack::from_scalar(score));
        let next = Continuation::Return(import, result.len() as i64);
        if let Some(entry) = &mut execution.instance.store.data_mut().entry {
            entry.result = result;
        }
        Call { execution, next }
    }
}

impl Execution {
    /// Continues the module at `next`, with `fuel` units, until it ends or is suspended again.
    fn resume(
        &mut self,
        next: Continuation,
        fuel: u64,
    ) -> std::result::Result<TypedResumableCall<()>, wasmi::Error> {
        let Instance { store, process, .. } = &mut *self.instance;
        store.set_fuel(fuel)?;
        let (import, result) = match next {
            Continuation::Start => return process.call_resumable(store, ()),
            Continuation::Instruction(suspended) => return suspended.resume(store),
            Continuation::Return(import, result) => (import, result),
            Continuation::Import(import, call, _) => match call.run(&mut *store) {
                Ok(result) => (import, result),
                Err(interrupt) => {
                    store.data_mut().interrupt = Some(interrupt);
                    return Ok(TypedResumableCall::HostTrap(import));
                }
            },
        };

        // Hand the result to the module in the type that the import declares. Some imports return nothing.
        let typed =
            |kind: &ValType| if *kind == ValType::I64 { Val::I64(result) } else { Val::I32(result as i32) };
        let result = import.host_func().ty(&*store).results().first().map(typed);
        import.resume(store, result.as_slice())
    }

    /// Handles an import that has stopped the module instead of returning to it.
    fn interrupted(mut self, import: TypedResumableCallHostTrap<()>) -> Step {
        match self.instance.store.data_mut().interrupt.take() {
            Some(Interrupt::Deferred { call, fuel }) => {
                self.suspend(Continuation::Import(import, call, fuel))
            }
            Some(Interrupt::Score(_)) if self.scores_left == 0 => {
                self.trap(Error::invalid(format!("it asks for more than {MAX_SCORES} scores")))
            }
            Some(Interrupt::Score(request)) => {
                self.scores_left -= 1;
                Step::Score(request, Box::new(AwaitingScore { execution: self, import }))
            }
            Some(Interrupt::Failed(error)) => self.trap(error),
            Some(Interrupt::Panicked(error)) => Step::Done(Err(error), None),
            None => self.trap(Error::internal("an import has failed without a reason")),
        }
    }

    fn suspend(self, next: Continuation) -> Step {
        Step::Yielded(Box::new(Call { execution: self, next }))
    }

    fn trap(self, error: Error) -> Step {
        Step::Done(Err(error.within(format_args!("in {}", self.instance.location()))), None)
    }

    fn finish(mut self) -> Step {
        let entry = self.instance.store.data_mut().entry.take();
        let output =
            entry.ok_or_else(|| Error::internal("a call has lost its entry")).and_then(Entry::finish);
        Step::Done(output, Some(self.instance).filter(|instance| !instance.has_grown()))
    }
}
