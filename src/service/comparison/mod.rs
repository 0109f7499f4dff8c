//! Comparisons of a binding's candidate with its stable revision, over all nodes.

mod backtest;
mod live;
mod round;

use embergrid_net::Net;
use embergrid_node::runtime::Grid;

/// Answers other nodes from now on.
pub(super) fn serve(grid: &Grid, net: &Net) {
    live::serve(grid, net);
    crate::gather::serve::<round::Round>(grid, net);
}
