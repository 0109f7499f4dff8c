//! Compiles the nodes that compute values. Each function follows its counterpart in
//! [`eval`](crate::expr::eval).

use std::mem;

use super::{
    assembler::Assembler,
    instruction::{Catch, Class, Instruction, Label, Operation, Register, Test},
};
use crate::expr::{
    cast::Target,
    function::Function,
    math::Math,
    node::{Comparand, Comparison, Node, Operator},
    text::Text,
    value::{Type, Value},
};

impl Assembler {
    /// Evaluates a node. The result is in a new register, or in that of a column.
    pub(super) fn value(&mut self, node: &Node) -> Register {
        if let Some(column) = self.column(node) {
            if self.is_strict {
                self.emit(Instruction::Require(column));
            }
            return column;
        }
        let to = self.register(Class::Null);
        let result = self.scope(|code| code.operation(to, node));
        if self.is_strict
            && result.class == Class::Float
            && matches!(node, Node::Arithmetic { .. } | Node::Call { .. })
        {
            self.emit(Instruction::RejectNan(result));
        }
        result
    }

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
            Node::Not(of) => self.negated_if(true, to, |code, _| code.value(of)),
            Node::And(of) => self.junction(to, of, false),
            Node::Or(of) => self.junction(to, of, true),
            Node::IsNull { of, negated } => self.tested(to, of, |of| Test::is_null(of).gives(!negated)),
            Node::Is { of, value, negated } => self.tested(to, of, |of| Test::is(of, *value).gives(!negated)),
            Node::IsMissing(of) => self.missing(to, of),
            Node::Try(of) => self.attempt(to, of),
            Node::Compare { op, left, right } if self.is_text_leaf(left) && self.is_text_leaf(right) => {
                let leaves = Box::new([(**left).clone(), (**right).clone()]);
                self.assign(
                    to,
                    Class::Bool,
                    Operation::CompareLeaves { op: *op, leaves, is_strict: self.is_strict },
                )
            }
            Node::Compare { op, left, right } => {
                let operands = [self.value(left), self.value(right)];
                self.compare(to, *op, operands)
            }
            Node::In { of, list, negated } => {
                self.negated_if(*negated, to, |code, to| code.contained(to, of, list))
            }
            Node::Between { of, bounds, negated } => {
                self.negated_if(*negated, to, |code, to| code.between(to, of, bounds))
            }
            Node::Arithmetic { op, left, right, result } => self.arithmetic(to, *op, [left, right], *result),
            Node::Concat { of, skips_nulls } => self.concat(to, of, *skips_nulls),
            Node::Case { branches, otherwise } => {
                self.case(to, branches, otherwise, |code, condition, next| {
                    code.branch(condition, true, false, next)
                })
            }
            Node::SimpleCase { of, branches, otherwise } => {
                let of = self.value(of);
                self.case(to, branches, otherwise, |code, comparand, next| {
                    code.jump_unless_equal(of, comparand, next)
                })
            }
            Node::Coalesce(of) => self.first_value(to, of),
            Node::NullIf { of, equals } => self.null_if(to, of, &equals[0]),
            Node::Extreme { of, greatest } => {
                self.extreme(to, of, if *greatest { Comparison::Greater } else { Comparison::Less })
            }
            Node::Call { function, of, result } => self.call(to, function, of, Class::of(result.kind())),
        }
    }

    fn is_text_leaf(&self, node: &Node) -> bool {
        matches!(node, Node::Column(_) | Node::Constant(Value::Str(_) | Value::Bytes(_)))
            && self.column(node).is_none()
    }

    fn leaf(&mut self, to: Register, class: Class, node: &Node) -> Register {
        self.assign(to, class, Operation::Leaf { node: node.clone().boxed(), is_strict: self.is_strict })
    }

    /// A number as a float.
    pub(super) fn float(&mut self, of: Register) -> Register {
        if of.class != Class::Int {
            return of;
        }
        let to = self.register(Class::Float);
        self.assign(to, Class::Float, Operation::ToFloat(of))
    }

    fn arithmetic(&mut self, to: Register, op: Operator, operands: [&Node; 2], result: Type) -> Register {
        let operands = operands.map(|operand| self.value(operand));
        let operation = match operands.map(|operand| operand.class) {
            [Class::Int, Class::Int] | [Class::Timestamp, Class::Timestamp] => {
                Operation::Integers(op, operands)
            }
            [left, right]
                if left.is_numeric()
                    && right.is_numeric()
                    && !matches!(result, Type::Single | Type::Decimal(_)) =>
            {
                Operation::Floats(op, operands.map(|operand| self.float(operand)))
            }
            _ => Operation::Arithmetic(op, operands, result),
        };
        self.assign(to, Class::of(result.kind()), operation)
    }

    fn call(&mut self, to: Register, function: &Function, of: &[Node], class: Class) -> Register {
        let arguments = Vec::from_iter(of.iter().map(|argument| self.value(argument)));
        let is_of_floats =
            class == Class::Float && arguments.iter().all(|argument| argument.class.is_numeric());
        self.program.grows_texts |= matches!(function, Function::Text(Text::Replace) | Function::Strftime(_));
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

    fn concat(&mut self, to: Register, of: &[Node], skips_nulls: bool) -> Register {
        self.program.grows_texts = true;
        let to = self.set(to, &Value::Str("".into()));
        let is_null = self.value(&Node::Constant(Value::Bool(false)));
        for part in of {
            self.block(|code, next| {
                let part = code.value(part);
                code.assign(to, Class::Text, Operation::Append(part));
                if !skips_nulls {
                    code.jump_if(Test::is_null(part).gives(false), next);
                    code.set(is_null, &Value::Bool(true));
                }
            });
        }
        self.block(|code, end| {
            code.jump_if(Test::is(is_null, false), end);
            code.set(to, &Value::Null);
        });
        to
    }

    fn missing(&mut self, to: Register, of: &Node) -> Register {
        self.block(|code, end| {
            code.set(to, &Value::Bool(true));
            let was_strict = mem::replace(&mut code.is_strict, true);
            code.catching(Catch::Missing, end, |code| code.value(of));
            code.is_strict = was_strict;
            code.set(to, &Value::Bool(false))
        })
    }

    /// `TRY`.
    fn attempt(&mut self, to: Register, of: &Node) -> Register {
        let mut to = self.set(to, &Value::Null);
        self.block(|code, end| {
            let value = code.catching(Catch::Values, end, |code| code.value(of));
            code.merge(&mut to, value);
        });
        to
    }

    /// `skip` emits the test of a branch, which jumps to a label if the branch is not taken.
    fn case<T>(
        &mut self,
        mut to: Register,
        branches: &[(T, Node)],
        otherwise: &Node,
        skip: impl Fn(&mut Self, &T, Label),
    ) -> Register {
        self.block(|code, end| {
            for (test, result) in branches {
                code.block(|code, next| {
                    skip(code, test, next);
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

    fn first_value(&mut self, to: Register, of: &[Node]) -> Register {
        let mut to = self.set(to, &Value::Null);
        self.short_circuit(&Vec::from_iter(of), Test::is_null(to).gives(false), |code, _, value, next| {
            code.jump_if(Test::is_null(value), next);
            code.merge(&mut to, value);
        });
        to
    }

    fn null_if(&mut self, to: Register, of: &Node, equals: &Comparand) -> Register {
        let mut to = self.set(to, &Value::Null);
        let value = self.value(of);
        self.block(|code, end| {
            code.block(|code, differs| {
                code.jump_unless_equal(value, equals, differs);
                code.emit(Instruction::Jump(end));
            });
            code.merge(&mut to, value);
        });
        to
    }

    fn extreme(&mut self, to: Register, of: &[Node], is_better: Comparison) -> Register {
        let mut to = self.set(to, &Value::Null);
        for node in of {
            self.block(|code, next| {
                let value = code.value(node);
                let truth = code.register(Class::Bool);
                code.jump_if(Test::is_null(value), next);
                // The comparison is null until a value is found.
                code.compare(truth, is_better, [value, to]);
                code.jump_if(Test::is(truth, false), next);
                code.merge(&mut to, value);
            });
        }
        to
    }
}
