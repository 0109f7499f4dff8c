//! A mailbox that is drained by whoever finds its owner idle.
//!
//! Flat combining (Hendler, Incze, Shavit, Tzafrir, SPAA 2010): a sender posts its messages, then tries to become
//! the owner. Who succeeds handles everything posted, others' messages included; who fails leaves, because the
//! present owner looks again before it lets go. So a lone request is handled on the sender's own thread, with no
//! wake-up, and under load the batch is whatever arrived while the last one was handled.
//!
//! Senders that share a thread never meet, however: each would find the owner idle and handle its own message alone. They
//! leave it ([`Combiner::leave`]) to a task that comes after all of them ([`Combiner::attend`]).

use parking_lot::Mutex;
use tokio::{sync::Notify, task::yield_now};

use super::clock::Clock;

/// What handles messages; called by one thread at a time.
pub(super) trait Owner {
    /// One message.
    type Message;

    /// Handles all of `messages`, in order, and leaves the vector empty.
    fn handle(&mut self, messages: &mut Vec<Self::Message>);
}

/// For about so long one sender works for the others before it leaves the rest. What else its thread has to do waits
/// meanwhile, the node's beacons among it: counted in messages, this was a tenth of a second where processors are slow.
const TURN_US: u64 = 1_000;

/// A mailbox and its owner.
#[derive(Debug)]
pub(super) struct Combiner<O: Owner> {
    clock: Clock,
    mailbox: Mutex<Vec<O::Message>>,
    /// Messages were left.
    left: Notify,
    owner: Mutex<Owned<O>>,
}

#[derive(Debug)]
struct Owned<O: Owner> {
    owner: O,
    /// Swapped with the mailbox, so that both keep their capacity.
    batch: Vec<O::Message>,
}

struct DrainOnDrop<'a, O: Owner>(&'a Combiner<O>);

impl<O: Owner> Drop for DrainOnDrop<'_, O> {
    fn drop(&mut self) {
        self.0.drain();
    }
}

impl<O: Owner> Combiner<O> {
    pub(super) fn new(owner: O, clock: Clock) -> Self {
        let owner = Mutex::new(Owned { owner, batch: Vec::new() });
        Combiner { clock, mailbox: Mutex::default(), left: Notify::new(), owner }
    }

    /// Posts one message and handles what is there, unless somebody is already at it.
    pub(super) fn post(&self, message: O::Message) {
        self.mailbox.lock().push(message);
        self.drain();
    }

    /// Leaves one message to [`Combiner::attend`], or to whoever drains before.
    pub(super) fn leave(&self, message: O::Message) {
        self.mailbox.lock().push(message);
        self.left.notify_one();
    }

    /// Handles what is left here from now on: each time once all tasks that were ready have run, so that what arrived
    /// together is handled together.
    pub(super) async fn attend(&self) {
        loop {
            self.left.notified().await;
            yield_now().await;
            self.drain();
        }
    }

    /// Posts all of `messages`, leaving the vector empty, and handles what is there, unless somebody is at it.
    pub(super) fn post_all(&self, messages: &mut Vec<O::Message>) {
        // Whoever brings nothing is not to take what was left to be handled together.
        if messages.is_empty() {
            return;
        }
        self.mailbox.lock().append(messages);
        self.drain();
    }

    /// Like [`Combiner::post_all`], but yields before it handles them: other tasks of the thread add theirs meanwhile.
    /// They are handled even if the future is dropped there.
    pub(super) async fn post_grouped(&self, messages: &mut Vec<O::Message>) {
        if messages.is_empty() {
            return;
        }
        self.mailbox.lock().append(messages);
        let _drain = DrainOnDrop(self);
        yield_now().await;
    }

    /// Handles what is there, unless somebody is already at it. What comes after [`TURN_US`] is left.
    fn drain(&self) {
        let mut until_us = None;
        // Looked at again after the owner is released: a message posted in between found the owner busy.
        while !self.mailbox.lock().is_empty() {
            let Some(mut owned) = self.owner.try_lock() else { return };
            let Owned { owner, batch } = &mut *owned;
            while self.take(batch) {
                owner.handle(batch);
                let now_us = self.clock.mono_us();
                if now_us >= *until_us.get_or_insert(now_us + TURN_US) {
                    // Released first: who attends would find the owner busy, and wait for the next message.
                    drop(owned);
                    self.left.notify_one();
                    return;
                }
            }
        }
    }

    /// Takes what is there; false if that is nothing.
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
        let attending = combiner.clone();
        let attending = tokio::spawn(async move { attending.attend().await });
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
        attending.abort();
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
    fn who_brings_nothing_handles_nothing() {
        let combiner = Combiner::new(Sum::default(), Clock::start());
        combiner.leave(1);
        combiner.post_all(&mut Vec::new());
        assert_eq!(combiner.owner.lock().owner.batches, 0);
    }

    #[tokio::test]
    async fn what_several_tasks_leave_is_handled_at_once() {
        let combiner = Arc::new(Combiner::new(Sum::default(), Clock::start()));
        let attending = combiner.clone();
        let attending = tokio::spawn(async move { attending.attend().await });
        for round in 1..=3 {
            let mut senders = tokio::task::JoinSet::new();
            for n in 0..4 {
                let combiner = combiner.clone();
                senders.spawn(async move { combiner.leave(n) });
            }
            senders.join_all().await;
            while combiner.owner.lock().owner.seen.len() < 4 * round {
                yield_now().await;
            }
            assert_eq!(combiner.owner.lock().owner.batches, round);
        }
        attending.abort();
    }
}
