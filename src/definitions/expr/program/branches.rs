//! The fast path of a single row through compiled *rules*, the conditions that decide a row's outcome.
//!
//! The usual term of a rule compares a column with a constant, such as `score > 0.9`, and is compiled to an
//! [`Instruction::RequireAndJumpIf`]. Most of the time for such rules would go into decoding these
//! instructions and the jumps between them. So each also becomes a [`Branch`]: one range check, the same for
//! every operator and type, whose two edges lead straight to the next branch (jump threading).
//!
//! The machine that runs the register code calls [`Branches::follow`] when it reaches such an instruction,
//! and takes over again at anything unusual.

use std::cell::Cell;

use super::{
    Program,
    instruction::{Class, Instruction, Test},
};
use crate::expr::StepBudget;

/// A [`Branch`] for each [`Instruction::RequireAndJumpIf`] of a program, in the order of their addresses.
#[derive(Clone, Debug, Default)]
pub(super) struct Branches(Box<[Branch]>);

/// A test of a column, with the edge to take if its value is inside a range, and the one if it is outside.
#[derive(Clone, Debug)]
struct Branch {
    /// The address of its instruction.
    address: u32,
    /// The register of the column.
    register: u16,
    range: KeyRange,
    inside: Edge,
    outside: Edge,
}

/// A shortcut to the next instruction that does more than jump and spend steps.
#[derive(Clone, Copy, Debug)]
struct Edge {
    /// The steps that the skipped instructions would take from the row's budget of work.
    steps: u64,
    address: u32,
    /// The index of the branch at that address; out of bounds for any other instruction.
    branch: u32,
}

/// An inclusive range of integers or floats. Values are compared by their [`key`], so that both types need
/// only integer instructions.
#[derive(Clone, Copy, Debug)]
struct KeyRange {
    /// The bits that are inverted in the key of a negative value: all but the sign for floats, none for
    /// integers.
    flipped: i64,
    /// The least key in the range.
    first: i64,
    /// The distance from the first key to the last.
    span: u64,
}

impl Branches {
    /// Builds the branches of a finished program.
    pub(super) fn of(program: &Program) -> Self {
        let mut branches = Vec::new();
        for (address, (instruction, _)) in (0u32..).zip(&program.code) {
            let Instruction::RequireAndJumpIf { test, target, .. } = *instruction else { continue };
            let taken = Edge::new(program, address, program.address(target));
            let not_taken = Edge::new(program, address, address + 1);

            let (range, passes_inside) = KeyRange::of(test);
            let (inside, outside) = if passes_inside { (taken, not_taken) } else { (not_taken, taken) };
            branches.push(Branch { address, register: test.of.index, range, inside, outside });
        }
        Branches(branches.into())
    }

    /// Follows branches from the one with the index `first`, for a single row. The row must have no deferred
    /// faults: errors of earlier operands of `AND` or `OR` that may still have to be raised.
    ///
    /// Returns the address at which the machine takes over. This is that of the first instruction that is not
    /// a branch, or else that of a branch whose column is null or missing, or whose edge needs more steps
    /// than are left.
    #[inline(never)]
    pub(super) fn follow(&self, first: u32, registers: &[[Cell<u64>; 3]], steps: &StepBudget) -> u32 {
        let mut branch = &self.0[first as usize];
        loop {
            // `present` and `missing` have a bit for each row of a batch, and this row has the lowest.
            let [present, missing, bits] = &registers[usize::from(branch.register)];
            let has_value = (present.get() & !missing.get() & 1) != 0;
            let edge = if branch.range.contains(bits.get()) { &branch.inside } else { &branch.outside };

            // A budget that does not suffice is empty afterwards. So the machine, which runs this branch
            // again, also fails to spend the steps, and raises the fault.
            if !has_value || !steps.spend(edge.steps) {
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
    /// The edge of the branch at the address `branch_address` that continues at `address`.
    fn new(program: &Program, branch_address: u32, mut address: u32) -> Self {
        // The edge must not run on into the code of the program's next expression.
        let entry =
            program.entries.partition_point(|(addresses, _)| addresses.end <= branch_address as usize);
        let (addresses, _) = &program.entries[entry];
        let code = &program.code[..addresses.end];

        let mut steps = 0;
        loop {
            match code.get(address as usize).map(|(instruction, _)| instruction) {
                Some(&Instruction::RequireAndJumpIf { branch, .. }) => {
                    return Edge { steps, address, branch };
                }
                Some(&Instruction::Jump(target)) => address = program.address(target),
                // An edge pays for the start of at most one rule. With two, a budget that suffices only for
                // the first would fail in the wrong rule.
                Some(&Instruction::Begin(needed)) if steps == 0 => {
                    steps = needed;
                    address += 1;
                }
                // On the fast path there are no deferred faults to rethrow.
                Some(Instruction::Rethrow(_)) => address += 1,
                _ => return Edge { steps, address, branch: u32::MAX },
            }
        }
    }
}

impl KeyRange {
    /// Converts a test to a range. Returns the widest range around the test's constant in which the test has
    /// one result, and that result. Outside of the range it has the other one.
    ///
    /// For `x > 5`, this is all values up to 5, and false. For `x = 5`, it is 5 alone, and true.
    fn of(test: Test) -> (Self, bool) {
        let is_float = test.of.class == Class::Float;
        let flipped = if is_float { i64::MAX } else { 0 };

        // Find the keys that equal the constant. The floats -0.0 and 0.0 are equal, but have the keys -1
        // and 0.
        let limit = key(test.limit, flipped);
        let is_float_zero = is_float && matches!(limit, -1 | 0);
        let (low, high) = if is_float_zero { (-1, 0) } else { (limit, limit) };

        // Extend the range to each side on which the test has the same result. Against NaN, it has the same
        // result for all values.
        let passes_at_limit = test.passes(test.limit);
        // 0 and 1 stand for any two values in this order, the second being the constant.
        let passes_below = test.orders.has(0, 1);
        let passes_above = test.orders.has(1, 0);
        let is_nan = is_float && f64::from_bits(test.limit).is_nan();
        let first = if is_nan || passes_below == passes_at_limit { i64::MIN } else { low };
        let last = if is_nan || passes_above == passes_at_limit { i64::MAX } else { high };
        (KeyRange { flipped, first, span: last.abs_diff(first) }, passes_at_limit)
    }

    /// Checks both bounds with one comparison: a key below `first` wraps around to a large distance.
    #[inline(always)]
    fn contains(self, bits: u64) -> bool {
        key(bits, self.flipped).wrapping_sub(self.first).cast_unsigned() <= self.span
    }
}

/// Maps the bits of a value to an integer with the same order, as [`f64::total_cmp`] does. Negative floats
/// have bits that grow with their magnitude, so those bits are inverted.
#[inline(always)]
fn key(bits: u64, flipped: i64) -> i64 {
    let ones_if_negative = bits.cast_signed() >> 63;
    bits.cast_signed() ^ (ones_if_negative & flipped)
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
