//! The register file of a running program, which is the compiled form of SQL expressions. Each register has a
//! value for each *lane*, which is a row of the batch.
//!
//! A register is a run of 64-bit words: two masks with a bit for each lane, and then the bits of the value in
//! each lane. This covers the *primitive* values: bools, integers, timestamps and floats. All other values,
//! such as texts, are kept in a separate table. The words are `Cell`s, so that an instruction can write one
//! register while it reads others.
//!
//! The first registers hold the primitive columns that the program reads, which are loaded once for the
//! batch.

use std::{cell::Cell, mem};

use embergrid_base::row::Scalar;
use embergrid_types::Timestamp;

use super::{
    BatchRow, LaneMask, Program,
    instruction::{Class, Register, Test},
};
use crate::expr::Value;

/// The number of words of a register before its values: the masks `present` and `missing`.
const MASKS: usize = 2;

/// The registers for a batch of at most `LANES` rows.
pub(super) struct Registers<'a, const LANES: usize> {
    rows: usize,
    /// The fields of a [`RegisterRef`] for each register.
    words: Vec<Cell<u64>>,
    /// The values that are not primitive, by register and lane.
    texts: Vec<Value<'a>>,
    /// The index of the first register in `texts`. Those before it hold columns.
    first_text: usize,
}

/// A view of one register.
#[derive(Clone, Copy)]
pub(super) struct RegisterRef<'r> {
    /// The lanes that are not null.
    pub(super) present: &'r Cell<u64>,
    /// The lanes in which a column is missing: it should have a value that could not be had, or it is NaN. It
    /// is set only for columns, and only if the program has strict code, which tells missing values from
    /// nulls.
    pub(super) missing: &'r Cell<u64>,
    /// The bits of primitive values. Those of a null are arbitrary.
    pub(super) bits: &'r [Cell<u64>],
}

impl RegisterRef<'_> {
    /// The mask of the lanes whose bits satisfy a predicate. It includes null lanes whose arbitrary bits do.
    #[inline(always)]
    pub(super) fn select(self, predicate: impl Fn(u64) -> bool) -> u64 {
        self.bits.iter().rev().fold(0, |lanes, bits| lanes << 1 | u64::from(predicate(bits.get())))
    }

    /// The value in one lane, given the class of the register; `None` if it is not primitive.
    #[inline(always)]
    fn primitive(self, class: Class, lane: usize) -> Option<Scalar<'static>> {
        let bits = self.bits[lane].get();
        Some(match class {
            _ if !LaneMask(self.present.get()).contains(lane) => Scalar::Null,
            Class::Null => Scalar::Null,
            Class::Bool => Scalar::Bool(bits != 0),
            Class::Int => Scalar::I64(bits.cast_signed()),
            Class::Timestamp => Scalar::Timestamp(Timestamp(bits.cast_signed())),
            Class::Float => Scalar::F64(f64::from_bits(bits)),
            Class::Text => return None,
        })
    }

    /// The lanes with a float that is NaN.
    #[inline(always)]
    pub(super) fn nans(self) -> u64 {
        self.present.get() & self.select(|bits| f64::from_bits(bits).is_nan())
    }

    /// The lanes that pass a test of this register.
    #[inline(always)]
    pub(super) fn passing(self, test: Test) -> u64 {
        // A test for null has the same result for all values, so they need not be read. That does not hold
        // for floats, because NaN counts as null.
        let ignores_values = test.of.class != Class::Float && test.orders.ignores_order();
        let by_value = if ignores_values {
            if test.passes(0) { u64::MAX } else { 0 }
        } else {
            self.select(|bits| test.passes(bits))
        };

        let null_passes = test.orders.has_unordered();
        if null_passes { by_value | !self.present.get() } else { by_value & self.present.get() }
    }

    /// Overwrites all lanes with a function of two registers. The result is null where an operand is. The
    /// function also runs on the arbitrary bits of null lanes, so it must not fail.
    #[inline(always)]
    pub(super) fn combine(self, [left, right]: [RegisterRef<'_>; 2], function: impl Fn(u64, u64) -> u64) {
        self.present.set(left.present.get() & right.present.get());
        for ((result, left), right) in self.bits.iter().zip(left.bits).zip(right.bits) {
            result.set(function(left.get(), right.get()));
        }
    }

    /// Copies the bits of `lanes` from `present` into the register's mask, and leaves the other lanes alone.
    #[inline(always)]
    pub(super) fn set_present(self, lanes: LaneMask, present: u64) {
        self.present.update(|before| (before & !lanes.0) | (present & lanes.0));
    }
}

/// The values of one register in all lanes, for a loop over them.
#[derive(Clone, Copy)]
pub struct LaneValues<'r> {
    pub(super) class: Class,
    register: RegisterRef<'r>,
    /// The values by lane if they are not primitive, and otherwise empty.
    texts: &'r [Value<'r>],
}

impl<'r> LaneValues<'r> {
    /// The value in one lane.
    #[inline(always)]
    pub fn get(&self, lane: usize) -> Scalar<'r> {
        self.register.primitive(self.class, lane).unwrap_or_else(|| self.texts[lane].scalar())
    }

    /// The mask of the lanes in which a bool is true.
    pub(super) fn true_lanes(&self) -> u64 {
        self.register.present.get() & self.register.select(|bits| bits != 0)
    }
}

