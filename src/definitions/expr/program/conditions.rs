//! Compiles conditions: to values of three-valued logic, or to jumps. [`missing`](crate::expr::missing) has
//! the rules of strict code.

use super::{
    assembler::Assembler,
    instruction::{Catch, Class, Instruction, Label, Operation, Orders, Register, Test},
    registers::to_bits,
};
use crate::expr::{
    Value,
    node::{Comparand, Comparison, Node},
};

impl Assembler {
    /// Jumps to `target` if "`node` has the value `truth`" is `expected`.
    pub(super) fn branch(&mut self, node: &Node, truth: bool, expected: bool, target: Label) {
        match node {
            Node::Not(of) => self.branch(of, !truth, expected, target),
            Node::And(of) | Node::Or(of) => self.block(|code, end| {
                let decisive = matches!(node, Node::Or(_)) == truth;
                let decided = if decisive == expected { target } else { end };
                code.any(of, end, |code, operand, _| code.branch(operand, truth, decisive, decided));
                if decisive != expected {
                    code.emit(Instruction::Jump(target));
                }
            }),
            _ if let Some(test) = self.threshold(node, truth) => {
                let jump = if self.is_strict { Self::require_and_jump_if } else { Self::jump_if };
                jump(self, test.gives(expected), target);
            }
            _ => self.scope(|code| {
                let value = code.value(node);
                code.jump_if(Test::is(value, truth).gives(expected), target);
            }),
        }
    }

    /// The test for a comparison of a primitive column with a constant, the usual term of a rule.
    fn threshold(&self, node: &Node, truth: bool) -> Option<Test> {
        let Node::Compare { op, left, right } = node else { return None };
        let (of, Node::Constant(limit)) = (self.column(left)?, &**right) else { return None };
        let limit = match (of.class, limit) {
            (Class::Float, _) => limit.as_f64()?.to_bits(),
            (_, Value::Float(_)) => return None,
            _ => to_bits(limit.scalar())?,
        };
        Some(Test { of, limit, orders: Orders::of(*op, truth) })
    }

    /// The operands of `AND` or `OR`, which ends at `end`. `each` emits one, and jumps away where that
    /// decides.
    fn any(&mut self, operands: &[Node], end: Label, mut each: impl FnMut(&mut Self, &Node, Label)) {
        for operand in operands {
            self.block(|code, next| match code.is_strict {
                true => code.catching(Catch::Defer(end), next, |code| each(code, operand, next)),
                false => each(code, operand, next),
            });
        }
        if self.is_strict {
            self.emit(Instruction::Rethrow(end));
        }
    }

    /// The value of `AND` (decided by the first false) or `OR` (decided by the first true).
    pub(super) fn junction(&mut self, to: Register, of: &[Node], decisive: bool) -> Register {
        let mut to = self.set(to, &Value::Bool(!decisive));
        self.block(|code, end| {
            code.any(of, end, |code, operand, next| {
                let truth = code.value(operand);
                code.jump_if(Test::is(truth, !decisive), next);
                code.merge(&mut to, truth);
                code.jump_if(Test::is(truth, decisive), end);
            })
        });
        to
    }

    /// Evaluates operands until a lane passes `is_decided`. `take` gets the index and the value of each, and
    /// the label after it. Strict code evaluates the remaining ones too, because they may be missing.
    pub(super) fn short_circuit(
        &mut self,
        operands: &[&Node],
        is_decided: Test,
        mut take: impl FnMut(&mut Self, usize, Register, Label),
    ) {
        let last_checked =
            operands.iter().rposition(|node| self.is_strict && !matches!(node, Node::Constant(_)));
        self.block(|code, end| {
            for (index, operand) in operands.iter().enumerate() {
                code.block(|code, next| {
                    let value = if index == 0 {
                        code.value(operand)
                    } else if Some(index) <= last_checked {
                        let value =
                            code.catching(Catch::Skipped(is_decided), next, |code| code.value(operand));
                        code.jump_if(is_decided, next);
                        value
                    } else {
                        code.jump_if(is_decided, end);
                        code.value(operand)
                    };
                    take(code, index, value, next);
                });
            }
        });
    }

