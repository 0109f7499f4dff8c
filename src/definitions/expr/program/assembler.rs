//! Builds a program: allocates its registers, labels and handlers.

use std::{collections::BTreeSet, mem};

use embergrid_base::row::Schema;

use super::{
    Program,
    branches::Branches,
    instruction::{Catch, Class, Handler, HandlerId, Instruction, Label, Operation, Register, Test},
    registers::to_bits,
};
use crate::expr::{Expr, Value, node::Node};

/// A program that is being built.
///
/// Registers are allocated as a stack. A lane that has jumped ahead keeps its values only in registers that
/// are still allocated, so the first write of a new register may overwrite all lanes.
pub(super) struct Assembler {
    pub(super) program: Program,
    /// The first free register.
    top: usize,
    handler: HandlerId,
    /// The number of [branches](Branches) so far.
    branches: u32,
    /// Whether a missing value is a fault in the code that follows.
    pub(super) is_strict: bool,
}

impl Assembler {
    pub(super) fn new<'e>(
        schema: &Schema,
        expressions: impl Iterator<Item = &'e Expr>,
        is_strict: bool,
    ) -> Self {
        let read = BTreeSet::from_iter(expressions.flat_map(Expr::columns));
        let slots = read.into_iter().filter_map(|column| Some((column, schema.slot(column)?)));
        let columns = Vec::from_iter(slots.filter(|(_, slot)| slot.kind().is_primitive()));
        let top = columns.len();
        let program = Program { schema: schema.id(), columns, registers: top, ..Program::default() };
        Assembler { program, top, handler: HandlerId::default(), branches: 0, is_strict }
    }

    pub(super) fn finish(mut self) -> Program {
        self.program.code.shrink_to_fit();
        self.program.handlers.shrink_to_fit();
        Program { branches: Branches::of(&self.program), ..self.program }
    }

    /// Adds an entry. `body` gets the label of its end, and returns its result.
    pub(super) fn entry(&mut self, body: impl FnOnce(&mut Self, Label) -> Register) {
        let start = self.program.code.len();
        let result = self.block(body);
        self.program.entries.push((start..self.program.code.len(), result));
    }

    /// Emits code that can jump to its own end, and then frees its registers.
    pub(super) fn block<T>(&mut self, body: impl FnOnce(&mut Self, Label) -> T) -> T {
        let end = self.label();
        let result = self.scope(|code| body(code, end));
        self.bind(end);
        result
    }

    /// Emits code, and then frees its registers.
    pub(super) fn scope<T>(&mut self, body: impl FnOnce(&mut Self) -> T) -> T {
        let top = self.top;
        let result = body(self);
        self.top = top;
        result
    }

    /// Emits code under a handler.
    pub(super) fn catching<T>(
        &mut self,
        catch: Catch,
        resume: Label,
        body: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let outer = mem::replace(&mut self.handler, HandlerId(self.program.handlers.len() as u32));
        self.program.handlers.push(Handler { catch, resume, outer });
        let result = body(self);
        self.handler = outer;
        result
    }

    pub(super) fn label(&mut self) -> Label {
        self.program.labels.push(u32::MAX);
        Label(self.program.labels.len() as u32 - 1)
    }

    /// Puts a label before the next instruction.
    pub(super) fn bind(&mut self, label: Label) {
        self.program.labels[label.0 as usize] = self.program.code.len() as u32;
    }

    pub(super) fn register(&mut self, class: Class) -> Register {
        self.top += 1;
        self.program.registers = self.program.registers.max(self.top);
        Register { index: self.top as u16 - 1, class }
    }

    /// The register of a node that is a primitive column.
    pub(super) fn column(&self, node: &Node) -> Option<Register> {
        let Node::Column(column) = node else { return None };
        let index = self.program.columns.binary_search_by_key(column, |(column, _)| *column).ok()?;
        Some(Register { index: index as u16, class: Class::of(Some(self.program.columns[index].1.kind())) })
    }

    pub(super) fn emit(&mut self, instruction: Instruction) {
        self.program.is_strict |= self.is_strict;
        self.program.code.push((instruction, self.handler));
    }

    pub(super) fn jump_if(&mut self, test: Test, target: Label) {
        self.emit(Instruction::JumpIf(test, target));
    }

    pub(super) fn require_and_jump_if(&mut self, test: Test, target: Label) {
        self.emit(Instruction::RequireAndJumpIf { test, target, branch: self.branches });
        self.branches += 1;
    }

    /// Emits an operation whose result has this class. Returns the register with that class.
    pub(super) fn assign(&mut self, to: Register, class: Class, operation: Operation) -> Register {
        if class == Class::Text {
            let needed = usize::from(to.index) + 1 - self.program.columns.len();
            self.program.text_registers = self.program.text_registers.max(needed);
        }
        let to = Register { class, ..to };
        self.emit(Instruction::Assign(to, operation));
        to
    }

    /// Sets a register to a constant.
    pub(super) fn set(&mut self, to: Register, value: &Value<'static>) -> Register {
        let operation = match to_bits(value.scalar()) {
            Some(bits) => Operation::Constant(bits),
            None if *value == Value::Null => Operation::Null,
            None => Operation::Leaf { node: Node::Constant(value.clone()).boxed(), is_strict: false },
        };
        self.assign(to, Class::of(value.scalar().kind()), operation)
    }

    /// Moves the result of one branch into the register that all branches share. They have one class, unless
    /// they are null.
    pub(super) fn merge(&mut self, to: &mut Register, from: Register) {
        self.assign(*to, from.class, Operation::Move(from));
        if from.class != Class::Null {
            debug_assert!([Class::Null, from.class].contains(&to.class), "the branches differ in type");
            to.class = from.class;
        }
    }
}
