//! The instruction set of the register programs to which expressions are compiled.
//!
//! A program runs over a batch of rows, which are called *lanes*, and a register holds one value for each
//! lane. The [`Class`] of a register is known when the program is compiled, so values carry no type tags. An
//! [`Instruction`] either assigns the result of an [`Operation`] to a register, or directs lanes: by a jump,
//! which always goes forward, or by raising a *fault* (an evaluation error), which sends a lane to a
//! [`Handler`].
//!
//! In *strict* code, such as that of rules, a missing value (one that should be there but could not be had)
//! raises the fault `Missing` instead of reading as null. NaN counts as missing.

use std::cmp::Ordering;

use embergrid_base::row::Kind;

use crate::expr::{
    function::Function,
    math::Math,
    node::{Comparand, Comparison, Node, Operator},
    value::Type,
    vector::Distance,
};

/// The representation of the values in a register.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Class {
    /// Always null.
    Null,
    Bool,
    Int,
    Timestamp,
    Float,
    /// A text, bytes, a vector or a list.
    Text,
}

impl Class {
    /// The class for a column type, where `None` is the type of `NULL`.
    pub(super) fn of(kind: Option<Kind>) -> Self {
        match kind {
            None => Class::Null,
            Some(Kind::Bool) => Class::Bool,
            Some(Kind::I32 | Kind::I64) => Class::Int,
            Some(Kind::Timestamp) => Class::Timestamp,
            Some(Kind::F32 | Kind::F64) => Class::Float,
            Some(Kind::Str | Kind::Bytes | Kind::Vector(_) | Kind::List(_)) => Class::Text,
        }
    }

    /// Whether the values are stored and compared as `i64`.
    pub(super) fn is_integral(self) -> bool {
        matches!(self, Class::Bool | Class::Int | Class::Timestamp)
    }

    pub(super) fn is_numeric(self) -> bool {
        matches!(self, Class::Int | Class::Float)
    }
}

/// A register, and the class of the values that it has at this point of the code. The index fits 16 bits,
/// because the number of columns and the nesting of expressions are limited.
#[derive(Clone, Copy, Debug)]
pub(super) struct Register {
    pub(super) index: u16,
    pub(super) class: Class,
}

/// The target of a jump.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Label(pub(super) u32);

/// One operation, for all lanes that reach it.
#[derive(Clone, Debug)]
#[repr(u8)]
pub(super) enum Instruction {
    /// Begins an expression: checks the schema of the rows, and spends this many steps from the budget that
    /// bounds the work for each.
    Begin(u64),
    Jump(Label),
    /// Jumps in the lanes that pass the test.
    JumpIf(Test, Label),
    /// A `Require` of the tested column and a `JumpIf` in one, which is the usual term of a rule. `branch` is
    /// its index among the [`Branches`](super::Branches).
    RequireAndJumpIf {
        test: Test,
        target: Label,
        branch: u32,
    },
    /// Raises `Missing` in the lanes whose column is missing.
    Require(Register),
    /// Raises `Missing` in the lanes whose float is NaN.
    RejectNan(Register),
    /// Raises the faults that were [deferred](Catch::Defer) under this name.
    Rethrow(Label),
    /// Writes the result of an operation to a register, or raises its fault.
    Assign(Register, Operation),
}

/// The computation of a value.
#[derive(Clone, Debug)]
pub(super) enum Operation {
    Null,
    /// The bits of a primitive value.
    Constant(u64),
    /// A leaf of the tree that the interpreter reads: the key, or a column or constant that is not primitive.
    Leaf {
        node: Box<Node>,
        is_strict: bool,
    },
    /// Copies a register. A text is moved out of it instead.
    Move(Register),
    /// Converts an integer to a float.
    ToFloat(Register),
    /// Checked arithmetic on integers.
    Integers(Operator, [Register; 2]),
    /// Arithmetic on floats of 64 bits, which cannot fail.
    Floats(Operator, [Register; 2]),
    /// A function of one or two floats.
    Math(Math, Register, Option<Register>),
    /// Any other arithmetic, with the type of its result: it rounds to that type, or checks the range of a
    /// time.
    Arithmetic(Operator, [Register; 2], Type),
    Compare(Comparison, [Register; 2]),
    /// A comparison of columns and constants that are texts or bytes. It reads them in place, without loading
    /// them into registers.
    CompareLeaves {
        op: Comparison,
        leaves: Box<[Node; 2]>,
        is_strict: bool,
    },
    /// The distance between vectors that are columns or constants. It reads them in place too.
    Distance(Distance, Box<[Node; 2]>),
    /// `IN` with a sorted list of integers.
    InIntegers(Register, Box<[i64]>),
    /// `IN` with a list of any constants.
    In(Register, Box<[Comparand]>),
    /// Appends a text to the one in the assigned register. It skips a null.
    Append(Register),
    /// Calls a function as the interpreter does. The texts among the arguments are moved out of their
    /// registers.
    Call(Box<(Function, Vec<Register>)>),
}

