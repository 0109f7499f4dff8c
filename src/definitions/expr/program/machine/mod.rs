//! The machine that runs a program, the register code of SQL expressions, over a batch of rows. This file has
//! its control flow and its faults (evaluation errors). The module `operations` computes the values.
//!
//! Each row of the batch is a *lane*. All jumps go forward, so the machine passes over the code once, in
//! order, and executes each instruction for the lanes that are *active* at it. A lane that jumps becomes
//! inactive, and waits at its target until the machine gets there. A fault is a jump too, to the handler that
//! catches it.
//!
//! If `LANES` is 1, none of this bookkeeping is needed: the lane is always active, and a jump simply moves
//! the program counter. `LANES` is a constant, so the checks of it cost nothing at run time.

mod operations;

use std::{collections::BTreeMap, mem};

use embergrid_base::row::Scalar;
use embergrid_types::Error;

use super::{
    BatchRow, LaneMask, Program,
    instruction::{Catch, Handler, HandlerId, Instruction, Label, Register},
    registers::{LaneValues, Registers},
};
use crate::expr::{Expr, Value, eval::Fault};

/// A program with a batch of at most `LANES` rows, whose columns are loaded into its registers.
pub struct Machine<'a, const LANES: usize> {
    program: &'a Program,
    rows: &'a [BatchRow<'a>],
    /// Whether any row is read with another schema than the program's. All lanes then fail.
    is_foreign: bool,
    registers: Registers<'a, LANES>,
    /// The address of the next instruction.
    next: usize,
    /// The lanes that have reached the present instruction.
    active: LaneMask,
    /// For each address, the lanes that have jumped there. It is empty if `LANES` is 1.
    waiting: Vec<LaneMask>,
    /// The faults of operands of `AND` and `OR` that are [deferred](Catch::Defer), because a later operand
    /// may still decide the result. The key is the label that names the `AND` or `OR`, and the lane.
    deferred: BTreeMap<(Label, usize), Fault>,
    /// The lanes that have failed in the last run, each with its fault.
    faults: Vec<(usize, Fault)>,
}

/// The register with the result of a run. It is valid until the next run, in the lanes that have run and not
/// failed.
#[derive(Clone, Copy)]
pub struct Output(Register);

impl<'a, const LANES: usize> Machine<'a, LANES> {
    /// Loads a batch of 1 to `LANES` rows.
    #[inline]
    pub fn new(program: &'a Program, rows: &'a [BatchRow<'a>]) -> Self {
        debug_assert!((1..=LANES).contains(&rows.len()));
        Machine {
            program,
            rows,
            is_foreign: rows.iter().any(|row| row.row.schema().id() != program.schema),
            registers: Registers::load(program, rows),
            next: 0,
            active: LaneMask::default(),
            waiting: if LANES == 1 { Vec::new() } else { vec![LaneMask::default(); program.code.len() + 1] },
            deferred: BTreeMap::new(),
            faults: Vec::new(),
        }
    }

    /// Runs an entry of the program, which is one of its expressions, for some lanes. If `LANES` is 1, the
    /// lane runs whatever `lanes` says.
    pub fn run(&mut self, entry: usize, lanes: LaneMask) -> Output {
        let (addresses, result) = &self.program.entries[entry];
        let code = &self.program.code[..addresses.end];
        self.next = addresses.start;
        self.active = lanes;
        self.faults.clear();

        loop {
            // A single row takes a fast path through consecutive comparisons of columns with constants. That
            // path neither checks the schema nor rethrows faults.
            if LANES == 1
                && let Some((Instruction::RequireAndJumpIf { branch, .. }, _)) = code.get(self.next)
                && !self.is_foreign
                && self.deferred.is_empty()
            {
                let registers = self.registers.of_one_lane();
                self.next = self.program.branches.follow(*branch, registers, self.rows[0].steps) as usize;
            }

            let Some((instruction, handler)) = code.get(self.next) else { break };
            self.next += 1;
            if self.active().0 != 0 {
                self.execute(instruction, *handler);
            }

            // The lanes that have jumped to the next instruction become active again.
            if LANES > 1 {
                self.active.0 |= mem::take(&mut self.waiting[self.next]).0;
            }
        }

        // Forget the deferred faults that a later operand has made irrelevant.
        if !self.deferred.is_empty() {
            self.deferred.clear();
        }
        Output(*result)
    }

    /// Whether any lane has failed in the last run.
    pub(crate) fn has_failed(&self) -> bool {
        !self.faults.is_empty()
    }

    /// The lanes that have failed in the last run.
    pub(super) fn failed(&self) -> LaneMask {
        LaneMask(self.faults.iter().fold(0, |lanes, (lane, _)| lanes | 1 << lane))
    }

    /// The lanes that have failed in the last run, with their errors. These quote the text of `expression`,
    /// which must be the one that has run.
    pub fn errors(&self, expression: &Expr) -> impl Iterator<Item = (usize, Error)> {
        self.faults.iter().map(|(lane, fault)| (*lane, fault.explain(expression.text())))
    }

    /// Borrows the result in one lane.
    #[inline(always)]
    pub fn scalar(&self, output: Output, lane: usize) -> Scalar<'_> {
        self.registers.scalar(output.0, lane)
    }

