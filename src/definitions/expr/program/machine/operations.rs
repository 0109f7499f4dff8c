//! The operations that compute values. Those of primitives are loops over a register, and the others take
//! lane by lane. Both call the interpreter's functions.

use smallvec::SmallVec;

use super::Machine;
use crate::expr::{
    Source, Value,
    arithmetic::{arithmetic, floats, integers},
    eval::{Fault, append, compared, contained, eval, order_of_bytes},
    node::{Comparison, Node, Operator},
    program::{
        LaneMask,
        instruction::{Class, HandlerId, Operation, Orders, Register},
        registers::Registers,
    },
};

impl<'a, const LANES: usize> Machine<'a, LANES> {
    #[inline(always)]
    pub(super) fn assign(&mut self, to: Register, operation: &'a Operation, handler: HandlerId) {
        let active = self.active();
        let get = |register| self.registers.get(register);
        let result = get(to);
        match *operation {
            Operation::Null => result.set_present(active, 0),
            Operation::Constant(bits) => {
                result.set_present(active, u64::MAX);
                match active == LaneMask::all(result.bits.len()) {
                    true => result.bits.iter().for_each(|cell| cell.set(bits)),
                    false => active.for_each(|lane| result.bits[lane].set(bits)),
                }
            }
            Operation::Move(from) if from.class == Class::Text => {
                self.each(to, handler, |registers, lane, _| Ok(registers.take(from, lane)))
            }
            Operation::Move(from) => {
                let from = get(from);
                result.set_present(active, from.present.get());
                active.for_each(|lane| result.bits[lane].set(from.bits[lane].get()));
            }
            Operation::ToFloat(of) => {
                result.combine([get(of); 2], |bits, _| (bits.cast_signed() as f64).to_bits())
            }
            Operation::Integers(op, operands) => self.integers(to, op, operands, handler),
            Operation::Floats(op, operands) => self.floats(to, op, operands),
            Operation::Math(math, x, y) => {
                let x = get(x);
                let y = y.map(get);
                result.present.set(active.0 & x.present.get() & y.unwrap_or(x).present.get());
                for lane in LaneMask(result.present.get()) {
                    let [x, y] =
                        [x.bits[lane].get(), y.map_or(0, |y| y.bits[lane].get())].map(f64::from_bits);
                    result.bits[lane].set(math.of_floats(x, y).to_bits());
                }
            }
            Operation::Compare(op, operands) => self.compare(to, op, operands, handler),
            Operation::CompareLeaves { op, ref leaves, is_strict } => {
                self.compare_leaves(to, op, leaves, is_strict, handler)
            }
            Operation::InIntegers(of, ref list) => {
                result.combine([get(of); 2], |bits, _| list.binary_search(&bits.cast_signed()).is_ok().into())
            }
            Operation::Leaf { ref node, is_strict } => self.each(to, handler, |_, _, source| {
                eval(node, &if is_strict { source.strict() } else { source })
            }),
            Operation::Arithmetic(op, [left, right], result) => {
                self.each(to, handler, |registers, lane, _| {
                    arithmetic(op, &registers.take(left, lane), &registers.take(right, lane), result)
                })
            }
            Operation::In(of, ref list) => self.each(to, handler, |registers, lane, source| {
                contained(&registers.take(of, lane), list, false, &source)
            }),
            Operation::Append(part) => self.each(to, handler, |registers, lane, source| {
                match (registers.take(to, lane), registers.take(part, lane)) {
                    (Value::Str(mut joined), Value::Str(text)) => {
                        append(joined.to_mut(), &text, &source).map(|()| Value::Str(joined))
                    }
                    (joined, _) => Ok(joined),
                }
            }),
            Operation::Call(ref call) => self.each(to, handler, |registers, lane, source| {
                let (function, arguments) = &**call;
                let mut values: SmallVec<[_; 3]> =
                    arguments.iter().map(|of| registers.take(*of, lane)).collect();
                function.call(&mut values, &source)
            }),
        }
    }

