//! A mailbox that senders drain themselves when its owner is idle.
//!
//! Flat combining (Hendler, Incze, Shavit, Tzafrir, SPAA 2010): a sender posts its messages, then tries to
//! lock the owner. If it succeeds, it handles all posted messages, including those of other senders. If it
//! fails, it returns, because the lock holder checks the mailbox again after unlocking. So a lone request is
//! handled on the sender's thread without a wake-up, and under load a batch consists of the messages that
//! arrived during the previous one.
//!
//! Senders on the same thread never contend, however: each would find the owner idle and handle a batch of
//! one. They can defer their messages ([`Combiner::defer`]) to a task that runs after all of them
//! ([`Combiner::run_deferred`]).

use parking_lot::Mutex;
use tokio::{sync::Notify, task::yield_now};

use super::clock::Clock;

/// A message handler, called by one thread at a time.
pub(super) trait Owner {
    /// The message type.
    type Message;

    /// Handles all of `messages`, in order, and leaves the vector empty.
    fn handle(&mut self, messages: &mut Vec<Self::Message>);
}

/// The approximate time for which one sender handles messages before it defers the rest, in microseconds.
/// Other work on its thread, including the node's heartbeats, waits meanwhile. A limit on the number of
/// messages would not do: it allowed stalls of 100 ms on slow CPUs.
const SLICE_US: u64 = 1_000;

/// A mailbox and its owner.
#[derive(Debug)]
pub(super) struct Combiner<O: Owner> {
    clock: Clock,
    mailbox: Mutex<Vec<O::Message>>,
    /// Signals that messages were deferred.
    deferred: Notify,
    owner: Mutex<Owned<O>>,
}

#[derive(Debug)]
struct Owned<O: Owner> {
    owner: O,
    /// Swapped with the mailbox, so that both keep their capacity.
    batch: Vec<O::Message>,
}

/// Drains the mailbox when it is dropped, which makes [`Combiner::post_grouped`] cancel-safe.
struct DrainOnDrop<'a, O: Owner>(&'a Combiner<O>);

impl<O: Owner> Drop for DrainOnDrop<'_, O> {
    fn drop(&mut self) {
        self.0.drain();
    }
}

impl<O: Owner> Combiner<O> {
    pub(super) fn new(owner: O, clock: Clock) -> Self {
        let owner = Mutex::new(Owned { owner, batch: Vec::new() });
        Combiner { clock, mailbox: Mutex::default(), deferred: Notify::new(), owner }
    }

    /// Posts one message, and drains the mailbox unless another thread is doing so.
    pub(super) fn post(&self, message: O::Message) {
        self.mailbox.lock().push(message);
        self.drain();
    }

    /// Posts one message without draining. [`Combiner::run_deferred`] handles it, unless another sender
    /// drains first.
    pub(super) fn defer(&self, message: O::Message) {
        self.mailbox.lock().push(message);
        self.deferred.notify_one();
    }

    /// Defers all of `messages`, and leaves the vector empty.
    pub(super) fn defer_all(&self, messages: &mut Vec<O::Message>) {
        self.enqueue(messages);
        self.deferred.notify_one();
    }

    /// Posts all of `messages` without draining, and leaves the vector empty. The caller must ensure that
    /// some thread calls [`Combiner::drain`].
    pub(super) fn enqueue(&self, messages: &mut Vec<O::Message>) {
        self.mailbox.lock().append(messages);
    }

    /// The number of messages that wait.
    pub(super) fn waiting(&self) -> usize {
        self.mailbox.lock().len()
    }

    /// Handles deferred messages forever. It first yields to all ready tasks, so that messages that arrive
    /// together form one batch.
    pub(super) async fn run_deferred(&self) {
        loop {
            self.deferred.notified().await;
            yield_now().await;
            self.drain();
        }
    }

    /// Posts all of `messages`, leaving the vector empty, and drains the mailbox unless another thread is
    /// doing so.
    pub(super) fn post_all(&self, messages: &mut Vec<O::Message>) {
        // A caller without messages must not break up a batch of deferred ones.
        if messages.is_empty() {
            return;
        }
        self.enqueue(messages);
        self.drain();
    }

    /// Like [`Combiner::post_all`], but yields before draining, so that other tasks of the thread can add
    /// their messages. The mailbox is drained even if the future is dropped at the yield.
    pub(super) async fn post_grouped(&self, messages: &mut Vec<O::Message>) {
        if messages.is_empty() {
            return;
        }
        self.enqueue(messages);
        let _drain = DrainOnDrop(self);
        yield_now().await;
    }

