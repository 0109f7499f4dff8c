//! Compiles SQL conditions to register code. They become jumps where only the flow of control depends on
//! them, as in a rule or after `WHEN`, and otherwise values of three-valued logic.
//!
//! The code runs for a batch of rows, which are called lanes, and must give each the same result as the
//! interpreter. That includes *strict* code, in which a missing value, such as a late score, is a fault and
//! not a null. There, `AND` and `OR` defer the fault of an operand, because a later operand may still decide
//! the result. [`missing`](crate::expr::missing) has these rules.
//!
//! A method that computes a value writes it to the register `to`, and returns that register with the *class*
//! of the value, which is its representation.

use super::{
    assembler::Assembler,
    instruction::{Catch, Class, Instruction, Label, Operation, Orders, Register, Test},
    registers::to_bits,
};
use crate::expr::{
    Value,
    node::{Comparand, Comparison, Junction, Node},
};

impl Assembler {
    /// Jumps to `target` if the condition is true.
    pub(super) fn jump_if_true(&mut self, condition: &Node, target: Label) {
        self.branch(condition, true, true, target);
    }

    /// Jumps to `target` if the condition is false or null.
    pub(super) fn jump_unless_true(&mut self, condition: &Node, target: Label) {
        self.branch(condition, true, false, target);
    }

    /// Asks whether `node` has the value `truth`, and jumps to `target` if the answer is `jump_on`.
    ///
    /// Both flags are needed because of null, which has neither value: "is not true" differs from "is false".
    fn branch(&mut self, node: &Node, truth: bool, jump_on: bool, target: Label) {
        match node {
            Node::Not(operand) => self.branch(operand, !truth, jump_on, target),
            Node::And(operands) | Node::Or(operands) => self.block(|code, end| {
                // Each operand is asked the same question, and one of the two answers is decisive. A single
                // yes shows that `OR` is true, or that `AND` is false. A single no shows that `AND` is not
                // true, or that `OR` is not false.
                let decisive = matches!(node, Node::Or(_)) == truth;
                let when_decided = if decisive == jump_on { target } else { end };
                code.junction_operands(operands, end, |code, operand, _| {
                    code.branch(operand, truth, decisive, when_decided)
                });

                // No operand has decided, so the answer is the other one.
                if decisive != jump_on {
                    code.emit(Instruction::Jump(target));
                }
            }),
            _ if let Some(test) = self.threshold(node, truth) => {
                let test = test.gives(jump_on);
                if self.is_strict {
                    self.require_and_jump_if(test, target);
                } else {
                    self.jump_if(test, target);
                }
            }
            _ => self.scope(|code| {
                let value = code.value(node);
                code.jump_if(Test::is(value, truth).gives(jump_on), target);
            }),
        }
    }

    /// If `node` compares a primitive column with a constant, as the usual term of a rule does, returns the
    /// test that passes where it has the value `truth`. Such a term needs only one instruction.
    fn threshold(&self, node: &Node, truth: bool) -> Option<Test> {
        let Node::Compare { op, left, right } = node else { return None };
        let column = self.column(left)?;
        let Node::Constant(constant) = &**right else { return None };

        // The constant must have the representation of the column, and a float has none as an integer.
        let limit = match (column.class, constant) {
            (Class::Float, _) => constant.as_f64()?.to_bits(),
            (_, Value::Float(_)) => return None,
            _ => to_bits(constant.scalar())?,
        };
        Some(Test { of: column, limit, orders: Orders::of(*op, truth) })
    }

    /// Emits the operands of an `AND` or `OR` that ends at `end`. `emit_operand` gets each with the label
    /// after it, and must jump away the lanes for which that operand decides the result.
    fn junction_operands(
        &mut self,
        operands: &[Node],
        end: Label,
        mut emit_operand: impl FnMut(&mut Self, &Node, Label),
    ) {
        for operand in operands {
            self.block(|code, next| {
                if code.is_strict {
                    // A lane that faults goes on to the next operand. Its fault is kept under the name `end`.
                    code.catching(Catch::Defer(end), next, |code| emit_operand(code, operand, next));
                } else {
                    emit_operand(code, operand, next);
                }
            });
        }

        // Only the lanes that no operand has decided get here, so their deferred faults count.
        if self.is_strict {
            self.emit(Instruction::Rethrow(end));
        }
    }

    /// Computes the value of `AND` or `OR`.
    pub(super) fn junction(&mut self, to: Register, junction: Junction, operands: &[Node]) -> Register {
        // The result begins as the neutral value. A null operand overwrites it, and a decisive one also ends
        // the evaluation.
        let decisive = junction.decisive();
        let mut to = self.set(to, &Value::Bool(!decisive));
        self.block(|code, end| {
            code.junction_operands(operands, end, |code, operand, next| {
                let truth = code.value(operand);
                code.jump_if(Test::is(truth, !decisive), next);
                code.merge(&mut to, truth);
                code.jump_if(Test::is(truth, decisive), end);
            })
        });
        to
    }