/// A comparison of a register with a constant.
#[derive(Clone, Copy, Debug)]
pub(super) struct Test {
    /// The register that is tested.
    pub(super) of: Register,
    /// The bits of the constant, in the class of the register.
    pub(super) limit: u64,
    /// The results for which the test passes.
    pub(super) orders: Orders,
}

impl Test {
    /// Passes for null and NaN.
    pub(super) fn is_null(of: Register) -> Self {
        Test { of, limit: 0, orders: Orders::UNORDERED }
    }

    /// Passes for a bool of this value.
    pub(super) fn is(of: Register, truth: bool) -> Self {
        Test { of, limit: truth.into(), orders: Orders::of(Comparison::Equal, true) }
    }

    /// Whether the value with these bits passes. The value must not be null.
    #[inline(always)]
    pub(super) fn passes(&self, bits: u64) -> bool {
        match self.of.class {
            Class::Float => self.orders.has(f64::from_bits(bits), f64::from_bits(self.limit)),
            _ => self.orders.has(bits.cast_signed(), self.limit.cast_signed()),
        }
    }

    /// The test that passes where this one has the result `passes`. So `gives(false)` is the negation, also
    /// for null.
    pub(super) fn gives(self, passes: bool) -> Self {
        let orders = if passes { self.orders } else { Orders(!self.orders.0) };
        Test { orders, ..self }
    }
}

/// A set of the possible results of comparing two values, with a bit for each: bit 0 for unordered, 1 for
/// less, 2 for greater and 3 for equal. Every comparison operator is such a set, so one piece of code
/// evaluates them all without a branch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Orders(u8);

impl Orders {
    /// The result for null and NaN, which are neither at most nor at least any value.
    const UNORDERED: Orders = Orders(1);

    /// The orders for which a comparison has the value `truth`. An unordered pair makes it null, and is never
    /// among them.
    pub(super) fn of(op: Comparison, truth: bool) -> Self {
        let mut bits = 0;
        for order in [Ordering::Less, Ordering::Greater, Ordering::Equal] {
            if op.holds(order) == truth {
                // `Less < Equal < Greater`, so `order` and `Equal` are a pair of values with that order.
                bits |= 1 << Orders::bit(order, Ordering::Equal);
            }
        }
        Orders(bits)
    }

    /// The index of the bit for the order of two values.
    #[inline(always)]
    fn bit<T: PartialOrd>(left: T, right: T) -> u8 {
        u8::from(left <= right) + 2 * u8::from(left >= right)
    }

    /// Whether the order of two values is in the set.
    #[inline(always)]
    pub(super) fn has<T: PartialOrd>(self, left: T, right: T) -> bool {
        (self.0 >> Orders::bit(left, right)) & 1 == 1
    }

    /// Whether the set has all or none of less, greater and equal, as that of a test for null does.
    pub(super) fn ignores_order(self) -> bool {
        matches!(self.0 & 0b1110, 0 | 0b1110)
    }

    /// Whether null and NaN are in the set.
    pub(super) fn has_unordered(self) -> bool {
        self.0 & Orders::UNORDERED.0 != 0
    }
}

/// An index into the handlers of a program.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct HandlerId(pub(super) u32);

/// An entry of the exception table.
#[derive(Clone, Copy, Debug)]
pub(super) struct Handler {
    pub(super) catch: Catch,
    /// The label at which a lane resumes after a caught fault.
    pub(super) resume: Label,
    /// The enclosing handler, which gets the faults that this one does not catch.
    pub(super) outer: HandlerId,
}

/// The faults that a handler catches.
#[derive(Clone, Copy, Debug)]
pub(super) enum Catch {
    /// Every fault. It becomes the lane's result.
    All,
    /// The fault `Missing`, for `MISSING(x)`.
    Missing,
    /// The faults that the values of a row cause, such as an overflow, for `TRY(x)`.
    Values,
    /// As `Values`, but only in the lanes that pass the test. These already know their result, and evaluate
    /// an operand only to see whether it is missing.
    Skipped(Test),
    /// Every fault but an exhausted step budget. The fault is kept for an [`Instruction::Rethrow`], with this
    /// label as its name, because a later operand of `AND` or `OR` may make it irrelevant.
    Defer(Label),
}
