//! The mailboxes of a node's workers, and the rule by which the worker threads run them.
//!
//! A *worker* is a state machine that owns some of the node's partitions. It handles its messages in batches,
//! its *ticks*. A tick has a high fixed cost: a run of each model, a write to the log, and a message to each
//! backup node. So the aim is to share each tick among as many requests as possible, without a timer that
//! would delay a lone request.
//!
//! # Group commit
//! Posting a message only puts it into the worker's mailbox. The tick begins when the thread has read all its
//! ready sockets, so the writes of all connections and protocols, and the messages of other nodes, share it. A
//! client that brings a [full batch](FULL_BATCH) by itself does not wait for others.
//!
//! # Threads
//! Each worker has a *worker thread*, a single-threaded runtime that also serves client connections and the
//! worker's TCP links. So a replicated write is read, executed, replicated and answered without waking another
//! thread. Any worker thread may run any worker, under the worker's lock: a few writes are cheaper to execute
//! than to hand over (*flat combining*: Hendler, Incze, Shavit and Tzafrir, SPAA 2010). All other threads only
//! post messages, and wake the worker's own thread.
//!
//! # Background work
//! The batches of jobs, and the requests for snapshots, wait in a queue of their own, of which each tick takes
//! one. So however many of them are queued, a live write shares its tick with at most one.

use std::{cell::Cell, collections::VecDeque, mem};

use parking_lot::Mutex;
use tokio::{sync::Notify, task::yield_now};

use super::threads::requeue;

/// The number of messages from one client that get a tick at once. Its fixed cost is small by then.
const FULL_BATCH: usize = 64;

thread_local! {
    /// The number of this thread, if it is a worker thread.
    static THIS_THREAD: Cell<Option<usize>> = const { Cell::new(None) };
}

/// A worker, as its mailbox sees it.
pub(super) trait Tick {
    /// The type of its messages.
    type Message;

    /// Handles all of `messages`, in order, and leaves the vector empty.
    fn tick(&mut self, messages: &mut Vec<Self::Message>);
}

/// The workers of a node. The worker with the number `n` belongs to the thread with that number.
pub(super) struct Workers<W: Tick> {
    workers: Vec<Entry<W>>,
    threads: Vec<Agenda>,
}

struct Entry<W: Tick> {
    mailbox: Mutex<Mailbox<W::Message>>,
    /// Locked by the thread that runs a tick.
    running: Mutex<Running<W>>,
}

struct Mailbox<M> {
    messages: Vec<M>,
    background: VecDeque<M>,
}

struct Running<W: Tick> {
    worker: W,
    /// Swapped with the mailbox's vector, so that both keep their capacity.
    batch: Vec<W::Message>,
}

/// The workers that one thread has yet to run.
#[derive(Default)]
struct Agenda {
    due: Mutex<Vec<usize>>,
    has_due: Notify,
}

impl<W: Tick> Workers<W> {
    /// Creates the mailboxes. There must be at least as many threads as workers, and each has to call
    /// [`run`](Self::run).
    pub(super) fn new(workers: impl IntoIterator<Item = W>, threads: usize) -> Self {
        let entry = |worker| Entry {
            mailbox: Mutex::new(Mailbox { messages: Vec::new(), background: VecDeque::new() }),
            running: Mutex::new(Running { worker, batch: Vec::new() }),
        };
        Workers {
            workers: workers.into_iter().map(entry).collect(),
            threads: (0..threads).map(|_| Agenda::default()).collect(),
        }
    }

    /// Posts a message for the worker's next tick.
    pub(super) fn post(&self, worker: usize, message: W::Message) {
        self.workers[worker].mailbox.lock().messages.push(message);
        self.schedule(worker);
    }

    /// Posts a message, and leaves the tick to the worker's own thread, even if this is a worker thread too.
    pub(super) fn hand_over(&self, worker: usize, message: W::Message) {
        self.workers[worker].mailbox.lock().messages.push(message);
        self.threads[worker].add(worker);
    }

    /// Posts a message of background work. It gets a tick after all earlier ones of its kind, and may be
    /// overtaken by any other message.
    pub(super) fn post_background(&self, worker: usize, message: W::Message) {
        self.workers[worker].mailbox.lock().background.push_back(message);
        self.schedule(worker);
    }

