//! The sliding window of request numbers.
//!
//! The grid keeps the answer to each numbered write, so that a retry finds it. The session reports a
//! *watermark* below which it needs no answer any more, and limits how far its numbers may run ahead of that.

use std::collections::VecDeque;

/// The sliding window of a session's request numbers: allocates them from 1, and knows the lowest unanswered
/// one.
#[derive(Debug)]
pub(super) struct RequestNumbers {
    /// The lowest unanswered number; the next one, if all are answered.
    low: u64,
    /// Whether `low`, `low + 1`, .. are answered.
    answered: VecDeque<bool>,
}

impl RequestNumbers {
    pub(super) fn new() -> Self {
        RequestNumbers { low: 1, answered: VecDeque::new() }
    }

    /// The next number; `None` while the window of `max_outstanding` numbers is full.
    pub(super) fn allocate(&mut self, max_outstanding: u32) -> Option<u64> {
        if self.answered.len() >= max_outstanding as usize {
            return None;
        }
        self.answered.push_back(false);
        Some(self.low + self.answered.len() as u64 - 1)
    }

    /// Marks a number as answered, or as never to be sent again.
    pub(super) fn settle(&mut self, number: u64) {
        let at = number.checked_sub(self.low).and_then(|at| usize::try_from(at).ok());
        if let Some(answered) = at.and_then(|at| self.answered.get_mut(at)) {
            *answered = true;
        }

        while self.answered.front() == Some(&true) {
            self.answered.pop_front();
            self.low += 1;
        }
    }

    /// The watermark: all lower numbers are answered.
    pub(super) fn acknowledged_below(&self) -> u64 {
        self.low
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_unanswered_number_holds_back_the_window() {
        let mut numbers = RequestNumbers::new();
        assert_eq!(
            [numbers.allocate(3), numbers.allocate(3), numbers.allocate(3)],
            [Some(1), Some(2), Some(3)]
        );
        assert_eq!(numbers.allocate(3), None);
        numbers.settle(2);
        assert_eq!((numbers.acknowledged_below(), numbers.allocate(3)), (1, None));
        numbers.settle(1);
        assert_eq!((numbers.acknowledged_below(), numbers.allocate(3)), (3, Some(4)));
        numbers.settle(1);
        numbers.settle(99);
        numbers.settle(4);
        numbers.settle(3);
        assert_eq!((numbers.acknowledged_below(), numbers.allocate(3)), (5, Some(5)));
    }
}
