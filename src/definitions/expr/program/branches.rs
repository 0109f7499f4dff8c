//! The fast path of a single lane through rules. Their usual terms compare a column with a constant. Each
//! such term becomes a range check whose two edges lead straight to the next one (jump threading).

use std::cell::Cell;

use super::{
    Program,
    instruction::{Class, Instruction, Test},
};
use crate::expr::StepBudget;

/// The [`Instruction::RequireAndJumpIf`] of a program, in the order of their addresses.
#[derive(Clone, Debug, Default)]
pub(super) struct Branches(Box<[Branch]>);

#[derive(Clone, Debug)]
struct Branch {
    address: u32,
    register: u16,
    range: KeyRange,
    inside: Edge,
    outside: Edge,
}

/// The way to the next instruction that does more than jump and spend steps.
#[derive(Clone, Copy, Debug)]
struct Edge {
    steps: u64,
    address: u32,
    /// The index of the branch at that address; out of bounds for any other instruction.
    branch: u32,
}

/// A range of integers or floats, as keys whose signed order is that of the values.
#[derive(Clone, Copy, Debug)]
struct KeyRange {
    /// The bits that are inverted in the key of a negative value.
    flipped: i64,
    first: i64,
    /// The distance from the first key to the last.
    span: u64,
}

impl Branches {
    pub(super) fn of(program: &Program) -> Self {
        let branches = (0..).zip(&program.code).filter_map(|(address, (instruction, _))| {
            let Instruction::RequireAndJumpIf { test, target, .. } = *instruction else { return None };
            let (range, passes_inside) = KeyRange::of(test);
            let edge = |passes| {
                Edge::new(program, address, if passes { program.address(target) } else { address + 1 })
            };
            Some(Branch {
                address,
                register: test.of.index,
                range,
                inside: edge(passes_inside),
                outside: edge(!passes_inside),
            })
        });
        Branches(branches.collect())
    }

    /// Runs branches from one on, for a lane without deferred faults. Returns the address at which the
    /// machine takes over: that of another instruction, or of a branch whose column is null or missing, or
    /// whose edge exhausts the steps.
    #[inline(never)]
    pub(super) fn follow(&self, first: u32, registers: &[[Cell<u64>; 3]], steps: &StepBudget) -> u32 {
        let mut branch = &self.0[first as usize];
        loop {
            let [present, missing, bits] = &registers[usize::from(branch.register)];
            let edge = if branch.range.contains(bits.get()) { &branch.inside } else { &branch.outside };
            // A budget that does not suffice is empty afterwards, so the machine fails too.
            if present.get() & !missing.get() & 1 == 0 || !steps.spend(edge.steps) {
                return branch.address;
            }
            let Some(next) = self.0.get(edge.branch as usize) else { return edge.address };
            branch = next;
        }
    }

    #[cfg(test)]
    pub(super) fn bytes(&self) -> usize {
        size_of_val(&*self.0)
    }
}

impl Edge {
    /// The edge that begins at `address`, and stays within the entry of the instruction at `origin`.
    fn new(program: &Program, origin: u32, mut address: u32) -> Self {
        let entry = program.entries.partition_point(|(addresses, _)| addresses.end <= origin as usize);
        let code = &program.code[..program.entries[entry].0.end];
        let mut steps = 0;
        loop {
            match code.get(address as usize).map(|(instruction, _)| instruction) {
                Some(&Instruction::RequireAndJumpIf { branch, .. }) => {
                    return Edge { steps, address, branch };
                }
                Some(&Instruction::Jump(target)) => address = program.address(target),
                Some(&Instruction::Begin(needed)) if steps == 0 => (steps, address) = (needed, address + 1),
                Some(Instruction::Rethrow(_)) => address += 1,
                _ => return Edge { steps, address, branch: u32::MAX },
            }
        }
    }
}

impl KeyRange {
    /// The widest range around the constant of a test in which it has one result, and that result. It has the
    /// other one outside.
    fn of(test: Test) -> (Self, bool) {
        let flipped = if test.of.class == Class::Float { i64::MAX } else { 0 };
        let limit = key(test.limit, flipped);
        // The two zeros of floats are equal.
        let (low, high) = if flipped != 0 && matches!(limit, -1 | 0) { (-1, 0) } else { (limit, limit) };
        let is_nan = flipped != 0 && f64::from_bits(test.limit).is_nan();
        let passes = test.passes(test.limit);
        let first = if is_nan || test.orders.has(0, 1) == passes { i64::MIN } else { low };
        let last = if is_nan || test.orders.has(1, 0) == passes { i64::MAX } else { high };
        (KeyRange { flipped, first, span: last.abs_diff(first) }, passes)
    }

    #[inline(always)]
    fn contains(self, bits: u64) -> bool {
        key(bits, self.flipped).wrapping_sub(self.first).cast_unsigned() <= self.span
    }
}

#[inline(always)]
fn key(bits: u64, flipped: i64) -> i64 {
    bits.cast_signed() ^ (bits.cast_signed() >> 63 & flipped)
}

#[cfg(test)]
mod tests {
    use super::{
        super::instruction::{Orders, Register},
        *,
    };
    use crate::expr::node::Comparison;

    #[test]
    fn a_range_agrees_with_its_test_at_the_extremes() {
        let floats = [0.0, 5e-324, 1.0, f64::MAX, f64::INFINITY].map(|x| [x, -x].map(f64::to_bits)).concat();
        let integers = [i64::MIN, -2, -1, 0, 1, i64::MAX].map(i64::cast_unsigned).to_vec();
        let orders = [Comparison::Less, Comparison::Equal, Comparison::Greater]
            .map(|op| [true, false].map(|truth| Orders::of(op, truth)))
            .concat();
        for (class, values) in [(Class::Float, floats), (Class::Int, integers)] {
            for limit in values.iter().copied().chain([f64::NAN.to_bits()]) {
                let tests =
                    orders.iter().map(|&orders| Test { of: Register { index: 0, class }, limit, orders });
                for test in tests.flat_map(|test| [test, test.gives(false)]) {
                    let (range, passes_inside) = KeyRange::of(test);
                    assert!(
                        values
                            .iter()
                            .all(|&bits| (range.contains(bits) == passes_inside) == test.passes(bits)),
                        "{test:?}"
                    );
                }
            }
        }
    }
}
