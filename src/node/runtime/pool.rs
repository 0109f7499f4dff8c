//! A thread pool for CPU-bound work, with two priorities.
//!
//! A node has two such pools. The score pool runs jobs, and the batches of scores that are too expensive for
//! a worker's own thread. The other runs long calls of entry processors, which are WebAssembly modules.

use std::{
    collections::VecDeque,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    thread,
};

use parking_lot::{Condvar, Mutex, MutexGuard};

/// Something to run on the pool.
type Task = Box<dyn FnOnce() + Send>;

/// A thread pool with two FIFO queues: tasks that a client waits for run before background tasks. The callers
/// bound both queues.
///
/// A running task cannot be preempted, so the pool has one spare thread, which background tasks leave free.
#[derive(Debug)]
pub(super) struct Pool {
    queues: Arc<Queues>,
    threads: Mutex<Vec<thread::JoinHandle<()>>>,
    count: usize,
}

#[derive(Default)]
struct Queues {
    tasks: Mutex<Tasks>,
    arrived: Condvar,
}

#[derive(Default)]
struct Tasks {
    /// The tasks that a client waits for, each with its expected duration in microseconds; 0 if that is not
    /// counted.
    now: VecDeque<(Task, u64)>,
    /// The sum of those durations.
    backlog_us: u64,
    /// The background tasks.
    later: VecDeque<Task>,
    /// The running tasks from `now` and from `later`.
    running_now: usize,
    running_later: usize,
    stopped: bool,
}

impl Pool {
    /// Starts `threads` threads, at least one, and the spare one.
    pub(super) fn start(name: &str, threads: usize) -> std::io::Result<Self> {
        let queues = Arc::new(Queues::default());
        let count = threads.max(1);
        let start = |number: usize| {
            let queues = queues.clone();
            thread::Builder::new().name(format!("{name}-{number}")).spawn(move || queues.work(count))
        };
        let threads = (0..=count).map(start).collect::<std::io::Result<Vec<_>>>()?;
        Ok(Pool { queues, threads: Mutex::new(threads), count })
    }

    /// The number of threads, without the spare one.
    pub(super) fn threads(&self) -> usize {
        self.count
    }

    /// Whether a task of either queue would start at once.
    pub(super) fn has_idle_thread(&self) -> bool {
        let tasks = self.queues.tasks.lock();
        !tasks.stopped
            && self.count > tasks.running_now + tasks.running_later + tasks.now.len() + tasks.later.len()
    }

    /// Queues a task. After [`Pool::stop`] the task is dropped, because the node is shutting down.
    pub(super) fn run(&self, task: impl FnOnce() + Send + 'static) {
        self.run_counted(0, task);
    }

    /// The same for a task that adds its expected duration to the [backlog](Self::backlog_us).
    pub(super) fn run_counted(&self, cost_us: u64, task: impl FnOnce() + Send + 'static) {
        self.queues.push(|tasks| {
            tasks.now.push_back((Box::new(task), cost_us));
            tasks.backlog_us += cost_us;
        });
    }

    /// The expected duration of the counted tasks that have not begun, divided by the number of threads.
    pub(super) fn backlog_us(&self) -> u64 {
        self.queues.tasks.lock().backlog_us / self.count as u64
    }

    /// Queues a background task, which runs only when the other queue is empty.
    pub(super) fn run_later(&self, task: impl FnOnce() + Send + 'static) {
        self.queues.push(|tasks| tasks.later.push_back(Box::new(task)));
    }

    /// Finishes the queued tasks and joins the threads.
    pub(super) fn stop(&self) {
        self.queues.stop();
        for thread in std::mem::take(&mut *self.threads.lock()) {
            // Cannot fail: the threads catch the panics of their tasks.
            let _ = thread.join();
        }
    }
}

/// The threads finish the queued tasks and exit, without being joined.
impl Drop for Pool {
    fn drop(&mut self) {
        self.queues.stop();
    }
}

impl Queues {
    fn stop(&self) {
        self.tasks.lock().stopped = true;
        self.arrived.notify_all();
    }

    fn push(&self, push: impl FnOnce(&mut Tasks)) {
        let mut tasks = self.tasks.lock();
        if !tasks.stopped {
            push(&mut tasks);
            drop(tasks);
            self.arrived.notify_one();
        }
    }

