//! Compiles the nodes of an expression tree to register code that computes their values.
//!
//! The code runs for a batch of rows, which are called lanes. Each method follows its counterpart in the
//! interpreter, [`eval`](crate::expr::eval), because a lane must get the same value or the same fault
//! (evaluation error) from both. In *strict* code, a missing value such as a late score is a fault and not a
//! null, and so is NaN.
//!
//! Most methods write their result to the register `to`. They return that register with its *class*, the
//! representation of the values in it, which is only known once the operands are compiled.

use std::mem;

use super::{
    assembler::Assembler,
    instruction::{Catch, Class, Instruction, Label, Operation, Register, Test},
};
use crate::expr::{
    cast::Target,
    function::Function,
    math::Math,
    node::{Comparand, Comparison, Junction, Node, Operator},
    text::Text,
    value::{Type, Value},
    vector::VectorFunction,
};

impl Assembler {
    /// Emits the code for a node. The result is in a new register, or in that of a column.
    pub(super) fn value(&mut self, node: &Node) -> Register {
        if let Some(column) = self.column(node) {
            if self.is_strict {
                self.emit(Instruction::Require(column));
            }
            return column;
        }

        // `to` is allocated first, so that it outlives the registers of the operands.
        let to = self.register(Class::Null);
        let result = self.scope(|code| code.operation(to, node));

        // Other nodes only pass on the value of an operand, which has been checked already.
        let can_make_nan =
            result.class == Class::Float && matches!(node, Node::Arithmetic { .. } | Node::Call { .. });
        if self.is_strict && can_make_nan {
            self.emit(Instruction::RejectNan(result));
        }
        result
    }

    /// Emits the code for any node but a primitive column.
    fn operation(&mut self, to: Register, node: &Node) -> Register {
        match node {
            Node::Constant(value) => self.set(to, value),
            Node::Key { declared: Some(kind) } => {
                self.leaf(to, Class::of(Type::of_key(Some(*kind)).kind()), node)
            }
            Node::Key { declared: None }
            | Node::Column(_)
            | Node::This
            | Node::Slot(_)
            | Node::Attached(_) => self.leaf(to, Class::Text, node),

            Node::Not(operand) => self.negated(to, |code, _| code.value(operand)),
            Node::And(operands) => self.junction(to, Junction::And, operands),
            Node::Or(operands) => self.junction(to, Junction::Or, operands),
            Node::IsNull { of: operand, negated } => {
                self.passes(to, operand, |register| Test::is_null(register).gives(!negated))
            }
            Node::Is { of: operand, value, negated } => {
                self.passes(to, operand, |register| Test::is(register, *value).gives(!negated))
            }
            Node::IsMissing(operand) => self.test_missing(to, operand),
            Node::Compare { op, left, right } if self.is_text_leaf(left) && self.is_text_leaf(right) => {
                let leaves = Box::new([(**left).clone(), (**right).clone()]);
                let operation = Operation::CompareLeaves { op: *op, leaves, is_strict: self.is_strict };
                self.assign(to, Class::Bool, operation)
            }
            Node::Compare { op, left, right } => {
                let operands = [self.value(left), self.value(right)];
                self.compare(to, *op, operands)
            }
            Node::In { of: operand, list, negated } => {
                self.negated_if(*negated, to, |code, to| code.contained(to, operand, list))
            }
            Node::Between { of: operand, bounds, negated } => {
                self.negated_if(*negated, to, |code, to| code.between(to, operand, bounds))
            }

            Node::Try(operand) => self.try_or_null(to, operand),
            Node::Case { branches, otherwise } => self.case(to, branches, otherwise, Self::jump_unless_true),
            Node::SimpleCase { of: operand, branches, otherwise } => {
                let operand = self.value(operand);
                self.case(to, branches, otherwise, |code, comparand, next| {
                    code.jump_unless_equal(operand, comparand, next)
                })
            }
            Node::Coalesce(operands) => self.coalesce(to, operands),
            Node::NullIf { of: operand, equals } => self.null_if(to, operand, &equals[0]),
            Node::Extreme { of: operands, greatest } => {
                self.extreme(to, operands, if *greatest { Comparison::Greater } else { Comparison::Less })
            }

            Node::Arithmetic { op, left, right, result } => self.arithmetic(to, *op, [left, right], *result),
            Node::Concat { of: parts, skips_nulls } => self.concat(to, parts, *skips_nulls),
            // Strict code takes the general way, which checks whether a column is missing.
            Node::Call {
                function: Function::Vector(VectorFunction::Distance(distance)),
                of: operands,
                ..
            } if !self.is_strict
                && let [left, right] = operands.as_slice()
                && operands.iter().all(|operand| matches!(operand, Node::Column(_) | Node::Constant(_))) =>
            {
                let leaves = Box::new([left.clone(), right.clone()]);
                self.assign(to, Class::Float, Operation::Distance(*distance, leaves))
            }
            Node::Call { function, of: arguments, result } => {
                self.call(to, function, arguments, Class::of(result.kind()))
            }
        }
    }