    /// Posts the messages at each index to the worker with that number, and leaves the vectors empty.
    ///
    /// A worker that gets a full batch runs on its own thread, so the workers share a large request among
    /// the cores. If that is the calling thread, the tick runs within this call. Its time thus counts towards the
    /// time slice of the client that has caused it. A client that merely adds the last few messages to
    /// those of others must not run their tick: it would be charged for all, and then wait long for its next slice.
    pub(super) fn post_all(&self, by_worker: &mut [Vec<W::Message>]) {
        let mut runs_here = None;
        for (worker, messages) in by_worker.iter_mut().enumerate() {
            if messages.is_empty() {
                continue;
            }

            let is_full_batch = messages.len() >= FULL_BATCH;
            let mut mailbox = self.workers[worker].mailbox.lock();
            mailbox.messages.append(messages);
            let is_long_tick = mailbox.messages.len() >= FULL_BATCH;
            drop(mailbox);

            let is_own = THIS_THREAD.get() == Some(worker);
            if is_own && is_full_batch {
                runs_here = Some(worker);
            } else if !is_own && is_long_tick {
                self.threads[worker].add(worker);
            } else {
                self.schedule(worker);
            }
        }

        // This comes last, so that the other threads work meanwhile.
        if let Some(worker) = runs_here {
            self.tick(worker);
        }
    }

    /// The number of messages in the longest mailbox, without those of background work.
    pub(super) fn longest_mailbox(&self) -> usize {
        self.workers.iter().map(|entry| entry.mailbox.lock().messages.len()).max().unwrap_or(0)
    }

    /// Makes the calling thread the worker thread with this number, and runs its ticks forever. The task must
    /// not move to another thread.
    pub(super) async fn run(&self, thread: usize) {
        THIS_THREAD.set(Some(thread));
        let agenda = &self.threads[thread];
        let mut due = Vec::new();

        loop {
            agenda.has_due.notified().await;

            // At the yield, the runtime runs its ready tasks and polls its sockets. The task of an HTTP/2
            // connection only wakes that of its request, so this one then goes to the end of the queue once
            // more. It does not wait until no more messages arrive: on a thread that is busy with reads, each
            // further round would bring one, and take milliseconds.
            yield_now().await;
            requeue().await;

            mem::swap(&mut *agenda.due.lock(), &mut due);
            for worker in due.drain(..) {
                self.tick(worker);
            }
        }
    }

    /// Has a worker run soon: by this thread if it is a worker thread, and otherwise by its own.
    fn schedule(&self, worker: usize) {
        let thread = THIS_THREAD.get().unwrap_or(worker);
        self.threads[thread].add(worker);
    }

    /// Runs one tick of a worker, unless it has no messages or another thread is running it.
    fn tick(&self, worker: usize) {
        let entry = &self.workers[worker];
        let Some(mut running) = entry.running.try_lock() else { return };
        let Running { worker: state, batch } = &mut *running;

        let mut mailbox = entry.mailbox.lock();
        mem::swap(&mut mailbox.messages, batch);
        batch.extend(mailbox.background.pop_front());
        drop(mailbox);

        if !batch.is_empty() {
            state.tick(batch);
        }
        drop(running);

        // This check follows the unlocking. A thread that has found the worker locked has left its messages to
        // this one. They may be many, so the worker's own thread takes over.
        let mailbox = entry.mailbox.lock();
        let has_more = !mailbox.messages.is_empty() || !mailbox.background.is_empty();
        drop(mailbox);
        if has_more {
            self.threads[worker].add(worker);
        }
    }
}