    /// Drains the mailbox unless another thread is doing so. Defers the messages that remain after
    /// [`SLICE_US`].
    pub(super) fn drain(&self) {
        let mut until_us = None;
        // Checked again after unlocking: a sender may have posted a message and found the owner locked.
        while !self.mailbox.lock().is_empty() {
            let Some(mut owned) = self.owner.try_lock() else { return };
            let Owned { owner, batch } = &mut *owned;
            while self.take(batch) {
                owner.handle(batch);

                let now_us = self.clock.mono_us();
                if now_us >= *until_us.get_or_insert(now_us + SLICE_US) {
                    // Unlock first, or the woken task would find the owner locked and sleep until the next
                    // message.
                    drop(owned);
                    self.deferred.notify_one();
                    return;
                }
            }
        }
    }

    /// Moves the mailbox's messages into `batch`. Returns false if there are none.
    fn take(&self, batch: &mut Vec<O::Message>) -> bool {
        std::mem::swap(&mut *self.mailbox.lock(), batch);
        !batch.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[derive(Default)]
    struct Sum {
        seen: Vec<u32>,
        batches: usize,
        done: Arc<std::sync::atomic::AtomicUsize>,
    }

    impl Owner for Sum {
        type Message = u32;

        fn handle(&mut self, messages: &mut Vec<u32>) {
            self.done.fetch_add(messages.len(), std::sync::atomic::Ordering::SeqCst);
            self.seen.append(messages);
            self.batches += 1;
        }
    }

    #[tokio::test]
    async fn no_message_is_left_behind_and_each_sender_keeps_its_order() {
        let sum = Sum::default();
        let done = sum.done.clone();
        let combiner = Arc::new(Combiner::new(sum, Clock::start()));
        let background = combiner.clone();
        let background = tokio::spawn(async move { background.run_deferred().await });

        let senders = (0..4).map(|sender| {
            let combiner = combiner.clone();
            std::thread::spawn(move || (0..10_000).for_each(|n| combiner.post(sender * 10_000 + n)))
        });
        for sender in senders.collect::<Vec<_>>() {
            sender.join().unwrap();
        }

        while done.load(std::sync::atomic::Ordering::SeqCst) < 40_000 {
            yield_now().await;
        }
        background.abort();

        let seen = &combiner.owner.lock().owner.seen;
        for sender in 0..4 {
            let own: Vec<u32> = seen.iter().copied().filter(|n| n / 10_000 == sender).collect();
            assert_eq!(own, (sender * 10_000..(sender + 1) * 10_000).collect::<Vec<u32>>());
        }
    }

    #[test]
    fn grouped_messages_are_one_batch_even_if_their_senders_go_away() {
        let combiner = Combiner::new(Sum::default(), Clock::start());
        let mut messages = [vec![1], vec![2]];
        let mut senders = messages.each_mut().map(|messages| Box::pin(combiner.post_grouped(messages)));
        let mut cx = std::task::Context::from_waker(std::task::Waker::noop());
        assert!(senders.iter_mut().all(|sender| sender.as_mut().poll(&mut cx).is_pending()));
        drop(senders);
        let sum = &combiner.owner.lock().owner;
        assert_eq!((&sum.seen[..], sum.batches), (&[1, 2][..], 1));
    }

    #[test]
    fn posting_no_messages_drains_nothing() {
        let combiner = Combiner::new(Sum::default(), Clock::start());
        combiner.defer(1);
        combiner.post_all(&mut Vec::new());
        assert_eq!(combiner.owner.lock().owner.batches, 0);
    }

    #[tokio::test]
    async fn what_several_tasks_leave_is_handled_at_once() {
        let combiner = Arc::new(Combiner::new(Sum::default(), Clock::start()));
        let background = combiner.clone();
        let background = tokio::spawn(async move { background.run_deferred().await });
        for round in 1..=3 {
            let mut senders = tokio::task::JoinSet::new();
            for n in 0..4 {
                let combiner = combiner.clone();
                senders.spawn(async move { combiner.defer(n) });
            }
            senders.join_all().await;
            while combiner.owner.lock().owner.seen.len() < 4 * round {
                yield_now().await;
            }
            assert_eq!(combiner.owner.lock().owner.batches, round);
        }
        background.abort();
    }
}
