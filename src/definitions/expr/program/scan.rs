//! The program with which a scan evaluates the condition and the expressions of a query, over a batch of
//! rows.
//!
//! A scan runs it while it holds a lock on the rows, so it has a small budget for the whole batch, and is
//! only a fast path. It reports no error. It merely names the rows on which an expression has failed, and the
//! scan passes those to the interpreter, which has the full budget of a row and explains the failure.

use embergrid_base::row::{Scalar, Schema};
use smallvec::SmallVec;

use super::{
    BatchRow, LaneMask, MAX_LANES, Machine, Output, Program,
    assembler::Assembler,
    instruction::{Catch, Class},
    registers::LaneValues,
};
use crate::expr::{Expr, Predicate, StepBudget, Value, function::Function, node::Node};

/// The most fixed steps for one row, which are those of 200 operations. Larger expressions are interpreted.
const MAX_FIXED_STEPS: usize = 2_000;
/// The most bytes of constants. A program has its own copy of them, which no query has reserved memory for.
const MAX_CONSTANT_BYTES: usize = 32 << 10;
/// The bytes of a row that one step loads from memory, or checks for UTF-8.
const BYTES_PER_STEP: usize = 16;

/// A condition, and the values that are needed of the rows that satisfy it.
#[derive(Debug)]
pub struct ScanProgram {
    /// Its first entry is the condition, if there is one. The others are the values.
    program: Program,
    has_condition: bool,
    /// The steps of all operations for one row, apart from those that depend on the length of a value.
    fixed_steps: usize,
    /// The number of operations that read a column of texts, bytes, vectors or lists.
    long_reads: usize,
    reads_key: bool,
}

impl ScanProgram {
    /// Compiles expressions over `schema`. Returns `None` if they are not suited to short runs, or read
    /// [attachments](crate::expr::Attachment), which the rows of a batch do not have.
    pub fn new(schema: &Schema, condition: Option<&Predicate>, values: &[&Expr]) -> Option<Self> {
        let condition = condition.map(|predicate| &predicate.0);
        let expressions = || condition.into_iter().chain(values.iter().copied());
        let fixed_steps = expressions().map(|expression| expression.steps).sum();
        if fixed_steps > MAX_FIXED_STEPS {
            return None;
        }

        let mut constant_bytes = 0;
        let mut long_reads = 0;
        let mut reads_key = false;
        let mut needs_interpreter = false;
        for expression in expressions() {
            expression.node().walk(&mut |node| match node {
                Node::Constant(value) => constant_bytes += value.heap_bytes(),
                Node::Column(column) if !schema.columns()[*column].kind.is_primitive() => long_reads += 1,
                Node::Key { .. } => reads_key = true,
                Node::Attached(_) => needs_interpreter = true,
                // The first use of a time zone loads its rules, which takes longer than a run may.
                Node::Call { function: Function::AtTimeZone { known: None, .. }, .. }
                | Node::Call { function: Function::TruncateInZone { known: None, .. }, .. } => {
                    needs_interpreter = true
                }
                _ => {}
            });
        }
        if constant_bytes > MAX_CONSTANT_BYTES || needs_interpreter {
            return None;
        }

        let is_strict = false;
        let mut assembler = Assembler::new(schema, expressions(), is_strict);
        if let Some(condition) = condition {
            assembler.entry(|code, end| {
                let result = code.register(Class::Bool);
                code.set(result, &Value::Bool(true));
                code.catching(Catch::All, end, |code| code.jump_if_true(condition.node(), end));
                code.set(result, &Value::Bool(false))
            });
        }
        for value in values {
            assembler.entry(|code, end| code.catching(Catch::All, end, |code| code.value(value.node())));
            assembler.keep_result();
        }

        let program = assembler.finish();
        if program.grows_texts {
            return None;
        }
        Some(ScanProgram { program, has_condition: condition.is_some(), fixed_steps, long_reads, reads_key })
    }

    /// Whether it reads the keys of the rows. If not, any key may stand in for them.
    pub fn reads_key(&self) -> bool {
        self.reads_key
    }

    /// Evaluates 1 to [`MAX_LANES`] rows, which have `bytes` in total. They must be read with the program's
    /// schema, and must all spend from `steps`. Returns `None` if that budget does not suffice.
    pub fn run<'a>(
        &'a self,
        rows: &'a [BatchRow<'a>],
        bytes: usize,
        steps: &StepBudget,
    ) -> Option<Evaluation<'a>> {
        let known_steps = rows.len() * self.fixed_steps + (1 + self.long_reads) * bytes / BYTES_PER_STEP;
        if !steps.spend(known_steps as u64) {
            return None;
        }

        let mut machine = Machine::new(&self.program, rows);
        let mut matching = LaneMask::all(rows.len());
        let mut failed = LaneMask::default();
        let mut outputs = SmallVec::new();
        for entry in 0..self.program.entries.len() {
            let output = machine.run(entry, matching);
            failed = failed.union(machine.failed());
            matching = matching.without(failed);

            let values = machine.values(output);
            if entry == 0 && self.has_condition {
                matching = LaneMask(matching.0 & values.true_lanes());
                continue;
            }

            // The caller copies or compares a long value, at a step for each byte.
            if values.class == Class::Text {
                for lane in matching {
                    match values.get(lane) {
                        Scalar::Str(text) => steps.spend(text.len() as u64),
                        Scalar::Bytes(bytes) => steps.spend(bytes.len() as u64),
                        Scalar::List(list) => steps.spend(list.as_bytes().len() as u64),
                        _ => continue,
                    };
                }
            }
            outputs.push(output);
        }

        if steps.is_exhausted() { None } else { Some(Evaluation { machine, outputs, matching, failed }) }
    }
}

/// The results of a [`ScanProgram`] for a batch. The *lane* of a row is its index in the batch.
pub struct Evaluation<'a> {
    machine: Machine<'a, MAX_LANES>,
    outputs: SmallVec<Output, 8>,
    /// The rows that satisfy the condition, and have all values.
    pub matching: LaneMask,
    /// The rows on which the condition or a value has failed.
    pub failed: LaneMask,
}

impl Evaluation<'_> {
    /// The results of the value with this index. They are valid in the [matching](Self::matching) lanes.
    #[inline]
    pub fn values(&self, index: usize) -> LaneValues<'_> {
        self.machine.values(self.outputs[index])
    }
}
