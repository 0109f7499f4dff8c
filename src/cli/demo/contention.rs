//! CPU contention: the CPU time that other programs take while the demo measures. See proc_stat(5) and
//! proc_pid_stat(5).

use std::fs::read_to_string;

/// Cumulative CPU time of all cores, in clock ticks.
#[derive(Clone, Copy, Debug)]
pub(super) struct CpuTimes {
    total: u64,
    /// The time of other processes, and of other virtual machines (steal time).
    others: u64,
}

impl CpuTimes {
    /// Reads the current times. Returns `None` on a system without `/proc`.
    pub(super) fn read() -> Option<Self> {
        Self::parse(&read_to_string("/proc/stat").ok()?, &read_to_string("/proc/self/stat").ok()?)
    }

    fn parse(machine: &str, process: &str) -> Option<Self> {
        let machine = machine.strip_prefix("cpu ")?;
        // Interrupts do not count as the time of others, because the demo's own traffic causes them.
        let [user, nice, system, idle, iowait, irq, softirq, steal] = fields(machine, 0)?;
        // The program's name, in parentheses, may contain spaces, so fields are counted from its end. The
        // eleven skipped fields precede `utime` and `stime`.
        let [own_user, own_system] = fields(process.rsplit_once(')')?.1, 11)?;

        let busy = user + nice + system + steal;
        Some(CpuTimes {
            total: busy + idle + iowait + irq + softirq,
            others: busy.saturating_sub(own_user + own_system),
        })
    }

    /// The share of the machine's CPU time that others have taken since `earlier`, in percent.
    pub(super) fn others_percent_since(self, earlier: Self) -> Option<u64> {
        (100 * self.others.saturating_sub(earlier.others))
            .checked_div(self.total.saturating_sub(earlier.total))
    }
}

/// Parses the `N` numbers that follow the first `skipped` fields.
fn fields<const N: usize>(text: &str, skipped: usize) -> Option<[u64; N]> {
    let numbers = text.split_whitespace().skip(skipped).take(N).map(|field| field.parse().ok());
    numbers.collect::<Option<Vec<_>>>()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_time_does_not_count_and_steal_time_does() {
        let times = |machine, own| {
            CpuTimes::parse(machine, &format!("7 (a) b) S 1 7 7 0 -1 0 0 0 0 0 {own} 9 9")).unwrap()
        };
        let before = times("cpu  100 0 50 800 0 0 0 0 0 0\ncpu0 1", "10 5");
        let after = times("cpu  220 0 80 830 0 0 0 20 0 0\ncpu0 1", "100 25");
        assert_eq!(after.others_percent_since(before), Some(30));
        assert_eq!(before.others_percent_since(before), None);
    }
}
