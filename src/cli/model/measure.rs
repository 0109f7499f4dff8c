//! Measures the running time of a model in this process, for `model bench` and `model show`.

use std::time::Duration;

use embergrid_engine::{Model, Tensor, TensorView};
use embergrid_types::{Error, Result};

use crate::clock::now;

/// The time for which the model runs before the measurement begins.
const WARM_UP: Duration = Duration::from_millis(100);
/// The length of one measurement interval. The result for a batch size is the median over the intervals.
const PART: Duration = Duration::from_millis(50);
/// The number of intervals.
const PARTS: usize = 11;

/// Microseconds per call: the median over several intervals.
pub(super) fn measure(model: &Model, rows: &[Tensor]) -> Result<f64> {
    let views: Vec<TensorView<'_>> = rows.iter().map(Tensor::view).collect();
    time(model, &views, WARM_UP)?;

    let mut parts = (0..PARTS).map(|_| time(model, &views, PART)).collect::<Result<Vec<f64>>>()?;
    parts.sort_by(f64::total_cmp);
    Ok((parts[PARTS / 2] * 1e3).round() / 1e3)
}

/// Calls repeatedly for at least `length`, and returns microseconds per call.
fn time(model: &Model, rows: &[TensorView<'_>], length: Duration) -> Result<f64> {
    let start = now();
    let mut calls = 0_u32;
    loop {
        // The clock is read only every few calls, because reading it would distort short ones.
        let step = calls.clamp(1, 4);
        for _ in 0..step {
            std::hint::black_box(model.run_borrowed(std::hint::black_box(rows)).map_err(Error::from)?);
        }
        calls += step;
        let elapsed = start.elapsed();
        if elapsed >= length {
            return Ok(elapsed.as_secs_f64() * 1e6 / f64::from(calls));
        }
    }
}
