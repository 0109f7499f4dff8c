//! The last step of compiling a columnar program: dead code elimination and memory allocation.
//!
//! Such a program runs a model on many rows at once, and a *column* holds one element for each of them. Each
//! instruction writes its result to a range of columns in one working buffer. One pass in program order
//! assigns these ranges, and reuses a range once its last reader has run, which keeps the buffer small.
//!
//! Removing a dead instruction also removes its checks: an invalid index is not reported if no output depends
//! on it.

use std::collections::HashMap;

use super::{
    instruction::{Instruction, Span},
    output::Output,
};

/// Removes unused instructions and assigns memory to the results of the others. Returns the total size in
/// `f64` columns.
pub(super) fn allocate(instructions: &mut Vec<Instruction>, outputs: &mut [Output]) -> usize {
    let mut reads = count_reads(instructions, outputs);
    let is_used: Vec<bool> = reads.iter().map(|reads| *reads > 0).collect();

    // Free lists by size. The most recently freed block is the most likely to be in the cache.
    let mut free: HashMap<usize, Vec<usize>> = HashMap::new();
    let mut end = 0;
    for index in (0..instructions.len()).filter(|&index| is_used[index]) {
        let (earlier, rest) = instructions.split_at_mut(index);
        let layout = &mut rest[0].layout;
        // The buffer is measured in `f64` columns, each of which has space for two `f32` columns.
        let size = layout.width.div_ceil(layout.precision.density());
        let start = free.get_mut(&size).and_then(Vec::pop).unwrap_or(end);
        layout.place = start..start + size;
        end = end.max(layout.place.end);

        // Operands are freed only after the result is placed, so the two never overlap.
        for span in &mut layout.operands {
            relocate(span, earlier);
            let source = span.instruction as usize;
            reads[source] -= 1;
            if reads[source] == 0 {
                let place = &earlier[source].layout.place;
                free.entry(place.len()).or_default().push(place.start);
            }
        }
    }

    for output in outputs {
        relocate(&mut output.span, instructions);
    }
    let mut is_used = is_used.into_iter();
    instructions.retain(|_| is_used.next() == Some(true));
    end
}

/// The use count of each result, counting outputs and live instructions.
fn count_reads(instructions: &[Instruction], outputs: &[Output]) -> Vec<usize> {
    let mut reads = vec![0; instructions.len()];
    for output in outputs {
        reads[output.span.instruction as usize] += 1;
    }

    // Going backwards, the count of an instruction is final by the time it is visited.
    for (index, instruction) in instructions.iter().enumerate().rev() {
        if reads[index] > 0 {
            for span in &instruction.layout.operands {
                reads[span.instruction as usize] += 1;
            }
        }
    }
    reads
}

/// Makes a span relative to the working memory instead of the result that it refers to.
fn relocate(span: &mut Span, instructions: &[Instruction]) {
    let source = &instructions[span.instruction as usize].layout;
    span.start += (source.place.start * source.precision.density()) as u32;
}
