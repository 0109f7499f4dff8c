//! Comparisons of a binding's candidate with its stable revision, over all nodes.

mod backtest;
mod live;

pub(crate) use live::serve;
