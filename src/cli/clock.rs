//! The clock for measurements in commands. Commands are never simulated, so they may read real time.

use std::time::Instant;

#[allow(
    clippy::disallowed_methods,
    reason = "a command measures how long its calls took; no machine sees this time"
)]
pub(super) fn now() -> Instant {
    Instant::now()
}
