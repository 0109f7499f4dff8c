//! Clock warnings of `embergrid cluster status`.
//!
//! Cluster time is the time of day that most nodes' clocks agree on. Partition time is cluster time as a
//! partition's writes have recorded it. It never moves back by itself, so it stays ahead after a fast clock
//! is corrected.

use embergrid_client::report::status::NodeStatus;
use embergrid_types::rough_duration;

/// Warnings about a node's clock, each preceded by a newline.
pub(super) fn notices(node: &NodeStatus) -> String {
    let (Some(clock), name) = (&node.clock, &node.name) else { return String::new() };

    let mut text = match clock.skew_ms {
        None => format!(
            "\n{name} does not know the time, because no other clock confirms its own: start the other nodes \
             or correct the clocks; if its clock is correct, run `embergrid cluster reset-time` against it"
        ),
        Some(ms) if clock.wrong => format!(
            "\nthe clock of {name} is {} {} cluster time, and is ignored: correct it",
            rough_duration(ms.unsigned_abs()),
            if ms > 0 { "ahead of" } else { "behind" }
        ),
        Some(_) => String::new(),
    };

    if clock.partitions_ahead_ms > 0 {
        text.push_str(&format!(
            "\npartition time at {name} is {} ahead of the clock: `embergrid cluster reset-time` sets it \
             back",
            rough_duration(clock.partitions_ahead_ms)
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    use embergrid_client::report::status::NodeClock;

    use super::*;

    #[test]
    fn only_clock_problems_are_reported() {
        let warnings = |skew_ms, wrong, partitions_ahead_ms| {
            let clock = Some(NodeClock { skew_ms, wrong, partitions_ahead_ms });
            notices(&NodeStatus { name: "a".into(), clock, ..Default::default() })
        };
        assert_eq!(warnings(Some(40), false, 0), "");
        assert!(
            warnings(Some(-7_200_000), true, 0).starts_with("\nthe clock of a is 2.0 h behind cluster time")
        );
        assert!(warnings(None, false, 0).starts_with("\na does not know the time"));
        assert!(
            warnings(Some(0), false, 5_184_000_000).starts_with("\npartition time at a is 60.0 days ahead")
        );
    }
}
