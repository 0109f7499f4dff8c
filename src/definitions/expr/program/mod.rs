//! Typed programs: expressions compiled to register code that runs over a batch of rows, one instruction at a
//! time (vectorised execution: Boncz, Zukowski and Nes, CIDR 2005).
//!
//! The inputs of models, computed columns and rules are evaluated for every write. The interpreter would walk
//! a tree for each row, and dispatch on the type of every value. A program knows its types, and decodes each
//! instruction once for up to 64 rows.
//!
//! Each row of a batch is a *lane*. A program is scalar code with forward jumps only, and an instruction runs
//! once, for all lanes that reach it. So a row evaluates exactly the operations that the interpreter would.
//! It has the same value or the same *fault* (an evaluation error), and spends the same steps from the budget
//! that bounds its work. A fault is a jump to a handler.
//!
//! - `instruction` defines the instruction set.
//! - `assembler` allocates registers, labels and handlers. `values` and `conditions` compile trees with it.
//! - `machine` runs a program on its `registers`. `branches` is its fast path through rules.
//! - `scan` compiles and runs the expressions of a query, for the batches of a scan.
//!
//! A `Mutant` is a deliberate fault that only the simulator can switch on.

mod assembler;
mod branches;
mod conditions;
mod instruction;
mod lanes;
mod machine;
mod registers;
mod scan;
mod values;

use std::ops::Range;

use embergrid_base::{
    mutant::Mutant,
    row::{Cells, RowRef, Schema, Slot},
};
use embergrid_types::{KeyRef, SchemaId};

use self::{
    assembler::Assembler,
    branches::Branches,
    instruction::{Catch, Class, Handler, HandlerId, Instruction, Label, Register},
};
pub use self::{
    lanes::{LaneMask, MAX_LANES},
    machine::{Machine, Output},
    registers::LaneValues,
    scan::{Evaluation, ScanProgram},
};
use super::{Expr, Predicate, RowInput, StepBudget, Value};

/// Several compiled expressions over one schema. Each is an *entry*, which can be run on its own. They share
/// the loads of their columns.
#[derive(Clone, Debug, Default)]
pub struct Program {
    schema: SchemaId,
    /// The primitive (fixed-width) columns that it reads, ascending. They are loaded into the first
    /// registers.
    columns: Vec<(usize, Slot)>,
    /// Each instruction with the handler of its faults.
    code: Vec<(Instruction, HandlerId)>,
    /// The address of each label.
    labels: Vec<u32>,
    handlers: Vec<Handler>,
    branches: Branches,
    /// For each entry, the addresses of its code and the register of its result.
    entries: Vec<(Range<usize>, Register)>,
    /// The number of registers, including those of the columns.
    registers: usize,
    /// The number of registers after the columns that may hold texts.
    text_registers: usize,
    /// Whether any code is strict, and so tells a missing value, such as a late score, from an ordinary null.
    is_strict: bool,
    /// Whether it can make a text that is far longer than its row, as `REPLACE` can.
    grows_texts: bool,
}

/// One row of a batch.
#[derive(Clone, Copy)]
pub struct BatchRow<'a> {
    /// The row.
    pub row: RowRef<'a>,
    /// The row's fixed-width cells.
    pub cells: Cells<'a>,
    key: KeyRef<'a>,
    steps: &'a StepBudget,
}

impl<'a> BatchRow<'a> {
    /// A row with its key, and the budget for its expressions.
    #[inline]
    pub fn new(row: RowRef<'a>, key: KeyRef<'a>, steps: &'a StepBudget) -> Self {
        BatchRow { row, cells: row.cells(), key, steps }
    }

    /// The row as the interpreter's functions take it.
    fn row_input(&self) -> RowInput<'a> {
        RowInput::row(self.row, self.key, self.steps)
    }
}

impl Program {
    /// Compiles an entry for each expression, with the results of [`Expr::eval`].
    pub fn new(schema: &Schema, expressions: &[&Expr]) -> Self {
        Program::of_values(schema, expressions, false)
    }

    /// Compiles an entry for each expression, with the results of [`Expr::eval_known`]: it fails if it
    /// depends on a missing value.
    pub(crate) fn strict(schema: &Schema, expressions: &[&Expr]) -> Self {
        Program::of_values(schema, expressions, true)
    }

    fn of_values(schema: &Schema, expressions: &[&Expr], is_strict: bool) -> Self {
        let mut assembler = Assembler::new(schema, expressions.iter().copied(), is_strict);
        for expression in expressions {
            assembler.entry(|code, end| {
                code.catching(Catch::All, end, |code| {
                    code.emit(Instruction::Begin(expression.steps as u64));
                    code.value(expression.node())
                })
            });
        }
        assembler.finish()
    }

    /// Compiles a list of rules, of which the first that matches decides, into a single entry.
    ///
    /// Its result is the integer `2n` if rule `n` is the first that is true. It is `2n + 1` if rule `n` fails
    /// or depends on a missing value before any is true. If no rule matches, it is twice the number of rules.
    pub fn of_rules(schema: &Schema, rules: &[Predicate]) -> Self {
        let is_strict = true;
        let mut assembler = Assembler::new(schema, rules.iter().map(|rule| &rule.0), is_strict);
        assembler.entry(|code, end| {
            let result = code.register(Class::Int);
            // There is an exit for each possible result: a pair for each rule, and a last one for no match.
            let exits: Vec<Label> = (0..=2 * rules.len()).map(|_| code.label()).collect();

            for (Predicate(rule), &[matched, failed]) in rules.iter().zip(exits.as_chunks().0) {
                code.block(|code, next_rule| {
                    let on_fault = if Mutant::MissingIsFalse.is_on() { next_rule } else { failed };
                    code.catching(Catch::All, on_fault, |code| {
                        code.emit(Instruction::Begin(rule.steps as u64));
                        code.jump_if_true(rule.node(), matched);
                    })
                });
            }

            // The exits are emitted in reverse, so that a row that matches no rule falls through into the
            // last.
            for (index, exit) in exits.into_iter().enumerate().rev() {
                code.bind(exit);
                code.set(result, &Value::Int(index as i64));
                code.emit(Instruction::Jump(end));
            }
            result
        });
        assembler.finish()
    }

    #[inline]
    fn address(&self, label: Label) -> u32 {
        self.labels[label.0 as usize]
    }

    /// The memory of its tables, in bytes.
    #[cfg(test)]
    pub(super) fn bytes(&self) -> usize {
        size_of_val(&*self.code)
            + size_of_val(&*self.labels)
            + size_of_val(&*self.handlers)
            + self.branches.bytes()
    }

    /// The most rows of a batch. The texts of all its rows are in memory together, so a program that can make
    /// long texts takes one row at a time.
    pub fn max_rows(&self) -> usize {
        if self.grows_texts { 1 } else { MAX_LANES }
    }
}
