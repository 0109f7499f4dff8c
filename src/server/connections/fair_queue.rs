//! Hierarchical fair queueing of a thread's time: equal shares for users, and within a user's share for its
//! connections.
//!
//! Start-time fair queueing (Goyal, Guo, Vin, OSDI 1996): each user and connection has a virtual time, which
//! advances as it runs, and the waiter with the earliest goes next.

use std::collections::BTreeMap;

use embergrid_node::budget::Tenant;

/// The head start that idleness earns, in microseconds. It puts a client that rarely runs ahead of all busy
/// ones.
const MAX_CREDIT_US: u64 = 2_000;
/// The most past use that counts against a client, in microseconds.
const MAX_DEBT_US: u64 = 50_000;

/// The user and the virtual time of a connection.
#[derive(Debug)]
pub(super) struct Flow {
    pub(super) tenant: Tenant,
    used_us: u64,
}

impl Flow {
    pub(super) fn new(tenant: Tenant) -> Self {
        Flow { tenant, used_us: 0 }
    }
}

/// Waiters for a thread.
#[derive(Debug, Default)]
pub(super) struct FairQueue<T> {
    users: BTreeMap<Tenant, User<T>>,
    /// The latest virtual time at which a user was chosen.
    now_us: u64,
    arrivals: u64,
}

#[derive(Debug, Default)]
struct User<T> {
    used_us: u64,
    /// The latest virtual time at which one of its connections was chosen.
    now_us: u64,
    /// By virtual time and arrival.
    waiting: BTreeMap<(u64, u64), T>,
}

impl<T: Default> FairQueue<T> {
    /// Records that a connection has run.
    pub(super) fn charge(&mut self, flow: &mut Flow, took_us: u64) {
        let user = self.users.entry(flow.tenant).or_default();
        user.used_us = near(self.now_us, user.used_us) + took_us;
        flow.used_us = near(user.now_us, flow.used_us) + took_us;
    }

    pub(super) fn push(&mut self, flow: &Flow, waiter: T) {
        self.arrivals += 1;
        let user = self.users.entry(flow.tenant).or_default();
        user.waiting.insert((near(user.now_us, flow.used_us), self.arrivals), waiter);
    }

    /// Takes the waiter that runs next.
    pub(super) fn pop(&mut self) -> Option<T> {
        let user = self
            .users
            .values_mut()
            .filter(|user| !user.waiting.is_empty())
            .min_by_key(|user| user.used_us)?;

        let ((used_us, _), waiter) = user.waiting.pop_first()?;
        self.now_us = self.now_us.max(user.used_us);
        user.now_us = user.now_us.max(used_us);
        Some(waiter)
    }
}

/// Bounds the credit and the debt of a virtual time.
fn near(now_us: u64, used_us: u64) -> u64 {
    used_us.clamp(now_us.saturating_sub(MAX_CREDIT_US), now_us + MAX_DEBT_US)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs busy connections, each with its user and the length of its time slices, for a second. Returns the
    /// percentage that each got.
    fn shares(queue: &mut FairQueue<usize>, connections: &[(&str, u64)]) -> Vec<u64> {
        let mut flows = Vec::from_iter(connections.iter().map(|(user, _)| Flow::new(Tenant::of(user))));
        flows.iter().enumerate().for_each(|(number, flow)| queue.push(flow, number));
        let mut used_us = vec![0; flows.len()];
        while used_us.iter().sum::<u64>() < 1_000_000 {
            let next = queue.pop().unwrap();
            used_us[next] += connections[next].1;
            queue.charge(&mut flows[next], connections[next].1);
            queue.push(&flows[next], next);
        }
        used_us.iter().map(|us| (us + 5_000) / 10_000).collect()
    }

    #[test]
    fn neither_more_connections_nor_longer_turns_gain_time() {
        let connections = [("a", 500), ("b", 2_000), ("b", 100)];
        assert_eq!(shares(&mut FairQueue::default(), &connections), [50, 25, 25]);
    }

    #[test]
    fn a_light_connection_goes_before_a_flood_of_its_own_user() {
        let mut queue = FairQueue::default();
        let mut light = Flow::new(Tenant::of(&"a"));
        shares(&mut queue, &[("a", 2_000); 50]);
        queue.charge(&mut light, 100);
        queue.push(&light, 50);
        assert_eq!(queue.pop(), Some(50));
    }
}