impl Agenda {
    fn add(&self, worker: usize) {
        let mut due = self.due.lock();
        let is_first = due.is_empty();
        if !due.contains(&worker) {
            due.push(worker);
        }
        drop(due);

        // Otherwise the thread is awake already, and has yet to take the list.
        if is_first {
            self.has_due.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::Arc,
        thread::{self, ThreadId},
    };

    use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

    use super::*;
    use crate::runtime::RuntimeThread;

    /// Reports each of its ticks.
    struct Reporter(UnboundedSender<Report>);

    struct Report {
        thread: ThreadId,
        messages: Vec<usize>,
    }

    impl Tick for Reporter {
        type Message = usize;

        fn tick(&mut self, messages: &mut Vec<usize>) {
            let _ = self.0.send(Report { thread: thread::current().id(), messages: mem::take(messages) });
        }
    }

    /// Two workers on their threads.
    struct Fixture {
        workers: Arc<Workers<Reporter>>,
        threads: Vec<RuntimeThread>,
        reports: UnboundedReceiver<Report>,
    }

    impl Fixture {
        fn start() -> Self {
            let (sender, reports) = unbounded_channel();
            let workers = Arc::new(Workers::new([Reporter(sender.clone()), Reporter(sender)], 2));

            let mut threads = Vec::new();
            for number in 0..2 {
                let thread = RuntimeThread::start("test").unwrap();
                let workers = workers.clone();
                thread.handle().spawn(async move { workers.run(number).await });
                threads.push(thread);
            }
            Fixture { workers, threads, reports }
        }

        /// Calls `post` on a worker thread, and returns the id of that thread.
        async fn on_thread(
            &self,
            number: usize,
            post: impl FnOnce(&Arc<Workers<Reporter>>) + Send + 'static,
        ) -> ThreadId {
            let workers = self.workers.clone();
            let task = async move {
                post(&workers);
                thread::current().id()
            };
            self.threads[number].handle().spawn(task).await.unwrap()
        }

        async fn next_tick(&mut self) -> Report {
            self.reports.recv().await.unwrap()
        }
    }

    #[tokio::test]
    async fn the_messages_of_all_ready_tasks_share_a_tick() {
        let mut fixture = Fixture::start();
        let post_from_tasks = |workers: &Arc<Workers<Reporter>>| {
            for message in 0..10 {
                let workers = workers.clone();
                tokio::spawn(async move { workers.post_all(&mut [vec![message]]) });
            }
        };
        fixture.on_thread(0, post_from_tasks).await;
        assert_eq!(fixture.next_tick().await.messages, Vec::from_iter(0..10));
    }

    #[tokio::test]
    async fn a_full_batch_does_not_wait_for_further_messages() {
        let mut fixture = Fixture::start();
        let post = |workers: &Arc<Workers<Reporter>>| {
            workers.post_all(&mut [(0..FULL_BATCH).collect()]);
            workers.post(0, FULL_BATCH);
        };
        fixture.on_thread(0, post).await;
        assert_eq!(fixture.next_tick().await.messages.len(), FULL_BATCH);
        assert_eq!(fixture.next_tick().await.messages, [FULL_BATCH]);
    }

    #[tokio::test]
    async fn the_client_that_completes_a_batch_of_others_does_not_run_it() {
        let mut fixture = Fixture::start();
        let post = |workers: &Arc<Workers<Reporter>>| {
            for message in 0..=FULL_BATCH {
                workers.post_all(&mut [vec![message]]);
            }
        };
        fixture.on_thread(0, post).await;
        assert_eq!(fixture.next_tick().await.messages.len(), FULL_BATCH + 1);
    }

    #[tokio::test]
    async fn a_worker_thread_runs_another_worker_only_for_a_few_messages() {
        let mut fixture = Fixture::start();
        let second = fixture.on_thread(1, |_| ()).await;

        let first = fixture.on_thread(0, |workers| workers.post_all(&mut [vec![], vec![0]])).await;
        assert_eq!(fixture.next_tick().await.thread, first);

        fixture.on_thread(0, |workers| workers.post_all(&mut [vec![], vec![0; FULL_BATCH]])).await;
        assert_eq!(fixture.next_tick().await.thread, second);

        // The test's own thread is no worker thread.
        fixture.workers.post(1, 0);
        assert_eq!(fixture.next_tick().await.thread, second);
    }

    #[tokio::test]
    async fn a_tick_takes_one_message_of_background_work_after_all_others() {
        let mut fixture = Fixture::start();
        let post = |workers: &Arc<Workers<Reporter>>| {
            for message in [10, 11, 12] {
                workers.post_background(0, message);
            }
            workers.post_all(&mut [vec![0, 1]]);
        };
        fixture.on_thread(0, post).await;
        for expected in [&[0, 1, 10][..], &[11], &[12]] {
            assert_eq!(fixture.next_tick().await.messages, expected);
        }
    }

    #[tokio::test]
    async fn no_message_is_left_behind_and_each_sender_keeps_its_order() {
        const EACH: usize = 10_000;
        let mut fixture = Fixture::start();

        // Both worker threads compete for the first worker, and a third thread posts to it too.
        for (sender, thread) in fixture.threads.iter().enumerate() {
            let workers = fixture.workers.clone();
            thread.handle().spawn(async move {
                for message in sender * EACH..(sender + 1) * EACH {
                    workers.post_all(&mut [vec![message]]);
                    yield_now().await;
                }
            });
        }
        for message in 2 * EACH..3 * EACH {
            fixture.workers.post(0, message);
        }

        let mut seen = Vec::new();
        while seen.len() < 3 * EACH {
            seen.extend(fixture.next_tick().await.messages);
        }
        // A stable sort by sender keeps the order in which the messages of each were handled.
        seen.sort_by_key(|message| message / EACH);
        assert_eq!(seen, Vec::from_iter(0..3 * EACH));
    }
}