    /// Whether a node is a column or a constant that holds a text or bytes.
    fn is_text_leaf(&self, node: &Node) -> bool {
        match node {
            Node::Column(column) => self.text_columns.contains(column),
            other => matches!(other, Node::Constant(Value::Str(_) | Value::Bytes(_))),
        }
    }

    /// Lets the interpreter read a leaf that is not loaded into a register beforehand.
    fn leaf(&mut self, to: Register, class: Class, node: &Node) -> Register {
        self.assign(to, class, Operation::Leaf { node: node.clone().boxed(), is_strict: self.is_strict })
    }

    /// Converts an integer to a float, in a new register. Any other register is returned as it is.
    pub(super) fn float(&mut self, number: Register) -> Register {
        if number.class != Class::Int {
            return number;
        }
        let to = self.register(Class::Float);
        self.assign(to, Class::Float, Operation::ToFloat(number))
    }

    /// Plain arithmetic on integers or on floats has its own operation. The rest calls the interpreter's
    /// function for each lane.
    fn arithmetic(&mut self, to: Register, op: Operator, operands: [&Node; 2], result: Type) -> Register {
        let operands = operands.map(|operand| self.value(operand));
        let needs_rounding = matches!(result, Type::Single | Type::Decimal(_));
        let operation = match operands.map(|operand| operand.class) {
            [Class::Int, Class::Int] | [Class::Timestamp, Class::Timestamp] => {
                Operation::Integers(op, operands)
            }
            [left, right] if left.is_numeric() && right.is_numeric() && !needs_rounding => {
                Operation::Floats(op, operands.map(|operand| self.float(operand)))
            }
            _ => Operation::Arithmetic(op, operands, result),
        };
        self.assign(to, Class::of(result.kind()), operation)
    }

    /// Calls a function whose result has this class.
    fn call(&mut self, to: Register, function: &Function, arguments: &[Node], class: Class) -> Register {
        let arguments: Vec<Register> = arguments.iter().map(|argument| self.value(argument)).collect();
        if matches!(function, Function::Text(Text::Replace) | Function::Strftime(_)) {
            self.program.grows_texts = true;
        }

        // Functions of floats run directly on the registers. `ROUND(x, decimals)` cannot, because it must
        // round a decimal exactly.
        let is_of_floats =
            class == Class::Float && arguments.iter().all(|argument| argument.class.is_numeric());
        let operation = match (function, &arguments[..]) {
            (&Function::Math(math, _), &[x]) if is_of_floats => Operation::Math(math, self.float(x), None),
            (&Function::Math(math, _), &[x, y]) if is_of_floats && math != Math::Round => {
                Operation::Math(math, self.float(x), Some(self.float(y)))
            }
            (Function::Cast { to: Target::Float, .. }, &[x]) if x.class == Class::Int => {
                Operation::ToFloat(x)
            }
            _ => Operation::Call(Box::new((function.clone(), arguments))),
        };
        self.assign(to, class, operation)
    }

