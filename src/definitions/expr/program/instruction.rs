//! The instruction set.

use std::cmp::Ordering;

use embergrid_base::row::Kind;

use crate::expr::{
    function::Function,
    math::Math,
    node::{Comparand, Comparison, Node, Operator},
    value::Type,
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
    /// A text, bytes or a vector.
    Text,
}

impl Class {
    pub(super) fn of(kind: Option<Kind>) -> Self {
        match kind {
            None => Class::Null,
            Some(Kind::Bool) => Class::Bool,
            Some(Kind::I32 | Kind::I64) => Class::Int,
            Some(Kind::Timestamp) => Class::Timestamp,
            Some(Kind::F32 | Kind::F64) => Class::Float,
            Some(Kind::Str | Kind::Bytes | Kind::Vector(_)) => Class::Text,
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

/// A register, and the class of the values that it has at this point of the code. The limits on columns and
/// on nesting keep the index small.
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
    /// Checks the schema, and spends the fixed steps of an expression.
    Begin(u64),
    Jump(Label),
    JumpIf(Test, Label),
    /// A `Require` of the tested column, and a `JumpIf`. `branch` is its index among the
    /// [`Branches`](super::Branches).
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
    /// Writes a register, or fails.
    Assign(Register, Operation),
}

/// The computation of a value.
#[derive(Clone, Debug)]
pub(super) enum Operation {
    Null,
    /// The bits of a primitive value.
    Constant(u64),
    /// The key, or a column or constant that is not primitive.
    Leaf {
        node: Box<Node>,
        is_strict: bool,
    },
    /// Consumes a text.
    Move(Register),
    ToFloat(Register),
    Integers(Operator, [Register; 2]),
    Floats(Operator, [Register; 2]),
    Math(Math, Register, Option<Register>),
    /// Arithmetic that rounds to this type, or checks the range of times.
    Arithmetic(Operator, [Register; 2], Type),
    Compare(Comparison, [Register; 2]),
    /// A comparison of columns and constants that are texts or bytes. It reads them where they are.
    CompareLeaves {
        op: Comparison,
        leaves: Box<[Node; 2]>,
        is_strict: bool,
    },
    /// `IN` of sorted integers.
    InIntegers(Register, Box<[i64]>),
    /// `IN` of any constants.
    In(Register, Box<[Comparand]>),
    /// Appends a text to the one in the target. It skips a null.
    Append(Register),
    /// Consumes the texts among the arguments.
    Call(Box<(Function, Vec<Register>)>),
}

/// A comparison of a register with a constant.
#[derive(Clone, Copy, Debug)]
pub(super) struct Test {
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

    /// Whether a value passes that is not null.
    #[inline(always)]
    pub(super) fn passes(&self, bits: u64) -> bool {
        match self.of.class {
            Class::Float => self.orders.has(f64::from_bits(bits), f64::from_bits(self.limit)),
            _ => self.orders.has(bits.cast_signed(), self.limit.cast_signed()),
        }
    }

    /// The test that passes where this one has the result `passes`.
    pub(super) fn gives(self, passes: bool) -> Self {
        Test { orders: Orders(if passes { self.orders.0 } else { !self.orders.0 }), ..self }
    }
}

/// A set of results of a comparison.
#[derive(Clone, Copy, Debug)]
pub(super) struct Orders(u8);

impl Orders {
    /// Null and NaN are neither at most nor at least anything.
    const UNORDERED: Orders = Orders(1);

    /// The orders for which a comparison has this truth value.
    pub(super) fn of(op: Comparison, truth: bool) -> Self {
        let all = [Ordering::Less, Ordering::Greater, Ordering::Equal].into_iter();
        Orders(
            all.filter(|order| op.holds(*order) == truth)
                .map(|order| 1 << Orders::bit(order, Ordering::Equal))
                .sum(),
        )
    }

    #[inline(always)]
    fn bit<T: PartialOrd>(left: T, right: T) -> u8 {
        u8::from(left <= right) + 2 * u8::from(left >= right)
    }

    /// Whether the order of two values is in the set.
    #[inline(always)]
    pub(super) fn has<T: PartialOrd>(self, left: T, right: T) -> bool {
        self.0 >> Orders::bit(left, right) & 1 == 1
    }

    /// Whether all three orders have the same result.
    pub(super) fn ignores_order(self) -> bool {
        matches!(self.0 & 0b1110, 0 | 0b1110)
    }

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
    /// The handler of the other faults.
    pub(super) outer: HandlerId,
}

/// The faults that a handler catches.
#[derive(Clone, Copy, Debug)]
pub(super) enum Catch {
    /// All. The fault is the lane's result.
    All,
    /// `Missing`, for the function of that name.
    Missing,
    /// Faults of values, for `TRY`.
    Values,
    /// Faults of values, in the lanes that pass the test: these evaluate an operand only to see whether it is
    /// missing.
    Skipped(Test),
    /// All but `Steps`. The fault is kept under this name, because a later operand of `AND` or `OR` may make
    /// it irrelevant.
    Defer(Label),
}