    /// Borrows the results in all lanes.
    #[inline]
    pub(super) fn values(&self, output: Output) -> LaneValues<'_> {
        self.registers.values(output.0)
    }

    /// Takes the result in one lane. A text is moved out of its register.
    pub(crate) fn take(&mut self, output: Output, lane: usize) -> Value<'a> {
        self.registers.take(output.0, lane)
    }

    #[inline(always)]
    fn active(&self) -> LaneMask {
        if LANES == 1 { LaneMask(1) } else { self.active }
    }

    /// Executes an instruction for the active lanes. Their faults go to `handler`.
    #[inline(always)]
    fn execute(&mut self, instruction: &'a Instruction, handler: HandlerId) {
        match *instruction {
            // The mask `u64::MAX` selects all active lanes. `Begin` pays for the expression from each row's
            // budget of work.
            Instruction::Begin(_) if self.is_foreign => self.fail(u64::MAX, Fault::Schema, handler),
            Instruction::Begin(steps) => {
                let mut exhausted = 0;
                for lane in self.active() {
                    if !self.rows[lane].steps.spend(steps) {
                        exhausted |= 1 << lane;
                    }
                }
                self.fail(exhausted, Fault::Steps, handler);
            }
            Instruction::Jump(target) => self.jump(u64::MAX, target),
            Instruction::JumpIf(test, target) => self.jump(self.registers.get(test.of).passing(test), target),
            Instruction::RequireAndJumpIf { test, target, .. } => {
                let column = self.registers.get(test.of);
                let missing = column.missing.get();
                self.jump(column.passing(test) & !missing, target);
                self.fail(missing, Fault::Missing, handler);
            }
            Instruction::Require(column) => {
                self.fail(self.registers.get(column).missing.get(), Fault::Missing, handler)
            }
            Instruction::RejectNan(float) => {
                self.fail(self.registers.get(float).nans(), Fault::Missing, handler)
            }
            Instruction::Rethrow(_) if self.deferred.is_empty() => {}
            Instruction::Rethrow(name) => self.rethrow(name, handler),
            Instruction::Assign(to, ref operation) => self.assign(to, operation, handler),
        }
    }

    /// Sends the active lanes in the mask `lanes` to a label.
    #[inline(always)]
    fn jump(&mut self, lanes: u64, target: Label) {
        let lanes = lanes & self.active().0;
        if lanes == 0 {
            return;
        }

        let address = self.program.address(target) as usize;
        if LANES == 1 {
            self.next = address;
        } else {
            self.active.0 &= !lanes;
            self.waiting[address].0 |= lanes;
        }
    }

    /// Raises a fault in the active lanes of the mask `lanes`.
    #[inline(always)]
    fn fail(&mut self, lanes: u64, fault: Fault, handler: HandlerId) {
        for lane in LaneMask(lanes & self.active().0) {
            self.raise(lane, fault, handler);
        }
    }

    /// Raises the faults that the active lanes have deferred under this name.
    #[cold]
    fn rethrow(&mut self, name: Label, handler: HandlerId) {
        for lane in self.active() {
            if let Some(fault) = self.deferred.remove(&(name, lane)) {
                self.raise(lane, fault, handler);
            }
        }
    }

    /// Sends a lane to the innermost handler that catches its fault.
    #[cold]
    fn raise(&mut self, lane: usize, fault: Fault, handler: HandlerId) {
        let Handler { catch, resume, outer } = self.program.handlers[handler.0 as usize];
        let is_caught = match catch {
            Catch::All => true,
            Catch::Missing => fault == Fault::Missing,
            Catch::Values => fault.is_of_values(),
            Catch::Skipped(test) => {
                fault.is_of_values() && LaneMask(self.registers.get(test.of).passing(test)).contains(lane)
            }
            Catch::Defer(_) => fault != Fault::Steps,
        };
        if !is_caught {
            return self.raise(lane, fault, outer);
        }

        match catch {
            Catch::All => self.faults.push((lane, fault)),
            // The first fault is kept, except that `Missing` replaces it. The missing operand might have
            // decided the result, so an enclosing `TRY` must not get a fault that it would turn into null.
            Catch::Defer(name) => {
                let kept = self.deferred.entry((name, lane)).or_insert(fault);
                if fault == Fault::Missing {
                    *kept = fault;
                }
            }
            Catch::Missing | Catch::Values | Catch::Skipped(_) => {}
        }
        self.jump(1 << lane, resume);
    }
}
