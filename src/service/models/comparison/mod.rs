//! Compares two definitions of a binding, which scores the rows of a map: the *stable* revision that serves,
//! and a *candidate* that may replace it.
//!
//! `backtest` compares them on stored rows, and `live` on the writes that all nodes have seen.

mod backtest;
mod live;

pub(crate) use live::serve;
