//! Dead code elimination and memory allocation: a result's columns are reused after its last reader.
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
        let size = layout.width.div_ceil(layout.precision.density());
        let start = free.get_mut(&size).and_then(Vec::pop).unwrap_or(end);
        layout.place = start..start + size;
        end = end.max(layout.place.end);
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
    outputs.iter_mut().for_each(|output| relocate(&mut output.span, instructions));
    let mut is_used = is_used.into_iter();
    instructions.retain(|_| is_used.next() == Some(true));
    end
}

/// The use count of each result, counting outputs and live instructions.
fn count_reads(instructions: &[Instruction], outputs: &[Output]) -> Vec<usize> {
    let mut reads = vec![0; instructions.len()];
    outputs.iter().for_each(|output| reads[output.span.instruction as usize] += 1);
    for (index, instruction) in instructions.iter().enumerate().rev() {
        if reads[index] > 0 {
            instruction.layout.operands.iter().for_each(|span| reads[span.instruction as usize] += 1);
        }
    }
    reads
}

fn relocate(span: &mut Span, instructions: &[Instruction]) {
    let source = &instructions[span.instruction as usize].layout;
    span.start += (source.place.start * source.precision.density()) as u32;
}
