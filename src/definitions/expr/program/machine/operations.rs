//! The operations that compute values in the machine which runs compiled SQL expressions over a batch of
//! rows. Each row is a *lane*, and an operation applies to the *active* lanes: those that have not jumped
//! over it.
//!
//! An operation on primitive values, such as numbers and bools, is a loop over the bits of its registers. The
//! others convert the operands of each lane to [`Value`]s. Both kinds call the interpreter's functions, so
//! that they give the same results.
//!
//! Constants and moves write only the active lanes, because their register may hold the result of another
//! branch in the others. The remaining operations on primitives are always the first write of their register,
//! and may overwrite all lanes.

use embergrid_base::row::Scalar;
use smallvec::SmallVec;

use super::Machine;
use crate::expr::{
    RowInput, Value,
    arithmetic::{arithmetic, floats, integers},
    eval::{Fault, append, compared, contained, eval, order_of_bytes},
    node::{Comparison, Node, Operator},
    program::{
        LaneMask,
        instruction::{Class, HandlerId, Operation, Orders, Register},
        registers::Registers,
    },
    vector::Distance,
};

impl<'a, const LANES: usize> Machine<'a, LANES> {
    /// Computes an operation, and writes its result to the register `to`. Faults go to `handler`.
    #[inline(always)]
    pub(super) fn assign(&mut self, to: Register, operation: &'a Operation, handler: HandlerId) {
        let active = self.active();
        let get = |register| self.registers.get(register);
        let result = get(to);

        match *operation {
            Operation::Null => result.set_present(active, 0),
            Operation::Constant(bits) => {
                result.set_present(active, u64::MAX);
                // If all lanes are active, a plain fill is faster than walking the mask.
                if active == LaneMask::all(result.bits.len()) {
                    for cell in result.bits {
                        cell.set(bits);
                    }
                } else {
                    for lane in active {
                        result.bits[lane].set(bits);
                    }
                }
            }
            Operation::Move(from) if from.class == Class::Text => {
                self.each_lane(to, handler, |registers, lane, _| Ok(registers.take(from, lane)))
            }
            Operation::Move(from) => {
                let from = get(from);
                result.set_present(active, from.present.get());
                for lane in active {
                    result.bits[lane].set(from.bits[lane].get());
                }
            }

            // `combine` takes two operands, so an operation with one passes it twice.
            Operation::ToFloat(integer) => {
                result.combine([get(integer); 2], |bits, _| (bits.cast_signed() as f64).to_bits())
            }
            Operation::InIntegers(integer, ref list) => result
                .combine([get(integer); 2], |bits, _| list.binary_search(&bits.cast_signed()).is_ok().into()),
            Operation::Integers(op, operands) => self.integers(to, op, operands, handler),
            Operation::Floats(op, operands) => self.floats(to, op, operands),
            Operation::Math(math, x, y) => {
                let x = get(x);
                let y = y.map(get);
                result.present.set(active.0 & x.present.get() & y.unwrap_or(x).present.get());
                for lane in LaneMask(result.present.get()) {
                    let x = f64::from_bits(x.bits[lane].get());
                    let y = y.map_or(0.0, |y| f64::from_bits(y.bits[lane].get()));
                    result.bits[lane].set(math.of_floats(x, y).to_bits());
                }
            }
            Operation::Compare(op, operands) => self.compare(to, op, operands, handler),
            Operation::CompareLeaves { op, ref leaves, is_strict } => {
                self.compare_leaves(to, op, leaves, is_strict, handler)
            }
            Operation::Distance(distance, ref leaves) => self.distances(to, distance, leaves, handler),

            Operation::Leaf { ref node, is_strict } => self.each_lane(to, handler, |_, _, row_input| {
                let row_input = if is_strict { row_input.strict() } else { row_input };
                eval(node, &row_input)
            }),
            Operation::Arithmetic(op, [left, right], result_type) => {
                self.each_lane(to, handler, |registers, lane, _| {
                    arithmetic(op, &registers.take(left, lane), &registers.take(right, lane), result_type)
                })
            }
            Operation::In(operand, ref list) => self.each_lane(to, handler, |registers, lane, row_input| {
                contained(&registers.take(operand, lane), list, false, &row_input)
            }),
            Operation::Append(part) => self.each_lane(to, handler, |registers, lane, row_input| {
                match (registers.take(to, lane), registers.take(part, lane)) {
                    (Value::Str(mut joined), Value::Str(text)) => {
                        append(joined.to_mut(), &text, &row_input)?;
                        Ok(Value::Str(joined))
                    }
                    (joined, _) => Ok(joined),
                }
            }),
            Operation::Call(ref call) => self.each_lane(to, handler, |registers, lane, row_input| {
                let (function, arguments) = &**call;
                let mut values: SmallVec<_, 3> =
                    arguments.iter().map(|argument| registers.take(*argument, lane)).collect();
                function.call(&mut values, &row_input)
            }),
        }
    }

    /// Calls `compute` for each active lane, and stores the value in `to` or raises the fault.
    #[inline(never)]
    fn each_lane(
        &mut self,
        to: Register,
        handler: HandlerId,
        compute: impl Fn(&mut Registers<'a, LANES>, usize, RowInput<'a>) -> Result<Value<'a>, Fault>,
    ) {
        for lane in self.active() {
            match compute(&mut self.registers, lane, self.rows[lane].row_input()) {
                Ok(value) => self.registers.set(to, lane, value),
                Err(fault) => self.raise(lane, fault, handler),
            }
        }
    }