    /// `CONCAT`, which skips nulls, or `||`, which is null if a part is. Both evaluate all parts.
    fn concat(&mut self, to: Register, parts: &[Node], skips_nulls: bool) -> Register {
        self.program.grows_texts = true;
        let to = self.set(to, &Value::Str("".into()));
        let has_null = self.value(&Node::Constant(Value::Bool(false)));

        for part in parts {
            self.block(|code, next| {
                let part = code.value(part);
                code.assign(to, Class::Text, Operation::Append(part));
                if !skips_nulls {
                    code.jump_if(Test::is_null(part).gives(false), next);
                    code.set(has_null, &Value::Bool(true));
                }
            });
        }

        self.block(|code, end| {
            code.jump_if(Test::is(has_null, false), end);
            code.set(to, &Value::Null);
        });
        to
    }

    /// `MISSING(operand)`. The operand is compiled as strict code. A lane in which it is missing jumps to the
    /// end while the result is still true.
    fn test_missing(&mut self, to: Register, operand: &Node) -> Register {
        self.block(|code, end| {
            code.set(to, &Value::Bool(true));
            let was_strict = mem::replace(&mut code.is_strict, true);
            code.catching(Catch::Missing, end, |code| code.value(operand));
            code.is_strict = was_strict;
            code.set(to, &Value::Bool(false))
        })
    }

    /// `TRY(operand)`. A lane in which the operand fails jumps to the end while the result is still null.
    fn try_or_null(&mut self, to: Register, operand: &Node) -> Register {
        let mut to = self.set(to, &Value::Null);
        self.block(|code, end| {
            let value = code.catching(Catch::Values, end, |code| code.value(operand));
            code.merge(&mut to, value);
        });
        to
    }

    /// Either form of `CASE`. `skip_unless` emits the test after a `WHEN`, which jumps to the given label if
    /// the branch is not taken.
    fn case<T>(
        &mut self,
        mut to: Register,
        branches: &[(T, Node)],
        otherwise: &Node,
        skip_unless: impl Fn(&mut Self, &T, Label),
    ) -> Register {
        self.block(|code, end| {
            for (test, result) in branches {
                code.block(|code, next| {
                    skip_unless(code, test, next);
                    let value = code.value(result);
                    code.merge(&mut to, value);
                    code.emit(Instruction::Jump(end));
                });
            }

            let value = code.value(otherwise);
            code.merge(&mut to, value);
        });
        to
    }

    /// `COALESCE`: a lane is decided once its result is not null.
    fn coalesce(&mut self, to: Register, operands: &[Node]) -> Register {
        let mut to = self.set(to, &Value::Null);
        let operands: Vec<&Node> = operands.iter().collect();
        let is_decided = Test::is_null(to).gives(false);
        self.short_circuit(&operands, is_decided, |code, _, value, next| {
            code.jump_if(Test::is_null(value), next);
            code.merge(&mut to, value);
        });
        to
    }

    /// `NULLIF(operand, equals)`. A lane in which the two are equal jumps to the end while the result is
    /// still null.
    fn null_if(&mut self, to: Register, operand: &Node, equals: &Comparand) -> Register {
        let mut to = self.set(to, &Value::Null);
        let value = self.value(operand);
        self.block(|code, end| {
            code.block(|code, differs| {
                code.jump_unless_equal(value, equals, differs);
                code.emit(Instruction::Jump(end));
            });
            code.merge(&mut to, value);
        });
        to
    }

    /// `GREATEST` or `LEAST`. `to` holds the best value so far, and `is_better` compares a new one with it.
    fn extreme(&mut self, to: Register, operands: &[Node], is_better: Comparison) -> Register {
        let mut to = self.set(to, &Value::Null);
        for operand in operands {
            self.block(|code, next| {
                let value = code.value(operand);
                let truth = code.register(Class::Bool);
                code.jump_if(Test::is_null(value), next);

                // While `to` is still null, so is the comparison. Only false skips the value, so the first
                // one is always taken.
                code.compare(truth, is_better, [value, to]);
                code.jump_if(Test::is(truth, false), next);
                code.merge(&mut to, value);
            });
        }
        to
    }
}