    /// The bool that says whether the value of a node passes a test.
    pub(super) fn tested(
        &mut self,
        to: Register,
        of: &Node,
        test: impl FnOnce(Register) -> Test,
    ) -> Register {
        let test = test(self.value(of));
        self.block(|code, end| {
            code.set(to, &Value::Bool(true));
            code.jump_if(test, end);
            code.set(to, &Value::Bool(false))
        })
    }

    pub(super) fn negated_if(
        &mut self,
        is_negated: bool,
        to: Register,
        truth: impl FnOnce(&mut Self, Register) -> Register,
    ) -> Register {
        if !is_negated {
            return truth(self, to);
        }
        let inner = self.register(Class::Null);
        let operands = [truth(self, inner), self.value(&Node::Constant(Value::Bool(false)))];
        self.compare(to, Comparison::Equal, operands)
    }

    pub(super) fn compare(&mut self, to: Register, op: Comparison, operands: [Register; 2]) -> Register {
        let has_float = operands.iter().any(|operand| operand.class == Class::Float);
        let operands = operands.map(|operand| if has_float { self.float(operand) } else { operand });
        self.assign(to, Class::Bool, Operation::Compare(op, operands))
    }

    /// Compares an operand with a comparand that has been evaluated to `value`.
    fn compare_with(
        &mut self,
        op: Comparison,
        operand: Register,
        comparand: &Comparand,
        value: Register,
    ) -> Register {
        let operand = comparand
            .literal
            .as_deref()
            .map_or(operand, |literal| self.value(&Node::Constant(literal.clone())));
        let to = self.register(Class::Bool);
        self.compare(to, op, [operand, value])
    }

    pub(super) fn jump_unless_equal(&mut self, operand: Register, comparand: &Comparand, target: Label) {
        let value = self.value(&comparand.node);
        let is_equal = self.compare_with(Comparison::Equal, operand, comparand, value);
        self.jump_if(Test::is(is_equal, true).gives(false), target);
    }

    pub(super) fn contained(&mut self, to: Register, of: &Node, list: &[Comparand]) -> Register {
        let of = self.value(of);
        let integer = |comparand: &Comparand| match comparand.node {
            Node::Constant(Value::Int(number)) if of.class == Class::Int => Some(number),
            _ => None,
        };
        if let Some(mut integers) = list.iter().map(integer).collect::<Option<Box<[i64]>>>() {
            integers.sort_unstable();
            self.assign(to, Class::Bool, Operation::InIntegers(of, integers))
        } else if list.iter().all(|comparand| matches!(comparand.node, Node::Constant(_))) {
            self.assign(to, Class::Bool, Operation::In(of, list.into()))
        } else {
            self.comparisons(to, of, list, true, |_| Comparison::Equal)
        }
    }

    pub(super) fn between(&mut self, to: Register, of: &Node, bounds: &[Comparand; 2]) -> Register {
        let of = self.value(of);
        self.comparisons(to, of, bounds, false, |index| {
            [Comparison::GreaterOrEqual, Comparison::LessOrEqual][index]
        })
    }

    /// The comparisons of one operand, joined by `OR` if true is decisive, and else by `AND`.
    fn comparisons(
        &mut self,
        to: Register,
        of: Register,
        list: &[Comparand],
        decisive: bool,
        op: fn(usize) -> Comparison,
    ) -> Register {
        let mut to = self.set(to, &Value::Bool(!decisive));
        let nodes = Vec::from_iter(list.iter().map(|comparand| &comparand.node));
        self.short_circuit(&nodes, Test::is(to, decisive), |code, index, value, next| {
            let truth = code.compare_with(op(index), of, &list[index], value);
            code.jump_if(Test::is(truth, !decisive), next);
            code.merge(&mut to, truth);
        });
        to
    }
}
