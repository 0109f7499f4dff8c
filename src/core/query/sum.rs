//! The sums of `sum` and `avg` in a query.
//!
//! The order of the terms differs from one run of a query to the next. A plain sum of integers could then
//! overflow in one run and not in another, and one of floats would round differently. These sums hardly
//! depend on the order.

use serde::{Deserialize, Serialize};

/// An exact sum of integers: `wraps` * 2^64 + `low`. Only the total can overflow.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct IntSum {
    low: i64,
    /// The number of times that `low` has wrapped upwards, minus those that it has wrapped downwards.
    wraps: i64,
}

impl IntSum {
    pub(super) fn add(&mut self, term: i64) {
        let (low, has_wrapped) = self.low.overflowing_add(term);
        self.low = low;
        if has_wrapped {
            self.wraps += term.signum();
        }
    }

    pub(super) fn merge(&mut self, other: IntSum) {
        self.add(other.low);
        self.wraps += other.wraps;
    }

    pub(super) fn total(self) -> i128 {
        (i128::from(self.wraps) << 64) + i128::from(self.low)
    }
}

/// Compensated summation: `Sum2` of Ogita, Rump and Oishi, "Accurate Sum and Dot Product", 2005.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct FloatSum {
    sum: f64,
    /// The sum of the rounding errors of all additions.
    error: f64,
}

impl FloatSum {
    pub(super) fn add(&mut self, term: f64) {
        // Knuth's TwoSum: the two differences are exactly what rounding has lost of each operand.
        let sum = self.sum + term;
        let added = sum - self.sum;
        self.error += (self.sum - (sum - added)) + (term - added);
        self.sum = sum;
    }

    pub(super) fn merge(&mut self, other: FloatSum) {
        self.add(other.sum);
        self.error += other.error;
    }

    pub(super) fn total(self) -> f64 {
        // An infinite term makes the error NaN, which must not turn an infinite sum into NaN.
        if self.error.is_finite() { self.sum + self.error } else { self.sum }
    }
}
