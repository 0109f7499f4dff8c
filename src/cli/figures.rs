//! Human-readable numbers, with thousands separators and units. `--json` prints plain numbers.

pub(super) use embergrid_types::{count, counted};
use indicatif::{BinaryBytes, HumanFloatCount};

/// Bytes in binary units: `1.50 GiB`.
pub(super) fn bytes(bytes: u64) -> String {
    BinaryBytes(bytes).to_string()
}

/// A rate or another large number, without its fraction: `61,203`.
pub(super) fn whole(number: f64) -> String {
    format!("{:.0}", HumanFloatCount(number))
}

/// A latency in microseconds, always shown in milliseconds so that latencies compare at a glance: `0.142 ms`,
/// `12.3 ms`.
pub(super) fn latency(us: f64) -> String {
    format!("{} ms", significant(us / 1e3))
}

/// A duration given in seconds: `0.35 s`, `12.3 s`, `3 min 20 s`, `2 h 5 min`.
pub(super) fn duration(seconds: f64) -> String {
    // A value that would round to 60 s is shown as a minute.
    if seconds < 59.95 {
        return format!("{} s", significant(seconds));
    }
    let seconds = seconds.round() as u64;
    match (seconds / 3600, seconds / 60 % 60, seconds % 60) {
        (0, minutes, seconds) => format!("{minutes} min {seconds} s"),
        (hours, minutes, _) => format!("{} h {minutes} min", count(hours)),
    }
}

/// Three significant digits, with at most three decimals: `1,240`, `12.3`, `0.142`.
pub(super) fn significant(number: f64) -> String {
    let decimals = match number.abs() {
        0.0..1.0 => 3,
        1.0..10.0 => 2,
        10.0..100.0 => 1,
        _ => 0,
    };
    format!("{:.decimals$}", HumanFloatCount(number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thousands_are_separated() {
        assert_eq!([count(0_u32), count(999_u32), count(1_234_567_u64)], ["0", "999", "1,234,567"]);
        assert_eq!([whole(61_203.7), whole(0.2)], ["61,204", "0"]);
    }

    #[test]
    fn latencies_are_in_milliseconds() {
        let shown = [0.0, 42.0, 142.4, 1_420.0, 47_519.0, 1_240_000.0].map(latency);
        assert_eq!(shown, ["0 ms", "0.042 ms", "0.142 ms", "1.42 ms", "47.5 ms", "1,240 ms"]);
    }

    #[test]
    fn a_duration_has_the_units_that_a_person_would_say() {
        let shown = [0.351, 12.34, 59.99, 200.4, 7_500.0].map(duration);
        assert_eq!(shown, ["0.351 s", "12.3 s", "1 min 0 s", "3 min 20 s", "2 h 5 min"]);
    }
}
