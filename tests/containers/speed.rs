//! How fast this machine computes. One that is shared may take twice as long a minute later, and all that
//! runs on it with it: what is measured now and then can be compared only beside that.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    fs,
    hint::black_box,
    sync::mpsc::{Receiver, RecvTimeoutError, channel},
    thread,
    time::Duration,
};

use crate::Told;

/// A few milliseconds of work, each time.
const ROWS: u64 = 8192;
const EVERY: Duration = Duration::from_millis(200);

/// How fast the machine is while `does` runs, in rounds a second of a core.
pub(crate) fn during(does: impl FnOnce() -> Told<()>) -> Told<f64> {
    thread::scope(|scope| {
        // Dropped when it is done, also by a panic: that ends the thread.
        let (going_on, over) = channel();
        let speed = scope.spawn(move || measure(&over));
        let done = does();
        drop(going_on);
        let speed = speed.join().map_err(|_| "the machine's speed was not measured".to_owned())?;
        done.and(speed)
    })
}

/// Computes the same again and again. Waiting for a core does not count.
fn measure(over: &Receiver<Infallible>) -> Told<f64> {
    let mut rounds = 0;
    loop {
        work();
        rounds += 1;
        if over.recv_timeout(EVERY) != Err(RecvTimeoutError::Timeout) {
            return Ok(f64::from(rounds) * 1e9 / spent_ns()?);
        }
    }
}

/// Rows are put into a map and dropped, as a node does it. Others slow that down through caches and memory
/// that they share with it; arithmetic alone would notice little of them.
fn work() {
    let mut rows = BTreeMap::new();
    let mut key = 1_u64;
    for _ in 0..ROWS {
        key ^= key << 13;
        key ^= key >> 7;
        key ^= key << 17;
        rows.insert(key, vec![key; 8]);
    }
    black_box(rows);
}

/// How long this thread has run.
fn spent_ns() -> Told<f64> {
    let told = fs::read_to_string("/proc/thread-self/schedstat").map_err(|error| error.to_string())?;
    let first = told.split(' ').next().and_then(|spent| spent.parse().ok());
    first.ok_or_else(|| format!("{told} does not tell how long a thread has run"))
}
