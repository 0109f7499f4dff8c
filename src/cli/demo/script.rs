//! The demo's phases: full speed, a steady load, then a node failure under that load.

use std::time::Duration;

use super::{
    contention::CpuTimes,
    live::Live,
    nodes::Nodes,
    phase::Phase,
    stream::{Arrivals, MAX_PAYMENTS, Stream},
};
use crate::{
    figures::{duration, whole},
    interrupt::Interrupt,
};
use embergrid_base::types::Result;

/// The steady load as a fraction of the full-speed throughput, low enough that calls do not queue.
const STEADY: f64 = 0.5;

/// The duration of each phase.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Schedule {
    full_speed: Duration,
    steady: Duration,
    /// Zero with a single node.
    outage: Duration,
}

impl Schedule {
    /// Splits `length` into phases. Only the steady phase grows in a long demo, because the number of
    /// payments is limited.
    fn new(length: Duration, nodes: usize) -> Self {
        let full_speed = (length * 3 / 10).min(Duration::from_secs(5));
        let outage = if nodes > 1 { (length * 4 / 10).min(Duration::from_secs(10)) } else { Duration::ZERO };
        Schedule { full_speed, steady: length - full_speed - outage, outage }
    }

    /// The steady load in payments per second: a fraction of the throughput, capped so that the `left`
    /// remaining payments suffice. Half of them are reserved for phases that overrun on a busy machine.
    fn steady_rate(&self, throughput: f64, left: u64) -> f64 {
        let lasting = left as f64 / 2.0 / (self.steady + self.outage).as_secs_f64();
        (throughput * STEADY).min(lasting).max(1.0)
    }
}

/// The measurements of all phases.
#[derive(Debug)]
pub(super) struct Measured {
    pub(super) full_speed: Phase,
    pub(super) steady: Phase,
    /// The steady load, in payments per second.
    pub(super) rate: f64,
    /// None with a single node.
    pub(super) outage: Option<Phase>,
    /// The share of the machine's CPU time that other programs took meanwhile; none if the system does not tell.
    pub(super) others_cpu_percent: Option<u64>,
}

impl Measured {
    /// The phases that ran.
    pub(super) fn phases(&self) -> impl Iterator<Item = &Phase> {
        [&self.full_speed, &self.steady].into_iter().chain(&self.outage)
    }

    /// Fails with the first refusal, if any payment was refused.
    pub(super) fn verdict(&self) -> Result<()> {
        let refusal = self.phases().find_map(|phase| phase.refusal.clone());
        refusal.map_or(Ok(()), |refusal| Err(refusal.within("a payment was refused")))
    }
}

/// Runs the phases. An interrupt shortens them but skips none, so that there is always a report.
pub(super) async fn play(
    length: Duration,
    nodes: &mut Nodes,
    stream: &Stream,
    live: &Live,
    interrupt: &Interrupt,
) -> Result<Measured> {
    let schedule = Schedule::new(length, nodes.count());
    let cpu_before = CpuTimes::read();
    live.say(
        "full speed",
        format_args!(
            "{} of payments, as many as the nodes take",
            duration(schedule.full_speed.as_secs_f64())
        ),
    );
    let full_speed = stream.run(Arrivals::FullSpeed, interrupt.sleep(schedule.full_speed)).await?;

    let rate = schedule.steady_rate(full_speed.scored_per_s(), MAX_PAYMENTS.saturating_sub(full_speed.sent));
    live.say("steady load", format_args!("{} payments/s, to measure latency without queues", whole(rate)));
    let steady = stream.run(Arrivals::PerSecond(rate), interrupt.sleep(schedule.steady)).await?;

    let outage = if nodes.count() > 1 {
        let kill = async {
            interrupt.sleep(schedule.outage / 4).await;
            nodes.replicated().await;
            kill(nodes, stream, live);
            interrupt.sleep(schedule.outage * 3 / 4).await;
        };
        Some(stream.run(Arrivals::PerSecond(rate), kill).await?)
    } else {
        None
    };
    let others_cpu_percent = cpu_before.and_then(|before| CpuTimes::read()?.others_percent_since(before));
    Ok(Measured { full_speed, steady, rate, outage, others_cpu_percent })
}

fn kill(nodes: &mut Nodes, stream: &Stream, live: &Live) {
    let Some(outage) = nodes.kill_busiest() else { return };
    live.say(
        "failure",
        format_args!(
            "{} is killed, the primary of {} of {} partitions; the load goes on",
            outage.node,
            outage.partitions.len(),
            outage.partition_count
        ),
    );
    // A demo has only one outage, so this succeeds.
    let _ = stream.outage.set(outage);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_phases_fill_the_time_and_the_payments_last() {
        for (seconds, nodes) in [(1, 1), (1, 3), (10, 3), (86_400, 3)] {
            let length = Duration::from_secs(seconds);
            let schedule = Schedule::new(length, nodes);
            assert_eq!(schedule.full_speed + schedule.steady + schedule.outage, length);
            assert!(!schedule.steady.is_zero());
            assert_eq!(schedule.outage.is_zero(), nodes == 1);
            let rate = schedule.steady_rate(1e9, 1_000_000);
            assert!(rate * (schedule.steady + schedule.outage).as_secs_f64() <= 1_000_001.0);
        }
        assert_eq!(Schedule::new(Duration::from_secs(10), 3).steady_rate(50_000.0, MAX_PAYMENTS), 25_000.0);
    }
}
