//! PURE: refusals, counted until they are written.

use std::collections::BTreeMap;

use super::Record;

/// The most different refusals between two writes. Clients choose names, and may make up new ones for ever.
const MAX_DISTINCT: usize = 100;

/// Refusals since the last write.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    counts: BTreeMap<Record, u64>,
    /// Further ones, which are only counted.
    others: u64,
}

impl Refusals {
    pub(super) fn add(&mut self, refusal: Record) {
        if let Some(count) = self.counts.get_mut(&refusal) {
            *count += 1;
        } else if self.counts.len() < MAX_DISTINCT {
            self.counts.insert(refusal, 1);
        } else {
            self.others += 1;
        }
    }

    /// The refusals with their counts, which begin anew.
    pub(super) fn take(&mut self) -> Vec<(Record, u64)> {
        let Refusals { counts, others } = std::mem::take(self);
        let others = (others > 0).then(|| (Record::others(), others));
        counts.into_iter().chain(others).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use embergrid_base::types::{Class, Error};

    fn refusal(map: usize) -> Record {
        let error = Error::new(Class::Denied, "");
        Record::new(Some("u"), None, "get", Some(format!("m{map}")), Some(&error))
    }

    #[test]
    fn equal_refusals_are_counted_and_strange_ones_take_no_room() {
        let mut refusals = Refusals::default();
        for _ in 0..7 {
            refusals.add(refusal(0));
        }
        refusals.add(refusal(1));
        assert_eq!(refusals.take(), [(refusal(0), 7), (refusal(1), 1)]);
        assert_eq!(refusals.take(), []);
        (0..1_000).for_each(|map| refusals.add(refusal(map)));
        let taken = refusals.take();
        assert_eq!((taken.len(), taken.last()), (MAX_DISTINCT + 1, Some(&(Record::others(), 900))));
    }
}
