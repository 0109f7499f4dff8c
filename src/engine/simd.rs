//! Runtime dispatch for loops that the compiler vectorises.

/// Evaluates an expression in a function that is compiled for the widest registers of this processor.
///
/// Only inlined code gets those registers: mark the functions that it calls `#[inline(always)]`.
macro_rules! vectorized {
    ($body:expr) => {
        pulp::Arch::new().dispatch(
            #[inline(always)]
            || $body,
        )
    };
}

pub(crate) use vectorized;
