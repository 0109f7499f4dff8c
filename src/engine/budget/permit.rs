//! A process-wide counting semaphore that limits how many threads use much memory at once. The budget
//! acquires a permit when a run or a load of a model outgrows `Limits::small_memory`, and releases it at the
//! end.
//!
//! A thread holds at most one permit and waits for nothing else while it does, so waiting cannot deadlock.
//! Waiting instead of failing makes the outcome of a run independent of concurrent runs.

use std::{
    cell::RefCell,
    sync::{Condvar, Mutex, PoisonError},
};

static TAKEN: Mutex<usize> = Mutex::new(0);
static RELEASED: Condvar = Condvar::new();

thread_local! {
    static HELD: RefCell<Option<Permit>> = const { RefCell::new(None) };
}

struct Permit;

impl Drop for Permit {
    fn drop(&mut self) {
        *TAKEN.lock().unwrap_or_else(PoisonError::into_inner) -= 1;
        RELEASED.notify_all();
    }
}

/// Acquires one of `permits` permits, blocking until one is free. Does nothing if this thread already holds
/// one.
pub(super) fn acquire(permits: usize) {
    HELD.with_borrow_mut(|held| {
        held.get_or_insert_with(|| {
            let taken = TAKEN.lock().unwrap_or_else(PoisonError::into_inner);
            let taken = RELEASED.wait_while(taken, |taken| *taken >= permits.max(1));
            *taken.unwrap_or_else(PoisonError::into_inner) += 1;
            Permit
        });
    });
}

/// Releases this thread's permit, if it has one.
pub(super) fn release() {
    HELD.take();
}
