//! Extra flow control credits for rows that exceed a partition's own window.
//!
//! The feed of a partition, which sends its changed rows to a subscriber, may send only as many bytes as it
//! has credits for. Each partition has a small window of its own, so that short rows flow without a round
//! trip. A window for large rows in every partition would take too much memory. So a partition that lacks
//! credits borrows them from a pool that the whole subscription shares, in FIFO order. The subscriber's end
//! keeps that pool here. A loan is repaid when the rows arrive.

use std::collections::{BTreeMap, VecDeque};

use embergrid_types::PartitionId;

/// The maximum number of credits on loan at once, which stand for 512 KiB. A single row may exceed it.
const MAX_LENT: u32 = 2_048;

/// Credits that are lent to the partitions of one subscription.
#[derive(Debug, Default)]
pub(super) struct Loans {
    /// The credits that each partition has yet to repay.
    lent: BTreeMap<PartitionId, u32>,
    /// The sum of `lent`.
    total: u32,
    /// The requests that are not granted yet, oldest first.
    waiting: VecDeque<(PartitionId, u32)>,
}

impl Loans {
    /// Queues a partition's request for credits.
    pub(super) fn request(&mut self, partition: PartitionId, credits: u32) {
        self.waiting.push_back((partition, credits));
    }

    /// Grants the oldest request, if the pool allows. Returns the partition and its credits.
    pub(super) fn grant(&mut self) -> Option<(PartitionId, u32)> {
        let &(partition, credits) = self.waiting.front()?;

        // While nothing is lent, any request is granted. Otherwise a row that costs more than the whole pool
        // could never be sent.
        let total = self.total.saturating_add(credits);
        if self.total > 0 && total > MAX_LENT {
            return None;
        }

        self.waiting.pop_front();
        *self.lent.entry(partition).or_default() += credits;
        self.total = total;
        Some((partition, credits))
    }

    /// Repays a partition's loan from the credits that it has `used`. Returns the remainder, which is the
    /// partition's own.
    pub(super) fn repay(&mut self, partition: PartitionId, used: u32) -> u32 {
        let Some(lent) = self.lent.get_mut(&partition) else { return used };

        let repaid = used.min(*lent);
        *lent -= repaid;
        self.total -= repaid;
        if *lent == 0 {
            self.lent.remove(&partition);
        }
        used - repaid
    }

    /// Cancels the loan and the requests of a partition whose stream has ended, and will be opened again.
    pub(super) fn cancel(&mut self, partition: PartitionId) {
        self.total -= self.lent.remove(&partition).unwrap_or_default();
        self.waiting.retain(|(waiting, _)| *waiting != partition);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: PartitionId = PartitionId(1);
    const B: PartitionId = PartitionId(2);
    const C: PartitionId = PartitionId(3);

    #[test]
    fn partitions_are_lent_credits_in_turn_and_one_of_them_any_number() {
        let mut loans = Loans::default();
        for (partition, credits) in [(A, 3 * MAX_LENT), (B, MAX_LENT - 1), (C, 2)] {
            loans.request(partition, credits);
        }

        assert_eq!((loans.grant(), loans.grant()), (Some((A, 3 * MAX_LENT)), None));
        assert_eq!(loans.repay(A, 3 * MAX_LENT + 64), 64, "what is its own it gets back");
        assert_eq!((loans.grant(), loans.grant()), (Some((B, MAX_LENT - 1)), None));

        assert_eq!(loans.repay(C, 5), 5);
        loans.cancel(B);
        assert_eq!((loans.grant(), loans.grant()), (Some((C, 2)), None));
        assert_eq!((loans.repay(C, 1), loans.repay(C, 1), loans.repay(C, 1)), (0, 0, 1));
    }

    #[test]
    fn a_partition_that_is_gone_waits_no_more() {
        let mut loans = Loans::default();
        loans.request(A, 5);
        loans.cancel(A);
        assert_eq!(loans.grant(), None);
    }
}