    /// Evaluates the operands of `COALESCE`, `IN` or `BETWEEN` in order, until a lane passes `is_decided`.
    /// `take` emits the use of each operand: it gets the index, the value, and the label after the operand.
    ///
    /// In strict code, these operations are missing if any operand is. So a lane that is decided still
    /// evaluates the remaining operands, but does not use their values.
    pub(super) fn short_circuit(
        &mut self,
        operands: &[&Node],
        is_decided: Test,
        mut take: impl FnMut(&mut Self, usize, Register, Label),
    ) {
        // The last operand that a decided lane must check. A constant cannot be missing.
        let last_checked = if self.is_strict {
            operands.iter().rposition(|node| !matches!(node, Node::Constant(_)))
        } else {
            None
        };

        self.block(|code, end| {
            for (index, operand) in operands.iter().enumerate() {
                code.block(|code, next| {
                    let value = if index == 0 {
                        code.value(operand)
                    } else if last_checked.is_some_and(|last| index <= last) {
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

    /// Computes whether the value of `operand` passes a test, as for `IS NULL`. The result is never null.
    pub(super) fn passes(
        &mut self,
        to: Register,
        operand: &Node,
        test_of: impl FnOnce(Register) -> Test,
    ) -> Register {
        let test = test_of(self.value(operand));
        self.block(|code, end| {
            code.set(to, &Value::Bool(true));
            code.jump_if(test, end);
            code.set(to, &Value::Bool(false))
        })
    }

    /// Computes `NOT` of a condition. `condition` emits its code, and is offered a register for its value.
    pub(super) fn negated(
        &mut self,
        to: Register,
        condition: impl FnOnce(&mut Self, Register) -> Register,
    ) -> Register {
        // `NOT x` is `x = FALSE`, also for a null.
        let inner = self.register(Class::Null);
        let operands = [condition(self, inner), self.value(&Node::Constant(Value::Bool(false)))];
        self.compare(to, Comparison::Equal, operands)
    }

    /// Computes a condition such as `IN` that may be written with `NOT`.
    pub(super) fn negated_if(
        &mut self,
        is_negated: bool,
        to: Register,
        condition: impl FnOnce(&mut Self, Register) -> Register,
    ) -> Register {
        if is_negated { self.negated(to, condition) } else { condition(self, to) }
    }

    /// Compares two registers. An integer that is compared with a float is converted first.
    pub(super) fn compare(&mut self, to: Register, op: Comparison, operands: [Register; 2]) -> Register {
        let has_float = operands.iter().any(|operand| operand.class == Class::Float);
        let operands = if has_float { operands.map(|operand| self.float(operand)) } else { operands };
        self.assign(to, Class::Bool, Operation::Compare(op, operands))
    }

    /// Compares an operand with a comparand that has been evaluated to `value`. The result is in a new
    /// register.
    fn compare_with(
        &mut self,
        op: Comparison,
        operand: Register,
        comparand: &Comparand,
        value: Register,
    ) -> Register {
        // If the operand is a literal, it may have been converted to the type of this comparand.
        let operand = match comparand.literal.as_deref() {
            Some(literal) => self.value(&Node::Constant(literal.clone())),
            None => operand,
        };
        let to = self.register(Class::Bool);
        self.compare(to, op, [operand, value])
    }

    /// Jumps to `target` if `operand = comparand` is false or null.
    pub(super) fn jump_unless_equal(&mut self, operand: Register, comparand: &Comparand, target: Label) {
        let value = self.value(&comparand.node);
        let is_equal = self.compare_with(Comparison::Equal, operand, comparand, value);
        self.jump_if(Test::is(is_equal, true).gives(false), target);
    }

    /// Computes `operand IN (list)`. A list of constants takes a single instruction.
    pub(super) fn contained(&mut self, to: Register, operand: &Node, list: &[Comparand]) -> Register {
        let operand = self.value(operand);
        let integers: Option<Box<[i64]>> = list
            .iter()
            .map(|comparand| match comparand.node {
                Node::Constant(Value::Int(number)) if operand.class == Class::Int => Some(number),
                _ => None,
            })
            .collect();

        if let Some(mut integers) = integers {
            integers.sort_unstable();
            self.assign(to, Class::Bool, Operation::InIntegers(operand, integers))
        } else if list.iter().all(|comparand| matches!(comparand.node, Node::Constant(_))) {
            self.assign(to, Class::Bool, Operation::In(operand, list.into()))
        } else {
            self.comparisons(to, operand, list, Junction::Or, |_| Comparison::Equal)
        }
    }

    /// Computes `operand >= low AND operand <= high`.
    pub(super) fn between(&mut self, to: Register, operand: &Node, bounds: &[Comparand; 2]) -> Register {
        let operand = self.value(operand);
        self.comparisons(to, operand, bounds, Junction::And, |index| {
            [Comparison::GreaterOrEqual, Comparison::LessOrEqual][index]
        })
    }

    /// Compares one operand with each value of a list, and joins the results by `AND` or `OR`. `op` gives the
    /// comparison for each index of the list.
    fn comparisons(
        &mut self,
        to: Register,
        operand: Register,
        list: &[Comparand],
        junction: Junction,
        op: fn(usize) -> Comparison,
    ) -> Register {
        let decisive = junction.decisive();
        let mut to = self.set(to, &Value::Bool(!decisive));

        let nodes: Vec<&Node> = list.iter().map(|comparand| &comparand.node).collect();
        self.short_circuit(&nodes, Test::is(to, decisive), |code, index, value, next| {
            let truth = code.compare_with(op(index), operand, &list[index], value);
            code.jump_if(Test::is(truth, !decisive), next);
            code.merge(&mut to, truth);
        });
        to
    }
}
