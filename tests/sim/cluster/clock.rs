//! The clocks of one machine: off by something, and faster or slower than true time.

use embergrid_types::{Now, Timestamp};

use crate::dice::Dice;

/// The time of day when a run begins.
const BIRTH_MS: i64 = 1_700_000_000_000;
/// How much faster or slower than true time a clock may go, in millionths: any two differ by less than 5 %.
const DRIFT: u64 = 24_000;

/// The time of day without leaps, which a node in holdover does not follow.
pub(crate) fn elapsed(now_us: u64) -> Timestamp {
    Timestamp(BIRTH_MS + (now_us / 1_000) as i64)
}

/// The clocks of one machine. They go on while it is paused or off.
pub(crate) struct Clock {
    ahead_us: u64,
    drift: i64,
    skew_ms: i64,
    leaps_ms: i64,
    /// The error of a wall clock that is plainly wrong.
    wrong_ms: i64,
}

impl Clock {
    pub(crate) fn new(dice: &mut Dice) -> Self {
        let most = DRIFT as i64;
        // Every other one is as wrong as it may be.
        let drift =
            if dice.percent(50) { dice.one_of(&[-most, most]) } else { dice.below(2 * DRIFT) as i64 - most };
        Clock {
            ahead_us: dice.below(5_000_000),
            drift,
            skew_ms: dice.below(100) as i64 - 50,
            leaps_ms: 0,
            wrong_ms: 0,
        }
    }

    /// The monotonic clock at a true time.
    pub(crate) fn mono_us(&self, now_us: u64) -> u64 {
        (self.ahead_us + now_us).saturating_add_signed(now_us as i64 * self.drift / 1_000_000)
    }

    /// When in true time the monotonic clock shows `mono_us`, or has passed it.
    pub(crate) fn true_us(&self, mono_us: u64) -> u64 {
        let shown = i128::from(mono_us.saturating_sub(self.ahead_us));
        let mut at_us = (shown * 1_000_000 / i128::from(1_000_000 + self.drift)) as u64;
        while self.mono_us(at_us) < mono_us {
            at_us += 1;
        }
        at_us
    }

    pub(crate) fn now(&self, now_us: u64) -> Now {
        let wall = Timestamp(self.right(now_us).0 + self.skew_ms + self.wrong_ms);
        Now { mono_us: self.mono_us(now_us), wall }
    }

    /// The time of day that a right clock shows.
    pub(crate) fn right(&self, now_us: u64) -> Timestamp {
        Timestamp(elapsed(now_us).0 + self.leaps_ms)
    }

    /// The wall clock steps far ahead or back, or is set right again. Returns its error.
    pub(crate) fn step(&mut self, dice: &mut Dice) -> i64 {
        self.wrong_ms = dice.one_of(&[0, 10_000, -10_000, 3_600_000, -3_600_000, 5_184_000_000, -BIRTH_MS]);
        self.wrong_ms
    }

    /// The time of day moves on for good, as if so much time had passed.
    pub(crate) fn leap(&mut self, ms: i64) {
        self.leaps_ms += ms;
    }

    /// Somebody sets the time of day.
    pub(crate) fn jump(&mut self, dice: &mut Dice) {
        self.skew_ms = dice.below(1_000) as i64 - 500;
    }
}
