//! The lines of `embergrid cluster status` about clocks.

use embergrid_base::types::rough_duration;
use embergrid_client::wire::v1::NodeStatus;

/// What is wrong with a node's time, a line each.
pub(super) fn notices(node: &NodeStatus) -> String {
    let (Some(clock), name) = (&node.clock, &node.name) else { return String::new() };
    let mut text = match clock.skew_ms {
        None => format!(
            "\n{name} does not know the time, because no other clock confirms its own: start the other nodes or set the \
             clocks right; if its clock is right, run `embergrid cluster reset-time` at it"
        ),
        Some(ms) if clock.wrong => format!(
            "\nthe clock of {name} is {} {} cluster time, and is not used: set it right",
            rough_duration(ms.unsigned_abs()),
            if ms > 0 { "ahead of" } else { "behind" }
        ),
        Some(_) => String::new(),
    };
    if clock.partitions_ahead_ms > 0 {
        text.push_str(&format!(
            "\npartition time at {name} is {} ahead of the clock: `embergrid cluster reset-time` sets it back",
            rough_duration(clock.partitions_ahead_ms)
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use embergrid_client::wire::v1::ClockStatus;

    #[test]
    fn only_what_is_wrong_is_said() {
        let told = |skew_ms, wrong, partitions_ahead_ms| {
            let clock = Some(ClockStatus { skew_ms, wrong, partitions_ahead_ms });
            notices(&NodeStatus { name: "a".into(), clock, ..Default::default() })
        };
        assert_eq!(told(Some(40), false, 0), "");
        assert!(told(Some(-7_200_000), true, 0).starts_with("\nthe clock of a is 2.0 h behind cluster time"));
        assert!(told(None, false, 0).starts_with("\na does not know the time"));
        assert!(told(Some(0), false, 5_184_000_000).starts_with("\npartition time at a is 60.0 days ahead"));
    }
}
