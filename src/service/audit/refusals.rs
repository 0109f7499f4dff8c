//! PURE: counts refusals and failed actions until they are written.
//!
//! Clients can invent any number of names, so a token bucket limits the lines for each user and outcome. A
//! flood then neither rotates old entries away quickly, nor hides the lines of other users.

use std::collections::BTreeMap;

use super::Record;

/// The size of a bucket, in lines. Each write refills it by one.
const BURST: u32 = 100;

/// Refusals since the last write.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    counts: BTreeMap<Record, u64>,
    /// The tokens spent from each bucket, keyed by the bucket's overflow record.
    spent: BTreeMap<Record, u32>,
}

impl Refusals {
    pub(super) fn add(&mut self, mut refusal: Record) {
        if !self.counts.contains_key(&refusal) {
            let spent = self.spent.entry(refusal.others()).or_default();
            if *spent < BURST {
                *spent += 1;
            } else {
                refusal = refusal.others();
            }
        }
        *self.counts.entry(refusal).or_default() += 1;
    }

    /// Takes the refusals with their counts, and resets the counts.
    pub(super) fn take(&mut self) -> Vec<(Record, u64)> {
        self.spent.retain(|_, spent| {
            *spent -= 1;
            *spent > 0
        });
        std::mem::take(&mut self.counts).into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use embergrid_base::types::{Class, Error};

    fn refusal(user: &str, map: usize) -> Record {
        let error = Error::new(Class::Denied, "");
        Record::new(Some(user), None, "get", Some(format!("m{map}")), Some(&error))
    }

    #[test]
    fn equal_refusals_are_counted() {
        let mut refusals = Refusals::default();
        for _ in 0..7 {
            refusals.add(refusal("u", 0));
        }
        refusals.add(refusal("u", 1));
        assert_eq!(refusals.take(), [(refusal("u", 0), 7), (refusal("u", 1), 1)]);
        assert_eq!(refusals.take(), []);
    }

    #[test]
    fn a_flood_takes_two_lines_a_write_and_hides_no_other_user() {
        let mut refusals = Refusals::default();
        let mut flood = || {
            (0..1_000).for_each(|map| refusals.add(refusal("u", map)));
            refusals.add(refusal("v", 0));
            refusals.take()
        };
        assert_eq!(flood().len(), BURST as usize + 2);
        assert_eq!(flood(), [(refusal("u", 0), 1), (refusal("u", 0).others(), 999), (refusal("v", 0), 1)]);
    }
}
