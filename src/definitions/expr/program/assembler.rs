//! The assembler, which builds a [`Program`]: SQL expressions as register code that runs over a batch of
//! rows. It allocates the registers, the labels and the handlers of *faults* (evaluation errors), and emits
//! the instructions.
//!
//! The modules `values` and `conditions` extend it with the translation of expression trees. Nested
//! constructs take their body as a closure, whose first argument (by convention `code`) is the assembler
//! again. For example, [`Assembler::block`] passes its body a label that it binds to the end of the body, so
//! every jump goes forward.

use std::{collections::BTreeSet, mem};

use embergrid_base::row::{Kind, Schema};

use super::{
    Program,
    branches::Branches,
    instruction::{Catch, Class, Handler, HandlerId, Instruction, Label, Operation, Register, Test},
    registers::to_bits,
};
use crate::expr::{Expr, Value, node::Node};

/// A program that is being built.
///
/// Registers are allocated as a stack. A lane (a row of the batch) that has jumped ahead keeps its values
/// only in registers that are still allocated. So the first write of a new register may overwrite all lanes,
/// and needs no mask.
pub(super) struct Assembler {
    pub(super) program: Program,
    /// The columns that the program reads, and that hold texts or bytes.
    pub(super) text_columns: Vec<usize>,
    /// The first free register.
    top: usize,
    /// The innermost handler, to which the code that follows sends its faults.
    handler: HandlerId,
    /// The number of [branches](Branches) so far, which is the index of the next.
    branches: u32,
    /// Whether the code that follows is strict: a missing value, such as a late score, is a fault and not a
    /// null.
    pub(super) is_strict: bool,
}

impl Assembler {
    /// Begins a program for these expressions. Each primitive (fixed-width) column that they read gets a
    /// register of its own.
    pub(super) fn new<'e>(
        schema: &Schema,
        expressions: impl Iterator<Item = &'e Expr>,
        is_strict: bool,
    ) -> Self {
        let read: BTreeSet<usize> = expressions.flat_map(Expr::columns).collect();
        let is_text = |column: &usize| {
            schema.slot(*column).is_some_and(|slot| matches!(slot.kind(), Kind::Str | Kind::Bytes))
        };
        let text_columns = read.iter().copied().filter(is_text).collect();
        let columns: Vec<_> = read
            .into_iter()
            .filter_map(|column| Some((column, schema.slot(column)?)))
            .filter(|(_, slot)| slot.kind().is_primitive())
            .collect();

        let top = columns.len();
        let program = Program { schema: schema.id(), columns, registers: top, ..Program::default() };
        Assembler { program, text_columns, top, handler: HandlerId::default(), branches: 0, is_strict }
    }

    pub(super) fn finish(mut self) -> Program {
        self.program.code.shrink_to_fit();
        self.program.handlers.shrink_to_fit();
        Program { branches: Branches::of(&self.program), ..self.program }
    }

    /// Adds an entry, a piece of code that can be run on its own. `body` gets the label of its end, and
    /// returns the register of its result.
    pub(super) fn entry(&mut self, body: impl FnOnce(&mut Self, Label) -> Register) {
        let start = self.program.code.len();
        let result = self.block(body);
        self.program.entries.push((start..self.program.code.len(), result));
    }

    /// Keeps the register with the result of the last entry, so that later entries do not overwrite it.
    pub(super) fn keep_result(&mut self) {
        if let Some((_, result)) = self.program.entries.last() {
            self.top = self.top.max(usize::from(result.index) + 1);
        }
    }

    /// Emits code that can jump to its own end, whose label `body` gets. Its registers are freed afterwards.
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

    /// Emits code under a new handler. A lane whose fault is among those of `catch` continues at `resume`.
    /// Other faults go to the enclosing handler.
    pub(super) fn catching<T>(
        &mut self,
        catch: Catch,
        resume: Label,
        body: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let inner = HandlerId(self.program.handlers.len() as u32);
        let outer = mem::replace(&mut self.handler, inner);
        self.program.handlers.push(Handler { catch, resume, outer });

        let result = body(self);
        self.handler = outer;
        result
    }

    /// Allocates a label, which has no address until it is [bound](Self::bind).
    pub(super) fn label(&mut self) -> Label {
        self.program.labels.push(u32::MAX);
        Label(self.program.labels.len() as u32 - 1)
    }

    /// Puts a label before the next instruction.
    pub(super) fn bind(&mut self, label: Label) {
        self.program.labels[label.0 as usize] = self.program.code.len() as u32;
    }

    /// Allocates a register until the end of the enclosing scope or block.
    pub(super) fn register(&mut self, class: Class) -> Register {
        self.top += 1;
        self.program.registers = self.program.registers.max(self.top);
        Register { index: self.top as u16 - 1, class }
    }

    /// The register into which a column is loaded; `None` if `node` is not a primitive column.
    pub(super) fn column(&self, node: &Node) -> Option<Register> {
        let Node::Column(column) = node else { return None };
        let index = self.program.columns.binary_search_by_key(column, |(column, _)| *column).ok()?;
        let (_, slot) = self.program.columns[index];
        Some(Register { index: index as u16, class: Class::of(Some(slot.kind())) })
    }

    pub(super) fn emit(&mut self, instruction: Instruction) {
        self.program.is_strict |= self.is_strict;
        self.program.code.push((instruction, self.handler));
    }

    pub(super) fn jump_if(&mut self, test: Test, target: Label) {
        self.emit(Instruction::JumpIf(test, target));
    }

    /// Like [`jump_if`](Self::jump_if) for a test of a column, but it raises a fault where the column is
    /// missing.
    pub(super) fn require_and_jump_if(&mut self, test: Test, target: Label) {
        self.emit(Instruction::RequireAndJumpIf { test, target, branch: self.branches });
        self.branches += 1;
    }

    /// Emits an operation that writes `to`. Returns that register with the `class` of the result, which is
    /// the representation of the values that it holds from here on.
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
            // A text, bytes or a vector does not fit into the bits of an instruction.
            None => Operation::Leaf { node: Node::Constant(value.clone()).boxed(), is_strict: false },
        };
        self.assign(to, Class::of(value.scalar().kind()), operation)
    }

    /// Moves the result of one branch, as of a `CASE`, into the register `to` that all branches share, and
    /// updates the class of `to`. All branches have the same class, except those that are always null.
    pub(super) fn merge(&mut self, to: &mut Register, from: Register) {
        self.assign(*to, from.class, Operation::Move(from));
        if from.class != Class::Null {
            debug_assert!([Class::Null, from.class].contains(&to.class), "the branches differ in type");
            to.class = from.class;
        }
    }
}