    /// Computes the value of each active lane, or raises its fault.
    #[inline(never)]
    fn each(
        &mut self,
        to: Register,
        handler: HandlerId,
        compute: impl Fn(&mut Registers<'a, LANES>, usize, Source<'a>) -> Result<Value<'a>, Fault>,
    ) {
        for lane in self.active() {
            match compute(&mut self.registers, lane, self.rows[lane].source()) {
                Ok(value) => self.registers.set(to, lane, value),
                Err(fault) => self.raise(lane, fault, handler),
            }
        }
    }

    #[inline(never)]
    fn integers(&mut self, to: Register, op: Operator, [left, right]: [Register; 2], handler: HandlerId) {
        let [result, left, right] = [to, left, right].map(|of| self.registers.get(of));
        let mut faults = Vec::new();
        result.present.set(self.active().0 & left.present.get() & right.present.get());
        for lane in LaneMask(result.present.get()) {
            match integers(op, left.bits[lane].get().cast_signed(), right.bits[lane].get().cast_signed()) {
                Ok(number) => result.bits[lane].set(number.cast_unsigned()),
                Err(fault) => faults.push((lane, fault)),
            }
        }
        faults.into_iter().for_each(|(lane, fault)| self.raise(lane, fault, handler));
    }

    #[inline(never)]
    fn floats(&self, to: Register, op: Operator, operands: [Register; 2]) {
        let result = self.registers.get(to);
        let operands = operands.map(|of| self.registers.get(of));
        let apply = |op, left, right| floats(op, f64::from_bits(left), f64::from_bits(right)).to_bits();
        // A loop for each operator, which the compiler vectorises.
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

    #[inline(never)]
    fn compare_leaves(
        &mut self,
        to: Register,
        op: Comparison,
        [left, right]: &'a [Node; 2],
        is_strict: bool,
        handler: HandlerId,
    ) {
        let mut present = 0;
        let mut truths = 0;
        for lane in self.active() {
            let row = &self.rows[lane];
            let lacks = |leaf: &Node| matches!(leaf, Node::Column(at) if row.row.lacks(*at));
            let bytes = |leaf: &'a Node| match leaf {
                Node::Column(at) => row.row.variable_bytes(*at),
                Node::Constant(value) => value.as_bytes(),
                _ => None,
            };
            if is_strict && (lacks(left) || lacks(right)) {
                self.raise(lane, Fault::Missing, handler);
            } else if let Some((left, right)) = bytes(left).zip(bytes(right)) {
                match order_of_bytes(left, right, &row.source()) {
                    Ok(order) => {
                        (present, truths) = (present | 1 << lane, truths | u64::from(op.holds(order)) << lane)
                    }
                    Err(fault) => self.raise(lane, fault, handler),
                }
            }
        }
        let result = self.registers.get(to);
        result.present.set(present);
        result.bits.iter().enumerate().for_each(|(lane, cell)| cell.set(truths >> lane & 1));
    }

    #[inline(never)]
    fn compare(&mut self, to: Register, op: Comparison, operands: [Register; 2], handler: HandlerId) {
        let result = self.registers.get(to);
        let vectors = operands.map(|of| self.registers.get(of));
        let orders = Orders::of(op, true);
        match operands.map(|of| of.class) {
            [Class::Float, Class::Float] => {
                result.combine(vectors, |left, right| {
                    orders.has(f64::from_bits(left), f64::from_bits(right)).into()
                });
                result.set_present(LaneMask(vectors[0].nans() | vectors[1].nans()), 0);
            }
            [left, right] if left.is_integral() && right.is_integral() => result
                .combine(vectors, |left, right| orders.has(left.cast_signed(), right.cast_signed()).into()),
            _ => self.each(to, handler, |registers, lane, source| {
                let [left, right] = operands.map(|of| registers.scalar(of, lane).into());
                Ok(compared(op, &left, &right, &source)?.map_or(Value::Null, Value::Bool))
            }),
        }
    }
}