    /// Checked arithmetic on integers. Unlike that on floats, it skips null and inactive lanes, whose
    /// arbitrary bits could overflow.
    #[inline(never)]
    fn integers(&mut self, to: Register, op: Operator, [left, right]: [Register; 2], handler: HandlerId) {
        let result = self.registers.get(to);
        let left = self.registers.get(left);
        let right = self.registers.get(right);
        result.present.set(self.active().0 & left.present.get() & right.present.get());

        // The loop keeps the registers borrowed, so its faults are raised afterwards.
        let mut faults = Vec::new();
        for lane in LaneMask(result.present.get()) {
            match integers(op, left.bits[lane].get().cast_signed(), right.bits[lane].get().cast_signed()) {
                Ok(number) => result.bits[lane].set(number.cast_unsigned()),
                Err(fault) => faults.push((lane, fault)),
            }
        }
        for (lane, fault) in faults {
            self.raise(lane, fault, handler);
        }
    }

    #[inline(never)]
    fn floats(&self, to: Register, op: Operator, operands: [Register; 2]) {
        let result = self.registers.get(to);
        let operands = operands.map(|operand| self.registers.get(operand));
        let apply = |op, left, right| floats(op, f64::from_bits(left), f64::from_bits(right)).to_bits();

        // Each operator gets a loop of its own, without a branch in it, so that the compiler can vectorise
        // it.
        match op {
            Operator::Add => result.combine(operands, |left, right| apply(Operator::Add, left, right)),
            Operator::Subtract => {
                result.combine(operands, |left, right| apply(Operator::Subtract, left, right))
            }
            Operator::Multiply => {
                result.combine(operands, |left, right| apply(Operator::Multiply, left, right))
            }
            Operator::Divide => result.combine(operands, |left, right| apply(Operator::Divide, left, right)),
            Operator::Remainder => {
                result.combine(operands, |left, right| apply(Operator::Remainder, left, right))
            }
        }
    }

    /// Compares two texts or byte strings in place. Each is a column or a constant. If `is_strict`, a column
    /// whose value is missing raises a fault.
    #[inline(never)]
    fn compare_leaves(
        &mut self,
        to: Register,
        op: Comparison,
        [left, right]: &'a [Node; 2],
        is_strict: bool,
        handler: HandlerId,
    ) {
        // The masks of the lanes in which the comparison is not null, and of those in which it is true.
        let mut present = 0;
        let mut truths = 0;
        for lane in self.active() {
            let row = &self.rows[lane];
            let is_missing = |leaf: &Node| matches!(leaf, Node::Column(column) if row.row.lacks(*column));
            if is_strict && (is_missing(left) || is_missing(right)) {
                self.raise(lane, Fault::Missing, handler);
                continue;
            }

            let bytes_of = |leaf: &'a Node| match leaf {
                Node::Column(column) => row.row.variable_bytes(*column),
                Node::Constant(value) => value.as_bytes(),
                _ => None,
            };
            let (Some(left), Some(right)) = (bytes_of(left), bytes_of(right)) else { continue };
            match order_of_bytes(left, right, &row.row_input()) {
                Ok(order) => {
                    present |= 1 << lane;
                    truths |= u64::from(op.holds(order)) << lane;
                }
                Err(fault) => self.raise(lane, fault, handler),
            }
        }

        let result = self.registers.get(to);
        result.present.set(present);
        for (lane, cell) in result.bits.iter().enumerate() {
            cell.set((truths >> lane) & 1);
        }
    }

    /// Computes the distance between two vectors in place. Each is a column or a constant.
    #[inline(never)]
    fn distances(
        &mut self,
        to: Register,
        distance: Distance,
        [left, right]: &'a [Node; 2],
        handler: HandlerId,
    ) {
        let rows = self.rows;
        let elements_of = |leaf: &'a Node, lane: usize| match leaf {
            Node::Column(column) if let Scalar::Vector(vector) = rows[lane].row.value(*column) => {
                Some(vector.as_le_bytes().as_chunks().0)
            }
            Node::Constant(Value::Vector(bytes)) => Some(bytes.as_chunks().0),
            _ => None,
        };
        let mut pairs = self
            .active()
            .filter_map(|lane| Some((lane, [elements_of(left, lane)?, elements_of(right, lane)?])))
            .peekable();

        let mut present = 0;
        while let Some((lane, [a, b])) = pairs.next() {
            let next = pairs.peek().map_or([a, b], |(_, next)| *next);
            if let Err(fault) = rows[lane].row_input().spend_scan(size_of_val(a) + size_of_val(b)) {
                self.raise(lane, fault, handler);
            } else if let Some(number) = distance.between_prefetching(a, b, next) {
                present |= 1 << lane;
                self.registers.get(to).bits[lane].set(number.to_bits());
            }
        }
        self.registers.get(to).present.set(present);
    }

    #[inline(never)]
    fn compare(&mut self, to: Register, op: Comparison, operands: [Register; 2], handler: HandlerId) {
        let result = self.registers.get(to);
        let inputs = operands.map(|operand| self.registers.get(operand));
        let orders = Orders::of(op, true);

        match operands.map(|operand| operand.class) {
            [Class::Float, Class::Float] => {
                result.combine(inputs, |left, right| {
                    orders.has(f64::from_bits(left), f64::from_bits(right)).into()
                });
                // NaN counts as null, so a comparison with it is null and not false.
                result.set_present(LaneMask(inputs[0].nans() | inputs[1].nans()), 0);
            }
            [left, right] if left.is_integral() && right.is_integral() => result
                .combine(inputs, |left, right| orders.has(left.cast_signed(), right.cast_signed()).into()),
            _ => self.each_lane(to, handler, |registers, lane, row_input| {
                let [left, right] = operands.map(|operand| registers.scalar(operand, lane).into());
                Ok(compared(op, &left, &right, &row_input)?.map_or(Value::Null, Value::Bool))
            }),
        }
    }
}
