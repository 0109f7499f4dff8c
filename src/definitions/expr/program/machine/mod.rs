//! Runs a program: the control flow of lanes, and their faults.

mod operations;

use std::{collections::BTreeMap, mem};

use embergrid_base::row::Scalar;
use embergrid_types::Error;

use super::{
    BatchRow, LaneMask, Program,
    instruction::{Catch, Handler, HandlerId, Instruction, Label, Register},
    registers::Registers,
};
use crate::expr::{Expr, Value, eval::Fault};

/// A program with a batch of at most `LANES` rows. With one lane, it is compiled to a scalar machine.
pub struct Machine<'a, const LANES: usize> {
    program: &'a Program,
    rows: &'a [BatchRow<'a>],
    /// Whether a row is read with another schema than the program's.
    is_foreign: bool,
    registers: Registers<'a, LANES>,
    /// The address of the next instruction.
    next: usize,
    /// The lanes that have reached the present instruction.
    active: LaneMask,
    /// By address, the lanes that have jumped there. It is empty for one lane.
    waiting: Vec<LaneMask>,
    /// The [deferred](Catch::Defer) faults, by name and lane.
    deferred: BTreeMap<(Label, usize), Fault>,
    /// The lanes that have failed in the last run.
    faults: Vec<(usize, Fault)>,
}

/// The result of a run. It is valid until the next one, in the lanes that have run and not failed.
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

    /// Runs an entry of the program for some lanes. With `LANES` of 1, the lane runs in any case.
    pub fn run(&mut self, entry: usize, lanes: LaneMask) -> Output {
        let (addresses, result) = &self.program.entries[entry];
        let code = &self.program.code[..addresses.end];
        (self.next, self.active) = (addresses.start, lanes);
        self.faults.clear();
        loop {
            if LANES == 1
                && let Some((Instruction::RequireAndJumpIf { branch, .. }, _)) = code.get(self.next)
                && !self.is_foreign
                && self.deferred.is_empty()
            {
                self.next =
                    self.program.branches.follow(*branch, self.registers.of_one_lane(), self.rows[0].steps)
                        as usize;
            }
            let Some((instruction, handler)) = code.get(self.next) else { break };
            self.next += 1;
            if self.active().0 != 0 {
                self.execute(instruction, *handler);
            }
            if LANES > 1 {
                self.active.0 |= mem::take(&mut self.waiting[self.next]).0;
            }
        }
        if !self.deferred.is_empty() {
            self.deferred.clear();
        }
        Output(*result)
    }

    /// Whether a lane has failed in the last run.
    pub(crate) fn has_failed(&self) -> bool {
        !self.faults.is_empty()
    }

    /// The lanes that have failed in the last run, which was that of `expression`.
    pub fn errors(&self, expression: &Expr) -> impl Iterator<Item = (usize, Error)> {
        self.faults.iter().map(|(lane, fault)| (*lane, fault.explain(expression.text())))
    }

    /// Borrows the result in one lane.
    #[inline(always)]
    pub fn scalar(&self, output: Output, lane: usize) -> Scalar<'_> {
        self.registers.scalar(output.0, lane)
    }

    /// Takes the result in one lane.
    pub(crate) fn take(&mut self, output: Output, lane: usize) -> Value<'a> {
        self.registers.take(output.0, lane)
    }

    #[inline(always)]
    fn active(&self) -> LaneMask {
        if LANES == 1 { LaneMask(1) } else { self.active }
    }

    #[inline(always)]
    fn execute(&mut self, instruction: &'a Instruction, handler: HandlerId) {
        match *instruction {
            Instruction::Begin(_) if self.is_foreign => self.fail(u64::MAX, Fault::Schema, handler),
            Instruction::Begin(steps) => {
                let exhausted = self.active().filter(|lane| !self.rows[*lane].steps.spend(steps));
                self.fail(exhausted.fold(0, |lanes, lane| lanes | 1 << lane), Fault::Steps, handler);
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
            Instruction::RejectNan(of) => self.fail(self.registers.get(of).nans(), Fault::Missing, handler),
            Instruction::Rethrow(_) if self.deferred.is_empty() => {}
            Instruction::Rethrow(name) => self.rethrow(name, handler),
            Instruction::Assign(to, ref operation) => self.assign(to, operation, handler),
        }
    }

    /// Sends the active ones among some lanes to a label.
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

    /// Raises a fault in the active ones among some lanes.
    #[inline(always)]
    fn fail(&mut self, lanes: u64, fault: Fault, handler: HandlerId) {
        LaneMask(lanes & self.active().0).for_each(|lane| self.raise(lane, fault, handler));
    }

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
        match catch {
            Catch::All => self.faults.push((lane, fault)),
            Catch::Missing if fault == Fault::Missing => {}
            Catch::Values if fault.is_of_values() => {}
            Catch::Skipped(test)
                if fault.is_of_values()
                    && LaneMask(self.registers.get(test.of).passing(test)).contains(lane) => {}
            // A missing operand might have decided, so `TRY` must not see another fault in its place.
            Catch::Defer(name) if fault == Fault::Missing => _ = self.deferred.insert((name, lane), fault),
            Catch::Defer(name) if fault != Fault::Steps => {
                _ = self.deferred.entry((name, lane)).or_insert(fault)
            }
            _ => return self.raise(lane, fault, outer),
        }
        self.jump(1 << lane, resume);
    }
}
