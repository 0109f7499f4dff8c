//! The budget of a run, and of loading a model: how much memory may be taken at a time, and how much work it may be.
//!
//! It belongs to the thread, as tokio's cooperative budget does: what allocates lies deep below the interpreter, and asks
//! before it begins. Outside of a budget everything is allowed.
//!
//! What is alive is not followed exactly, which would cost an operator on one row a few percent. What operators give is
//! added up, and only when the sum is a quarter of the memory is it counted what of that is left.
//!
//! Threads share memory in two steps: each may take [`Limits::small_memory`], and more only with one of a few permits.

mod permit;
#[cfg(test)]
mod tests;

use std::cell::Cell;

use super::{Error, Limits, TensorView, plan::Reason};

/// Bytes that a number takes at most, also on its way through an operator.
const NUMBER: usize = 8;
/// What calling an operator is worth, in units of work.
const CALL: usize = 64;
/// Numbers that an operator reads in one unit of work. Those that do more with each than most ask for it by themselves.
const READ: usize = 16;
/// What computing a number is worth: functions such as the exponential take a few nanoseconds.
pub(crate) const COMPUTED: usize = 4;
/// Products that are summed in one unit of work, several in each register.
pub(crate) const PRODUCTS: usize = 16;

#[derive(Clone, Copy)]
struct State {
    /// Bytes that may be alive at a time, and those of them that need no further permit.
    memory: usize,
    granted: usize,
    /// The number of permits; none outside of a budget.
    permits: Option<usize>,
    /// Bytes that are alive, and some that no longer are.
    alive: usize,
    /// Units of work in all, each about a nanosecond, and those that are left.
    work: usize,
    left: usize,
    /// Bytes that an element of a result takes at most.
    element: usize,
    /// Whether something was refused.
    is_exceeded: bool,
}

thread_local! {
    static STATE: Cell<State> = const {
        Cell::new(State {
            memory: usize::MAX,
            granted: usize::MAX,
            permits: None,
            alive: 0,
            work: usize::MAX,
            left: usize::MAX,
            element: NUMBER,
            is_exceeded: false,
        })
    };
}

/// A budget of the thread that made it, until it is dropped. Then the one before holds again.
pub(super) struct Budget {
    before: State,
}

impl Budget {
    /// That of reading a file of so many bytes. Its weights may be kept as they are, as they are packed, and as the backend
    /// holds them.
    pub(super) fn of_file(bytes: usize, limits: &Limits) -> Budget {
        let memory = limits.memory.saturating_add(bytes.saturating_mul(4));
        Budget::new(&Limits { memory, ..*limits })
    }

    pub(super) fn new(limits: &Limits) -> Budget {
        let Limits { memory, small_memory, large_runs, work, .. } = *limits;
        let (granted, permits) = (memory.min(small_memory), Some(large_runs));
        let state = State {
            memory,
            granted,
            permits,
            alive: 0,
            work,
            left: work,
            element: NUMBER,
            is_exceeded: false,
        };
        Budget { before: STATE.replace(state) }
    }
}

impl Drop for Budget {
    fn drop(&mut self) {
        STATE.set(self.before);
        if self.before.permits.is_none() {
            permit::release();
        }
    }
}

/// Asks for a result of so many elements, and for the work to write them.
#[inline]
pub(super) fn ask(elements: usize) -> Result<(), Reason> {
    room(elements.saturating_mul(STATE.get().element))?;
    work(elements)
}

/// Asks for memory for the time of one operator.
#[inline]
pub(super) fn room(bytes: usize) -> Result<(), Reason> {
    let State { granted, alive, .. } = STATE.get();
    if bytes <= granted.saturating_sub(alive) { Ok(()) } else { grow(bytes) }
}

/// Waits for the permit to take all of the memory, if that is enough.
#[cold]
fn grow(bytes: usize) -> Result<(), Reason> {
    if bytes > left() {
        return Err(no_memory(bytes));
    }
    let state = STATE.get();
    state.permits.into_iter().for_each(permit::acquire);
    STATE.set(State { granted: state.memory, ..state });
    Ok(())
}

