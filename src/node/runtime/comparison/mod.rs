//! Runs both sides of a [comparison](embergrid_core::comparison): on live writes in a shadow, and on stored
//! rows in a backtest.

mod backtest;
mod batch;
mod shadow;

pub(super) use backtest::{FailedStep, LocalTest, Page, TestPage, compile_backtest};
pub(super) use shadow::Shadows;
