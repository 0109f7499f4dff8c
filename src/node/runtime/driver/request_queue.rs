//! A queue of score requests that can be cancelled while they wait, as when their deadline passes.
//!
//! The queue is not notified of a cancellation. Its methods take a predicate `is_wanted`, and drop the
//! cancelled requests lazily.

use std::collections::VecDeque;

/// A shorter queue is not searched for cancelled requests.
const MIN_PURGE_LEN: usize = 1_024;

/// First in, first out, except under overload: once requests expire in the queue, the oldest of the others
/// would expire while they run, so the newest go first (*adaptive LIFO*: Maurer, "Fail at Scale", 2015).
pub(super) struct RequestQueue<T> {
    requests: VecDeque<T>,
    /// Whether requests are cancelled by deadlines.
    has_deadlines: bool,
    /// The length at which cancelled requests are removed. It bounds the queue to twice the requests that
    /// were wanted at one time.
    purge_len: usize,
}

impl<T> RequestQueue<T> {
    pub(super) fn new(has_deadlines: bool) -> Self {
        RequestQueue { requests: VecDeque::new(), has_deadlines, purge_len: MIN_PURGE_LEN }
    }

    /// The number of requests, with those that are cancelled and not removed yet.
    pub(super) fn len(&self) -> usize {
        self.requests.len()
    }

    pub(super) fn push(&mut self, request: T, is_wanted: impl Fn(&T) -> bool) {
        if self.requests.len() >= self.purge_len {
            self.requests.retain(is_wanted);
            self.purge_len = MIN_PURGE_LEN.max(2 * self.requests.len());
        }
        self.requests.push_back(request);
    }

    /// Takes the next requests that are still wanted, at most `max`, in the order of their arrival.
    pub(super) fn take(&mut self, max: usize, is_wanted: impl Fn(&T) -> bool) -> Vec<T> {
        let mut is_overloaded = false;
        while self.requests.pop_front_if(|request| !is_wanted(request)).is_some() {
            is_overloaded = self.has_deadlines;
        }

        let count = max.min(self.requests.len());
        let start = if is_overloaded { self.requests.len() - count } else { 0 };
        let mut taken: Vec<T> = if count == self.requests.len() {
            std::mem::take(&mut self.requests).into()
        } else {
            self.requests.drain(start..start + count).collect()
        };
        taken.retain(is_wanted);
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_requests_go_first_only_while_others_expire() {
        for (has_deadlines, after_cancellation) in [(true, [8, 9]), (false, [4, 5])] {
            let mut queue = RequestQueue::new(has_deadlines);
            (0..10).for_each(|request| queue.push(request, |_| true));
            assert_eq!(queue.take(3, |request| *request != 1), [0, 2]);
            assert_eq!(queue.take(2, |request| *request > 3), after_cancellation);
            assert_eq!(queue.len(), 4);
        }
    }

    #[test]
    fn cancelled_requests_do_not_pile_up_behind_a_wanted_one() {
        let mut queue = RequestQueue::new(false);
        (0..10_000).for_each(|request| queue.push(request, |request| *request == 0));
        assert!(queue.len() <= MIN_PURGE_LEN);
        assert_eq!(queue.take(1, |_| true), [0]);
    }
}