    /// Runs tasks until the pool is stopped. At most `count` tasks of each queue run at once.
    fn work(&self, count: usize) {
        let mut tasks = self.tasks.lock();
        loop {
            if tasks.running_now < count
                && let Some((task, cost_us)) = tasks.now.pop_front()
            {
                tasks.backlog_us -= cost_us;
                tasks.running_now += 1;
                MutexGuard::unlocked(&mut tasks, || run(task));
                tasks.running_now -= 1;
            } else if tasks.running_now + tasks.running_later < count
                && let Some(task) = tasks.later.pop_front()
            {
                tasks.running_later += 1;
                MutexGuard::unlocked(&mut tasks, || run(task));
                tasks.running_later -= 1;
            } else if tasks.stopped {
                return;
            } else {
                self.arrived.wait(&mut tasks);
            }
        }
    }
}

fn run(task: Task) {
    // The task's waiter sees its channel close. The thread continues with other tasks.
    if catch_unwind(AssertUnwindSafe(task)).is_err() {
        tracing::error!("a task of a thread pool has panicked: please report it");
    }
}

impl std::fmt::Debug for Queues {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let tasks = self.tasks.lock();
        f.debug_struct("Queues").field("now", &tasks.now.len()).field("later", &tasks.later.len()).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn stop_waits_for_what_is_queued() {
        let pool = Pool::start("test", 2).expect("threads");
        let done = Arc::new(Mutex::new(0));
        for number in 0..100 {
            let done = done.clone();
            let task = move || *done.lock() += 1;
            if number % 2 == 0 { pool.run(task) } else { pool.run_later(task) }
        }
        pool.stop();
        assert_eq!(*done.lock(), 100);
        pool.run(|| panic!("the pool is stopped"));
    }

    #[test]
    fn a_thread_is_idle_only_without_a_task() {
        let pool = Pool::start("test", 1).expect("threads");
        for _ in 0..2 {
            while !pool.has_idle_thread() {
                thread::yield_now();
            }
            let (_release, released) = mpsc::channel::<()>();
            pool.run(move || assert!(released.recv().is_err()));
            assert!(!pool.has_idle_thread());
        }
    }

    #[test]
    fn the_backlog_has_the_counted_tasks_until_they_begin() {
        let pool = Pool::start("test", 1).expect("threads");
        let (release, released) = mpsc::channel::<()>();
        pool.run(move || assert!(released.recv().is_err()));
        pool.run_counted(300, || ());
        pool.run_counted(400, || ());
        assert_eq!(pool.backlog_us(), 700);
        drop(release);
        pool.stop();
        assert_eq!(pool.backlog_us(), 0);
    }

    #[test]
    fn a_task_that_panics_takes_no_thread_along() {
        let pool = Pool::start("test", 1).expect("threads");
        let (sender, answer) = mpsc::channel::<()>();
        pool.run(move || {
            let _sender = sender;
            panic!("a fault in a task");
        });
        assert!(answer.recv().is_err(), "who waits for it is told");
        let (sender, done) = mpsc::channel();
        pool.run(move || sender.send(()).expect("the test waits"));
        done.recv().expect("the thread goes on");
    }

    #[test]
    fn a_pool_that_is_let_go_ends() {
        let pool = Pool::start("test", 1).expect("threads");
        let (sender, done) = mpsc::channel();
        pool.run_later(move || sender.send(()).expect("the test waits"));
        let queues = Arc::downgrade(&pool.queues);
        drop(pool);
        done.recv().expect("what was queued is done");
        while queues.strong_count() > 0 {
            thread::yield_now();
        }
    }

    #[test]
    fn what_can_wait_lets_others_pass() {
        let pool = Pool::start("test", 1).expect("threads");
        let (go, gate) = mpsc::channel();
        pool.run(move || gate.recv().expect("the test sends"));
        let order = Arc::new(Mutex::new(Vec::new()));
        for number in 0..6 {
            let order = order.clone();
            let task = move || order.lock().push(number);
            if number < 3 { pool.run_later(task) } else { pool.run(task) }
        }
        go.send(()).expect("the pool waits");
        pool.stop();
        assert_eq!(*order.lock(), [3, 4, 5, 0, 1, 2]);
    }

    #[test]
    fn running_background_tasks_do_not_hold_up_a_task_that_is_awaited() {
        let pool = Pool::start("test", 1).expect("threads");
        let (events, seen) = mpsc::channel();
        let _gates = [(); 2].map(|()| {
            let (release, released) = mpsc::channel::<()>();
            let events = events.clone();
            pool.run_later(move || {
                events.send("later").ok();
                released.recv().ok();
            });
            release
        });
        assert_eq!(seen.recv(), Ok("later"));
        pool.run(move || events.send("now").expect("the test waits"));
        assert_eq!(seen.recv(), Ok("now"));
    }
}
