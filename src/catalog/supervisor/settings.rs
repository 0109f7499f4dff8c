//! The settings of the supervisor, which detects failures and places replicas on the control leader.
//!
//! A primary without backups may serve only under a *lease*, with which the leader answers its heartbeats.
//! Before that, the leader has a quorum *confirm* that it still leads.

/// Timeouts and limits of a supervisor. Times are in microseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// A node without heartbeats for so long has failed. The timeout adapts to slow nodes.
    pub failure_timeout_us: u64,
    /// The longest time between two inputs. If there is no other input, hand in a tick.
    pub tick_us: u64,
    /// The duration of a lease at its holder, counted from when it sent the heartbeat.
    pub lease_us: u64,
    /// The duration of a lease at the leader, counted from the receipt of the heartbeat. It is longer by the
    /// drift that clocks may have.
    pub grant_us: u64,
    /// The timeout of proposals and confirmations.
    pub answer_timeout_us: u64,
    /// The pause before a failed proposal or confirmation is repeated.
    pub retry_us: u64,
    /// A node whose disk is full or hangs for so long leaves its partitions.
    pub disk_fault_us: u64,
    /// Such a node returns when its disk has been healthy for so long.
    pub disk_recovery_us: u64,
    /// A network link that has been down for so long in all is bad, and one of its ends is drained: its
    /// partitions move elsewhere. It is also the least time between two such drains.
    pub link_fault_us: u64,
    /// A bad link has recovered when it has been up for so long, or for longer if it has been bad before.
    pub link_recovery_us: u64,
    /// The transfer budget of a node: the most replicas that it sends at one time, and the most that it
    /// receives. Hand-overs of the primary's role count too.
    pub fills_per_node: usize,
    /// The most partitions that are moved at one time in the whole cluster.
    pub moves: usize,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            failure_timeout_us: 400_000,
            tick_us: 100_000,
            lease_us: 500_000,
            grant_us: 550_000,
            answer_timeout_us: 1_000_000,
            retry_us: 50_000,
            disk_fault_us: 3_000_000,
            disk_recovery_us: 10_000_000,
            link_fault_us: 2_000_000,
            link_recovery_us: 10_000_000,
            fills_per_node: 8,
            moves: 16,
        }
    }
}
