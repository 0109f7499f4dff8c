//! Count, sum and variance of numbers, with removal. Rolling features over labels need it: a label, such as a
//! chargeback, can be taken back after it has been aggregated.
//!
//! Subtracting in floating point can cancel: after 1e20 is added to 1 and removed again, a plain `f64` sum
//! is 0. So the sum is kept with twice the precision, and both it and the variance carry an estimate of their
//! error. A result that removals have made inaccurate is reported as unknown.

/// A result is unknown if its relative error may be greater than this.
const TOLERANCE: f64 = 1e-9;

/// The aggregates of some numbers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Moments {
    pub(super) count: f64,
    /// The sum in double-double arithmetic, so that a large number leaves no rounding error behind.
    sum: [f64; 2],
    /// A bound on the rounding error of `sum`. It is 0 unless the numbers span more than about 100 bits.
    sum_error: f64,
    /// The sum of squared differences from the mean.
    squares: f64,
    /// An estimate of the error that removals have left in `squares`.
    squares_error: f64,
    /// The number of removals. Without any, all results are as accurate as those of other windows.
    removals: f64,
    /// The maximum of the negated numbers. With `max` it detects equal numbers, whose variance is exactly 0.
    min: Maximum,
    max: Maximum,
}

/// An upper bound on some numbers, and the count of those that equal it. A removal does not lower the bound.
#[derive(Clone, Copy, Debug)]
struct Maximum(f64, f64);

impl Maximum {
    const EMPTY: Maximum = Maximum(f64::NEG_INFINITY, 0.0);

    fn merge(&mut self, other: Maximum) {
        if other.0 > self.0 {
            *self = other;
        } else if other.0 == self.0 {
            self.1 += other.1;
        }
    }

    fn remove(&mut self, number: f64) {
        if number == self.0 && self.1 > 0.0 {
            self.1 -= 1.0;
        }
    }
}

/// Knuth's TwoSum: the rounded sum, and its exact error.
fn two_sum(a: f64, b: f64) -> [f64; 2] {
    let sum = a + b;
    let from_b = sum - a;
    let error = if sum.is_finite() { (a - (sum - from_b)) + (b - from_b) } else { 0.0 };
    [sum, error]
}

impl Moments {
    pub(super) const EMPTY: Moments = Moments {
        count: 0.0,
        sum: [0.0; 2],
        sum_error: 0.0,
        squares: 0.0,
        squares_error: 0.0,
        removals: 0.0,
        min: Maximum::EMPTY,
        max: Maximum::EMPTY,
    };

    pub(super) fn of(number: f64) -> Self {
        Moments {
            count: 1.0,
            sum: [number, 0.0],
            min: Maximum(-number, 1.0),
            max: Maximum(number, 1.0),
            ..Moments::EMPTY
        }
    }

    pub(super) fn merge(&mut self, other: Moments) {
        if other.count == 0.0 {
            return;
        }

        // This needs the counts and the sums of both parts, so it comes before they are added up.
        self.squares += other.squares + self.squares_between(&other);

        self.count += other.count;
        for part in other.sum {
            if part != 0.0 {
                self.add_to_sum(part);
            }
        }
        self.sum_error += other.sum_error;
        self.squares_error += other.squares_error;
        self.removals += other.removals;
        self.min.merge(other.min);
        self.max.merge(other.max);
    }

    pub(super) fn remove(&mut self, number: f64) {
        if self.count <= 1.0 {
            *self = Moments::EMPTY;
            return;
        }

        self.count -= 1.0;
        self.removals += 1.0;
        self.add_to_sum(-number);

        // This undoes a merge of the remaining numbers with the removed one. The rounding error is in
        // proportion to the value before the subtraction.
        self.squares_error += 4.0 * f64::EPSILON * self.squares.abs();
        self.squares -= self.squares_between(&Moments::of(number));

        self.min.remove(-number);
        self.max.remove(number);
    }

    fn add_to_sum(&mut self, number: f64) {
        let [high, carry] = two_sum(self.sum[0], number);
        let [low, lost] = two_sum(self.sum[1], carry);
        self.sum = two_sum(high, low);
        self.sum_error += lost.abs();
    }

    /// The amount by which the `squares` of a union exceed those of its two parts, because their means differ
    /// (Chan, Golub and LeVeque, 1979).
    fn squares_between(&self, other: &Moments) -> f64 {
        let m = self.count;
        let n = other.count;
        let spread = self.sum[0] * n - other.sum[0] * m;
        if m > 0.0 { spread * spread / (m * n * (m + n)) } else { 0.0 }
    }

    /// Returns `value`, unless removals may have left it with too large an `error`.
    fn if_accurate(&self, value: f64, error: f64) -> Option<f64> {
        let is_accurate = self.removals == 0.0 || (value.is_finite() && error <= TOLERANCE * value.abs());
        is_accurate.then_some(value)
    }

    /// The sum; `None` if it is inaccurate.
    pub(super) fn sum(&self) -> Option<f64> {
        self.if_accurate(self.sum[0], self.sum_error)
    }

    /// The sample standard deviation of at least two numbers; `None` if it is inaccurate.
    pub(super) fn stddev(&self) -> Option<f64> {
        // The second field counts the numbers that equal the bound.
        let are_all_equal = self.min.1 == self.count || self.max.1 == self.count;
        if are_all_equal {
            return Some(0.0);
        }

        let squares = self.if_accurate(self.squares, self.squares_error)?;
        Some((squares / (self.count - 1.0)).sqrt())
    }

    pub(super) fn unpack(bytes: &[u8]) -> Self {
        let Some(fields) = bytes.as_chunks().0.first_chunk() else { return Moments::EMPTY };
        let [count, high, low, sum_error, squares, squares_error, removals, min, at_min, max, at_max] =
            fields.map(f64::from_le_bytes);
        let min = Maximum(min, at_min);
        let max = Maximum(max, at_max);
        Moments { count, sum: [high, low], sum_error, squares, squares_error, removals, min, max }
    }

    pub(super) fn pack(self) -> Vec<u8> {
        let Moments { count, sum: [high, low], sum_error, squares, squares_error, removals, min, max } = self;
        if count == 0.0 {
            return Vec::new();
        }

        let fields =
            [count, high, low, sum_error, squares, squares_error, removals, min.0, min.1, max.0, max.1];
        // CPUs differ in the sign of the NaN that infinities make, and replicas must store the same bytes.
        let canonical = fields.map(|field| if field.is_nan() { f64::NAN } else { field });
        canonical.map(f64::to_le_bytes).concat()
    }
}
