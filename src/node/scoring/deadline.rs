//! Suggests deadlines that fit the measured cost of a model.
//!
//! A binding, which scores the rows of a map as they are written, has a `deadline_ms`: the time that a write
//! waits for its score.

use embergrid_api::resource::binding::MAX_DEADLINE_MS;

/// The default `deadline_ms` of a binding, and the step of suggested ones.
const STEP_MS: u64 = 50;
/// A suggested deadline leaves time for this many rows, because a write may wait for others.
const ROWS: u64 = 8;

/// The `deadline_ms` to suggest for a model that takes `row_us` microseconds for a row.
pub fn suggested_deadline_ms(row_us: u64) -> u64 {
    row_us.saturating_mul(ROWS).div_ceil(1_000).max(1).next_multiple_of(STEP_MS).min(MAX_DEADLINE_MS)
}

/// A warning if one row takes more than half of a binding's deadline.
pub fn deadline_warning(row_us: u64, deadline_ms: u64) -> Option<String> {
    (row_us > deadline_ms * 500).then(|| {
        format!(
            "warning: the model takes {:.1} ms for one row, so many writes will miss the deadline of \
             {deadline_ms} ms: set `deadline_ms = {}`, or `mode = \"async\"`",
            row_us as f64 / 1e3,
            suggested_deadline_ms(row_us)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_slow_model_gets_a_longer_deadline() {
        assert_eq!([0, 6_250, 6_251, 30_000].map(suggested_deadline_ms), [50, 50, 100, 250]);
        assert_eq!(deadline_warning(25_000, 50), None);
        assert!(deadline_warning(30_000, 50).unwrap().contains("`deadline_ms = 250`"));
    }
}