impl<'a, const LANES: usize> Registers<'a, LANES> {
    /// Allocates the registers of a program, and loads its primitive columns from the rows.
    #[inline]
    pub(super) fn load(program: &Program, rows: &[BatchRow<'a>]) -> Self {
        let mut texts = Vec::new();
        texts.resize_with(program.text_registers * rows.len(), || Value::Null);
        let words = vec![Cell::new(0); program.registers * (MASKS + rows.len())];
        let registers = Registers { rows: rows.len(), words, texts, first_text: program.columns.len() };
        // With one lane, this tells the compiler that there is exactly one row.
        let rows = &rows[..registers.rows()];

        // A missing value is usually null. It can be something else only in a row that has missing flags, so
        // `marked` collects the lanes of those rows.
        let mut marked = 0;
        if program.is_strict {
            for (lane, row) in rows.iter().enumerate() {
                if row.row.has_missing_flags() {
                    marked |= 1 << lane;
                }
            }
        }

        for (index, &(column, slot)) in (0..).zip(&program.columns) {
            let class = Class::of(Some(slot.kind()));
            let register = registers.get(Register { index, class });

            let mut nulls = 0;
            slot.scan(
                rows.iter().map(|row| row.cells).zip(register.bits.iter().enumerate()),
                #[inline(always)]
                |(lane, cell), value| match to_bits(value) {
                    Some(bits) => cell.set(bits),
                    None => nulls |= 1 << lane,
                },
            );
            register.present.set(!nulls);

            if program.is_strict {
                let mut missing = if class == Class::Float { register.nans() } else { 0 };
                for lane in LaneMask(nulls | marked) {
                    if rows[lane].row.lacks(column) {
                        missing |= 1 << lane;
                    }
                }
                register.missing.set(missing);
            }
        }
        registers
    }

    /// The number of rows. With one lane it is a constant, so the compiler can remove the loops over lanes.
    #[inline(always)]
    fn rows(&self) -> usize {
        if LANES == 1 { 1 } else { self.rows }
    }

    #[inline(always)]
    pub(super) fn get(&self, register: Register) -> RegisterRef<'_> {
        let start = usize::from(register.index) * (MASKS + self.rows());
        let (masks, bits) = self.words[start..start + MASKS + self.rows()].split_at(MASKS);
        RegisterRef { present: &masks[0], missing: &masks[1], bits }
    }

    /// The words of each register: `present`, `missing` and the value. It is valid only if `LANES` is 1.
    pub(super) fn of_one_lane(&self) -> &[[Cell<u64>; MASKS + 1]] {
        self.words.as_chunks().0
    }

    fn text_index(&self, register: Register, lane: usize) -> usize {
        (usize::from(register.index) - self.first_text) * self.rows() + lane
    }

    /// The value in one lane; `None` if it is not primitive.
    #[inline(always)]
    pub(super) fn primitive(&self, register: Register, lane: usize) -> Option<Scalar<'static>> {
        self.get(register).primitive(register.class, lane)
    }

    /// Borrows the values in all lanes.
    #[inline]
    pub(super) fn values(&self, register: Register) -> LaneValues<'_> {
        let texts = match register.class {
            Class::Text => &self.texts[self.text_index(register, 0)..][..self.rows()],
            _ => &[],
        };
        LaneValues { class: register.class, register: self.get(register), texts }
    }

    /// Borrows the value in one lane.
    #[inline(always)]
    pub(super) fn scalar(&self, register: Register, lane: usize) -> Scalar<'_> {
        self.primitive(register, lane).unwrap_or_else(|| self.texts[self.text_index(register, lane)].scalar())
    }

    /// The value in one lane. A text is moved out.
    #[inline]
    pub(super) fn take(&mut self, register: Register, lane: usize) -> Value<'a> {
        match self.primitive(register, lane) {
            Some(scalar) => Value::from(scalar),
            None => {
                let index = self.text_index(register, lane);
                mem::replace(&mut self.texts[index], Value::Null)
            }
        }
    }

    /// Sets the value in one lane. It must be null, or have the class of the register.
    #[inline]
    pub(super) fn set(&mut self, register: Register, lane: usize, value: Value<'a>) {
        let view = self.get(register);
        let scalar = value.scalar();
        view.set_present(LaneMask(1 << lane), u64::from(!scalar.is_null()) << lane);

        if register.class == Class::Text {
            let index = self.text_index(register, lane);
            self.texts[index] = value;
        } else {
            debug_assert!(
                [Class::Null, register.class].contains(&Class::of(scalar.kind())),
                "{value:?} in {register:?}"
            );
            view.bits[lane].set(to_bits(scalar).unwrap_or(0));
        }
    }
}

/// The bits of a primitive value: those of an `i64` or an `f64`. `None` for null and all other values.
#[inline(always)]
pub(super) fn to_bits(value: Scalar<'_>) -> Option<u64> {
    match value {
        Scalar::F32(_) | Scalar::F64(_) => value.as_f64().map(f64::to_bits),
        _ => value.as_i64().map(i64::cast_unsigned),
    }
}
