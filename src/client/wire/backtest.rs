//! The options of a backtest as a message.

use super::v1;
use embergrid_base::report::comparison::{BacktestOptions, Baseline};

impl v1::BacktestRequest {
    /// The request for a backtest of a binding.
    pub fn new(binding: &str, options: BacktestOptions) -> Self {
        let BacktestOptions { model, file, baseline, condition, label, score, threshold } = options;
        let stable_baseline = baseline == Baseline::Stable;
        Self {
            binding: binding.to_owned(),
            model,
            file,
            stable_baseline,
            r#where: condition,
            label,
            score,
            threshold,
        }
    }

    /// The binding's name and the options.
    pub fn into_parts(self) -> (String, BacktestOptions) {
        let Self { binding, model, file, stable_baseline, r#where: condition, label, score, threshold } =
            self;
        let baseline = if stable_baseline { Baseline::Stable } else { Baseline::Served };
        (binding, BacktestOptions { model, file, baseline, condition, label, score, threshold })
    }
}