/// Asks for memory that is kept until the budget ends, or until it is [counted anew](settle).
pub(super) fn hold(bytes: usize) -> Result<(), Reason> {
    room(bytes)?;
    add(bytes);
    Ok(())
}

/// Bytes that may still be taken.
pub(super) fn left() -> usize {
    let State { memory, alive, .. } = STATE.get();
    memory.saturating_sub(alive)
}

/// Asks for work, in units of about a nanosecond.
#[inline]
pub(super) fn work(units: usize) -> Result<(), Reason> {
    let state = STATE.get();
    match state.left.checked_sub(units) {
        Some(left) => {
            STATE.set(State { left, ..state });
            Ok(())
        }
        None => Err(no_time(units)),
    }
}

/// Asks for the work of sums of `inner` products each.
#[inline]
pub(super) fn products(sums: usize, inner: usize) -> Result<(), Reason> {
    work(sums.saturating_mul(inner) / PRODUCTS)
}

/// Asks for the work of one operator, of which `read` is that of reading its arguments. True if so much may be alive that it is
/// to be counted.
#[inline]
pub(super) fn call(read: usize) -> Result<bool, Reason> {
    work(CALL.saturating_add(read))?;
    let state = STATE.get();
    Ok(state.alive > state.granted / 4)
}

/// The work of reading a tensor: all of each string, for a search or a look-up.
#[inline]
pub(super) fn reading(view: TensorView<'_>) -> usize {
    match view {
        TensorView::Str { data, .. } => data.iter().map(|text| text.len() + 1).sum(),
        view => view.len() / READ,
    }
}

/// Asks for the work of computing so many numbers. That of what operators give is asked for them.
#[inline]
pub(super) fn computed(numbers: usize) -> Result<(), Reason> {
    work(numbers.saturating_mul(COMPUTED))
}

/// Asks for the work of sorting lines of so many elements, of which there are `elements` in all.
pub(super) fn sort(elements: usize, along: usize) -> Result<(), Reason> {
    computed(elements.saturating_mul(along.max(1).ilog2() as usize + 1))
}

/// Bytes that are alive, and some that no longer are.
pub(super) fn alive() -> usize {
    STATE.get().alive
}

/// Says what is alive, after it was counted.
pub(super) fn settle(alive: usize) {
    STATE.set(State { alive, ..STATE.get() });
}

/// Adds what was given.
#[inline]
pub(super) fn add(bytes: usize) {
    let state = STATE.get();
    STATE.set(State { alive: state.alive.saturating_add(bytes), ..state });
}

/// Calls what gives strings of at most so many bytes.
pub(super) fn with_texts<T>(longest: usize, call: impl FnOnce() -> T) -> T {
    let element = size_of::<String>().saturating_add(longest);
    let before = STATE.replace(State { element, ..STATE.get() });
    let given = call();
    STATE.set(State { element: before.element, ..STATE.get() });
    given
}

/// Calls what may be left out; none if the budget is not enough for it. What it had taken by then is free again.
pub(super) fn attempt<T, E>(call: impl FnOnce() -> Result<T, E>) -> Result<Option<T>, E> {
    let before = alive();
    STATE.set(State { is_exceeded: false, ..STATE.get() });
    match call() {
        Err(_) if STATE.get().is_exceeded => {
            settle(before);
            Ok(None)
        }
        result => result.map(Some),
    }
}

#[cold]
fn no_memory(bytes: usize) -> Reason {
    let state = STATE.get();
    refused("the memory in bytes", state.alive.saturating_add(bytes), state.memory)
}

#[cold]
fn no_time(units: usize) -> Reason {
    let state = STATE.get();
    refused(
        "the number of elementary operations",
        (state.work - state.left).saturating_add(units),
        state.work,
    )
}

fn refused(what: &str, given: usize, limit: usize) -> Reason {
    STATE.set(State { is_exceeded: true, ..STATE.get() });
    Error::Limit { what: what.to_owned(), given: given as u64, limit: limit as u64 }.to_string()
}
