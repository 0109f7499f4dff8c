//! Typed programs: expressions compiled to register code that runs over a batch of rows, one instruction at a
//! time (vectorised execution: Boncz, Zukowski and Nes, CIDR 2005).
//!
//! Each row of a batch is a *lane*. A program is scalar code with forward jumps, and an instruction runs
//! once, for all lanes that reach it. So a row evaluates exactly the operations that the interpreter would:
//! it has the same value or the same fault, and spends the same steps. A fault is a jump to a handler.
//!
//! - `instruction`: the instruction set;
//! - `assembler`: registers, labels and handlers; `values` and `conditions` compile trees with it;
//! - `machine` runs a program on its `registers`; `branches` is its fast path through rules.

mod assembler;
mod branches;
mod conditions;
mod instruction;
mod lanes;
mod machine;
mod registers;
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
};
use super::{Expr, Predicate, Source, StepBudget, Value};

/// Several compiled expressions over one schema. They share the loads of their columns.
#[derive(Clone, Debug, Default)]
pub struct Program {
    schema: SchemaId,
    /// The primitive columns that it reads, ascending. They are loaded into the first registers.
    columns: Vec<(usize, Slot)>,
    /// Each instruction with the handler of its faults.
    code: Vec<(Instruction, HandlerId)>,
    /// The address of each label.
    labels: Vec<u32>,
    handlers: Vec<Handler>,
    branches: Branches,
    /// The code of each expression, and the register of its result.
    entries: Vec<(Range<usize>, Register)>,
    registers: usize,
    /// The number of registers after the columns that may hold texts.
    text_registers: usize,
    /// Whether any code tells missing values from nulls.
    is_strict: bool,
    /// Whether a text can get far longer than its row.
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

    fn source(&self) -> Source<'a> {
        Source::row(self.row, self.key, self.steps)
    }
}

impl Program {
    /// An entry for each expression, with the results of [`Expr::eval`].
    pub fn new(schema: &Schema, expressions: &[&Expr]) -> Self {
        Program::of_values(schema, expressions, false)
    }

    /// An entry for each expression, with the results of [`Expr::eval_known`].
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

    /// One entry for a decision list. If rule `n` is the first that is not false, the result is `2n` if it is
    /// true, and `2n + 1` if it fails or depends on a missing value. If all are false, `n` is their number.
    pub fn of_rules(schema: &Schema, rules: &[Predicate]) -> Self {
        let mut assembler = Assembler::new(schema, rules.iter().map(|rule| &rule.0), true);
        assembler.entry(|code, end| {
            let result = code.register(Class::Int);
            let exits = Vec::from_iter((0..=2 * rules.len()).map(|_| code.label()));
            for (Predicate(rule), &[matched, failed]) in rules.iter().zip(exits.as_chunks().0) {
                code.block(|code, next| {
                    code.catching(
                        Catch::All,
                        if Mutant::MissingIsFalse.is_on() { next } else { failed },
                        |code| {
                            code.emit(Instruction::Begin(rule.steps as u64));
                            code.branch(rule.node(), true, true, matched);
                        },
                    )
                });
            }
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

    /// The most rows of a batch. The texts of all its rows are in memory together.
    pub fn max_rows(&self) -> usize {
        if self.grows_texts { 1 } else { MAX_LANES }
    }
}
