//! Simulated card payments whose distribution does not change with time.
//!
//! In the plain simulation every card grows older and its rolling features accumulate history for 90 days,
//! which is real drift. Here each card is replaced after [`LIFETIME_DAYS`], at staggered times, so after that
//! period there are always as many new cards as old ones.

use super::{DAY_MS, Payment, Population, START, Simulator};

/// The days for which a card is used.
pub(crate) const LIFETIME_DAYS: u64 = 14;

/// An endless stream of payments in order of time, with cards such as `card-00017-3`.
pub(crate) fn with_renewals(population: Population, seed: u64) -> impl Iterator<Item = Payment> {
    const LIFETIME_MS: i64 = LIFETIME_DAYS as i64 * DAY_MS;
    Simulator::of(population, seed).map(|payment| {
        // The day of issue is random, so it spreads the renewals evenly.
        let renewals = (payment.time - START + payment.issued.rem_euclid(LIFETIME_MS)) / LIFETIME_MS;
        Payment {
            card: format!("{}-{renewals}", payment.card),
            issued: payment.issued + renewals * LIFETIME_MS,
            ..payment
        }
    })
}
