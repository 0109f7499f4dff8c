//! Compromised merchants and late chargebacks, on top of the simulated payments.
//!
//! Fraud at a compromised merchant looks like any other payment of the card. Only the chargebacks of the
//! merchant's earlier payments reveal it, and they arrive days later.

use std::{collections::BTreeMap, ops::Range};

use super::{DAY_MS, Payment, Population, Simulator, draw::Draw, world::COUNTRIES};

/// The bounds of the duration of a compromise, in days.
const COMPROMISED_DAYS: Range<f64> = 14.0..35.0;
/// The longest time between two compromises of a merchant, in days.
const MAX_SAFE_DAYS: f64 = 500.0;
/// The share of a compromised merchant's payments that are fraud.
const FRAUD_SHARE: f64 = 0.9;

/// An endless stream of payments in order of time, each with the time of its chargeback if it is fraud.
#[derive(Clone, Debug)]
pub(crate) struct Chargebacks {
    payments: Simulator,
    draw: Draw,
    /// The current or next compromise of each merchant that has had a payment.
    compromises: BTreeMap<i32, Range<i64>>,
}

impl Chargebacks {
    /// Creates the stream for a seed. All cards belong to one country, so that even a few share their
    /// merchants.
    pub(crate) fn new(seed: u64, cards: usize) -> Chargebacks {
        let mut draw = Draw::new(!seed);
        let country = draw.below(COUNTRIES.len());
        let population = Population { cards: cards as u64, ..Population::FULL };
        let payments = Simulator::with_countries(population, seed, |_| country);
        Chargebacks { payments, draw, compromises: BTreeMap::new() }
    }

    fn is_compromised(&mut self, merchant: i32, now: i64) -> bool {
        let draw = &mut self.draw;
        // The first compromise may be in progress already.
        let first = || compromise_after(now - days(COMPROMISED_DAYS.end), draw);
        let compromise = self.compromises.entry(merchant).or_insert_with(first);
        while compromise.end <= now {
            *compromise = compromise_after(compromise.end, draw);
        }
        compromise.contains(&now)
    }
}

impl Iterator for Chargebacks {
    type Item = (Payment, Option<i64>);

    fn next(&mut self) -> Option<Self::Item> {
        let mut payment = self.payments.next()?;
        payment.is_fraud |=
            self.is_compromised(payment.merchant, payment.time) && self.draw.chance(FRAUD_SHARE);
        // The delay is at least a day, with a median of 3 days and a tail of up to 41.
        let chargeback = payment.is_fraud.then(|| payment.time + days(1.0 + 2.0 * self.draw.skewed()));
        Some((payment, chargeback))
    }
}

fn compromise_after(time: i64, draw: &mut Draw) -> Range<i64> {
    let start = time + days(draw.between(0.0, MAX_SAFE_DAYS));
    start..start + days(draw.between(COMPROMISED_DAYS.start, COMPROMISED_DAYS.end))
}

/// Converts days to milliseconds.
fn days(count: f64) -> i64 {
    (count * DAY_MS as f64) as i64
}
