//! The register file: for each register, a value in each lane.

use std::{cell::Cell, mem};

use embergrid_base::row::Scalar;
use embergrid_types::Timestamp;

use super::{
    BatchRow, LaneMask, Program,
    instruction::{Class, Register, Test},
};
use crate::expr::Value;

/// The words of a register before its values.
const MASKS: usize = 2;

/// The registers for a batch of at most `LANES` rows.
pub(super) struct Registers<'a, const LANES: usize> {
    rows: usize,
    /// The fields of a [`RegisterRef`] for each register.
    words: Vec<Cell<u64>>,
    /// The values that are not primitive, by register and lane.
    texts: Vec<Value<'a>>,
    first_text: usize,
}

/// One register.
#[derive(Clone, Copy)]
pub(super) struct RegisterRef<'r> {
    /// The lanes that are not null.
    pub(super) present: &'r Cell<u64>,
    /// The lanes in which a column is missing.
    pub(super) missing: &'r Cell<u64>,
    /// The bits of primitive values. Those of a null are arbitrary.
    pub(super) bits: &'r [Cell<u64>],
}

impl RegisterRef<'_> {
    /// The lanes whose bits satisfy a predicate.
    #[inline(always)]
    pub(super) fn select(self, predicate: impl Fn(u64) -> bool) -> u64 {
        self.bits.iter().rev().fold(0, |lanes, bits| lanes << 1 | u64::from(predicate(bits.get())))
    }

    /// The lanes with a float that is NaN.
    #[inline(always)]
    pub(super) fn nans(self) -> u64 {
        self.present.get() & self.select(|bits| f64::from_bits(bits).is_nan())
    }

    /// The lanes that pass a test of this register.
    #[inline(always)]
    pub(super) fn passing(self, test: Test) -> u64 {
        let values = match test.of.class != Class::Float && test.orders.ignores_order() {
            true => u64::from(test.passes(0)).wrapping_neg(),
            false => self.select(|bits| test.passes(bits)),
        };
        if test.orders.has_unordered() { values | !self.present.get() } else { values & self.present.get() }
    }

    /// Overwrites all lanes with a function that cannot fail, and is null if an operand is.
    #[inline(always)]
    pub(super) fn combine(self, [left, right]: [RegisterRef<'_>; 2], function: impl Fn(u64, u64) -> u64) {
        self.present.set(left.present.get() & right.present.get());
        for ((result, left), right) in self.bits.iter().zip(left.bits).zip(right.bits) {
            result.set(function(left.get(), right.get()));
        }
    }

    /// Sets which of some lanes are not null.
    #[inline(always)]
    pub(super) fn set_present(self, lanes: LaneMask, present: u64) {
        self.present.update(|before| before & !lanes.0 | present & lanes.0);
    }
}

impl<'a, const LANES: usize> Registers<'a, LANES> {
    /// Loads the primitive columns of a program.
    #[inline]
    pub(super) fn load(program: &Program, rows: &[BatchRow<'a>]) -> Self {
        let mut texts = Vec::new();
        texts.resize_with(program.text_registers * rows.len(), || Value::Null);
        let words = vec![Cell::new(0); program.registers * (MASKS + rows.len())];
        let registers = Registers { rows: rows.len(), words, texts, first_text: program.columns.len() };
        let rows = &rows[..registers.rows()];
        let marked = program
            .is_strict
            .then(|| rows.iter().rev().fold(0, |lanes, row| lanes << 1 | u64::from(row.row.has_marks())));
        for (index, &(column, slot)) in (0..).zip(&program.columns) {
            let class = Class::of(Some(slot.kind()));
            let vector = registers.get(Register { index, class });
            let mut nulls = 0;
            slot.scan(
                rows.iter().map(|row| row.cells).zip(vector.bits.iter().enumerate()),
                #[inline(always)]
                |(lane, cell), value| match to_bits(value) {
                    Some(bits) => cell.set(bits),
                    None => nulls |= 1 << lane,
                },
            );
            vector.present.set(!nulls);
            if let Some(marked) = marked {
                let lacking = LaneMask(nulls | marked).filter(|lane| rows[*lane].row.lacks(column));
                vector.missing.set(
                    lacking.fold(if class == Class::Float { vector.nans() } else { 0 }, |lanes, lane| {
                        lanes | 1 << lane
                    }),
                );
            }
        }
        registers
    }

    /// The number of rows, as a constant where that is possible.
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

    /// The words of each register, if `LANES` is 1.
    pub(super) fn of_one_lane(&self) -> &[[Cell<u64>; MASKS + 1]] {
        self.words.as_chunks().0
    }

    fn text_index(&self, register: Register, lane: usize) -> usize {
        (usize::from(register.index) - self.first_text) * self.rows() + lane
    }

    /// The value in one lane; `None` for a text, bytes or a vector.
    #[inline(always)]
    pub(super) fn primitive(&self, register: Register, lane: usize) -> Option<Scalar<'static>> {
        let vector = self.get(register);
        let bits = vector.bits[lane].get();
        Some(match register.class {
            _ if !LaneMask(vector.present.get()).contains(lane) => Scalar::Null,
            Class::Null => Scalar::Null,
            Class::Bool => Scalar::Bool(bits != 0),
            Class::Int => Scalar::I64(bits.cast_signed()),
            Class::Timestamp => Scalar::Timestamp(Timestamp(bits.cast_signed())),
            Class::Float => Scalar::F64(f64::from_bits(bits)),
            Class::Text => return None,
        })
    }

    /// Borrows the value in one lane.
    #[inline(always)]
    pub(super) fn scalar(&self, register: Register, lane: usize) -> Scalar<'_> {
        self.primitive(register, lane).unwrap_or_else(|| self.texts[self.text_index(register, lane)].scalar())
    }

    /// The value in one lane. A text is moved out.
    #[inline]
    pub(super) fn take(&mut self, register: Register, lane: usize) -> Value<'a> {
        self.primitive(register, lane).map_or_else(
            || {
                let index = self.text_index(register, lane);
                mem::replace(&mut self.texts[index], Value::Null)
            },
            Value::from,
        )
    }

    #[inline]
    pub(super) fn set(&mut self, register: Register, lane: usize, value: Value<'a>) {
        let vector = self.get(register);
        let scalar = value.scalar();
        vector.set_present(LaneMask(1 << lane), u64::from(!scalar.is_null()) << lane);
        if register.class == Class::Text {
            let index = self.text_index(register, lane);
            self.texts[index] = value;
        } else {
            debug_assert!(
                [Class::Null, register.class].contains(&Class::of(scalar.kind())),
                "{value:?} in {register:?}"
            );
            vector.bits[lane].set(to_bits(scalar).unwrap_or(0));
        }
    }
}

/// The bits of a primitive value: those of an `i64` or an `f64`.
#[inline(always)]
pub(super) fn to_bits(value: Scalar<'_>) -> Option<u64> {
    match value {
        Scalar::F32(_) | Scalar::F64(_) => value.as_f64().map(f64::to_bits),
        _ => value.as_i64().map(i64::cast_unsigned),
    }
}
