//! PURE: connection table with idle eviction. At the limit, the connection that has been idle longest is
//! closed to admit a new one.
//!
//! A connection is idle while it has no request in flight. Time is counted in sweeps, which are a second
//! apart. A connection within the limit is *regular*. A few *spare* ones are admitted beyond it, so that
//! health checks are answered even while all others are in use.
//!
//! Requests do not touch the table. They set a reference bit in their connection's [`Activity`], and a sweep
//! or an eviction that finds it moves the connection to the back of the queue (second chance). So the order
//! is exact to one sweep.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use super::activity::Activity;

/// The number of spare connections beyond the limit. They serve health checks, and get an overload error for
/// other requests.
const SPARE: usize = 32;
/// The time limit for a connection's first request, in sweeps.
const FIRST_REQUEST_SWEEPS: u64 = 5;

/// Identifies one connection of a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct ConnectionId(u64);

/// The open connections. `H` closes its connection when it is dropped.
#[derive(Debug)]
pub(super) struct ConnectionTable<H> {
    max: usize,
    /// The number of open connections that are not spare.
    regular: usize,
    open: HashMap<ConnectionId, Entry<H>>,
    /// The eviction queue: the connections that were idle when last checked, oldest first.
    idle: BTreeMap<u64, ConnectionId>,
    /// The counter for both ids and queue positions.
    next: u64,
    sweeps: u64,
}

#[derive(Debug)]
struct Entry<H> {
    _closer: H,
    activity: Arc<Activity>,
    /// The position in the eviction queue.
    idle: Option<u64>,
    /// The sweep count at which the connection became idle.
    idle_since: u64,
    /// Whether it has ever made a request.
    has_asked: bool,
}

impl<H> ConnectionTable<H> {
    /// Creates a table with a limit of `max` connections.
    pub(super) fn new(max: usize) -> Self {
        ConnectionTable { max, regular: 0, open: HashMap::new(), idle: BTreeMap::new(), next: 0, sweeps: 0 }
    }

    /// Admits a connection. At the limit, evicts the one that has been idle longest. Returns `None` if all
    /// are in use.
    pub(super) fn admit(&mut self, closer: H, activity: Arc<Activity>) -> Option<ConnectionId> {
        if self.open.len() >= self.max && !self.free_slot() {
            return None;
        }

        let id = ConnectionId(self.next);
        self.next += 1;
        if self.regular < self.max {
            activity.set_regular();
            self.regular += 1;
        }

        self.open
            .insert(id, Entry { _closer: closer, activity, idle: None, idle_since: 0, has_asked: false });
        self.requeue(id);
        Some(id)
    }

    /// Frees a slot, or uses a spare one. A connection that became idle since the last sweep is not evicted
    /// while spare slots remain, because its next request may be about to arrive.
    fn free_slot(&mut self) -> bool {
        let has_spare = self.open.len() < self.max + SPARE;
        let oldest = self.oldest(|_| true).and_then(|id| self.open.get(&id));
        match oldest {
            Some(oldest) if !has_spare || oldest.idle_since < self.sweeps => self.close_oldest(),
            _ => has_spare,
        }
    }

    /// Closes the connection that has been idle for longest; false if all are in use.
    pub(super) fn close_oldest(&mut self) -> bool {
        let Some(oldest) = self.oldest(|_| true) else { return false };
        self.close(oldest);
        true
    }

    /// Removes a connection from the table, which closes it.
    pub(super) fn close(&mut self, id: ConnectionId) {
        let Some(entry) = self.open.remove(&id) else { return };
        if entry.activity.is_regular() {
            self.regular -= 1;
        }
        if let Some(place) = entry.idle {
            self.idle.remove(&place);
        }
    }

    /// Promotes a spare connection on which a request has started, evicting an idle one if necessary. Returns
    /// false if no regular slot is available: the connection may then only make health checks.
    pub(super) fn make_regular(&mut self, id: ConnectionId) -> bool {
        let spare = self.open.get(&id).filter(|entry| !entry.activity.is_regular());
        // The connection is already regular, or was just closed and cannot receive a response.
        let Some(activity) = spare.map(|entry| entry.activity.clone()) else { return true };

        if self.regular >= self.max {
            let Some(idle) = self.oldest(Activity::is_regular) else { return false };
            self.close(idle);
        }

        activity.set_regular();
        self.regular += 1;
        true
    }

    /// The eligible connection that has been idle for longest. Those that were used since they were queued
    /// move to the back on the way.
    fn oldest(&mut self, is_eligible: fn(&Activity) -> bool) -> Option<ConnectionId> {
        // Make only one pass, because other threads keep setting the bits.
        for _ in 0..=self.idle.len() {
            let mut queued = self.idle.values().filter_map(|id| self.open.get_key_value(id));
            let (&id, entry) = queued.find(|(_, entry)| is_eligible(&entry.activity))?;
            if !entry.activity.is_used() {
                return Some(id);
            }
            self.requeue(id);
        }
        None
    }

    /// Moves a connection to the back of the eviction queue, or removes it from the queue while a request is
    /// in flight.
    pub(super) fn requeue(&mut self, id: ConnectionId) {
        let Some(entry) = self.open.get_mut(&id) else { return };
        entry.has_asked |= entry.activity.is_used();
        if let Some(place) = entry.idle.take() {
            self.idle.remove(&place);
        }

        if entry.activity.enqueue() {
            entry.idle = Some(self.next);
            entry.idle_since = self.sweeps;
            self.idle.insert(self.next, id);
            self.next += 1;
        }
    }

    /// Closes the connections that have not made their first request in time. Call it once per second.
    pub(super) fn sweep(&mut self) {
        // Connections that were used since they were queued get their second chance.
        let is_used = |id: &ConnectionId| self.open.get(id).is_some_and(|entry| entry.activity.is_used());
        let used: Vec<ConnectionId> = self.idle.values().copied().filter(is_used).collect();
        for id in used {
            self.requeue(id);
        }

        self.sweeps += 1;
        let is_late = |id: &ConnectionId| {
            let entry = self.open.get(id);
            entry.is_some_and(|entry| {
                !entry.has_asked && entry.idle_since + FIRST_REQUEST_SWEEPS < self.sweeps
            })
        };
        let late: Vec<ConnectionId> = self.idle.values().copied().filter(is_late).collect();
        for id in late {
            self.close(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Weak;

    use super::*;

    /// A table, and whether each connection that it admitted is open.
    struct Port {
        table: ConnectionTable<Arc<()>>,
        open: Vec<(Option<ConnectionId>, Weak<()>)>,
    }

    impl Port {
        fn new(max: usize) -> Self {
            Port { table: ConnectionTable::new(max), open: Vec::new() }
        }

        fn connect(&mut self) -> Option<ConnectionId> {
            let closer = Arc::new(());
            let is_open = Arc::downgrade(&closer);
            let id = self.table.admit(closer, Arc::default());
            self.open.push((id, is_open));
            id
        }

        fn begin(&mut self, id: ConnectionId) -> bool {
            self.table.open[&id].activity.begin();
            self.table.make_regular(id)
        }

        fn end(&mut self, id: ConnectionId) {
            if self.table.open[&id].activity.end() {
                self.table.requeue(id);
            }
        }

        /// Connects, and starts a request that stays in flight.
        fn work(&mut self) -> ConnectionId {
            let id = self.connect().expect("the table is not full");
            assert!(self.begin(id));
            id
        }

        fn is_open(&self, id: Option<ConnectionId>) -> bool {
            let found = self.open.iter().find(|(known, _)| id.is_some() && *known == id);
            found.is_some_and(|(_, open)| open.strong_count() > 0)
        }
    }

    #[test]
    fn the_longest_idle_connection_is_evicted() {
        let mut port = Port::new(3);
        let early = port.connect();
        let working = port.work();
        let late = port.connect();
        // Between requests, a connection is as idle as one that has made none.
        assert!(port.begin(early.unwrap()));
        port.end(early.unwrap());
        port.table.sweep();
        let next = port.connect();
        assert_eq!([early, Some(working), late, next].map(|id| port.is_open(id)), [true, true, false, true]);
        port.table.sweep();
        port.connect();
        assert_eq!([early, Some(working), next].map(|id| port.is_open(id)), [false, true, true]);
    }

    #[test]
    fn health_checks_are_answered_while_all_connections_are_in_use() {
        let mut port = Port::new(2);
        let working = [port.work(), port.work()];
        let first = port.connect().unwrap();
        let second = port.connect().unwrap();
        assert!(port.is_open(Some(first)), "it may be about to ask");
        assert!(!port.begin(first), "it may ask for the node's health alone");
        port.table.close(working[0]);
        port.table.close(second);
        assert!(port.begin(first), "a slot is free by now");
        assert!(port.is_open(Some(working[1])));
    }

    #[test]
    fn a_flood_of_silent_connections_keeps_nobody_out() {
        let mut port = Port::new(10);
        let working = port.work();
        for _ in 0..10_000 {
            assert!(port.connect().is_some());
        }
        assert_eq!(port.table.open.len(), 10 + SPARE);
        let check = port.connect().unwrap();
        assert!(port.begin(check), "a silent one is evicted");
        assert!(port.is_open(Some(working)) && port.is_open(Some(check)));
    }

    #[test]
    fn an_idle_connection_is_evicted_for_one_with_a_request() {
        let mut port = Port::new(2);
        let idle = [port.work(), port.work()];
        port.end(idle[1]);
        let next = port.connect().unwrap();
        assert!(port.begin(next));
        assert_eq!([idle[0], idle[1], next].map(|id| port.is_open(Some(id))), [true, false, true]);
        let last = port.connect().unwrap();
        assert!(!port.begin(last), "all are in use");
    }

    #[test]
    fn nothing_is_admitted_while_all_are_in_use_the_spare_ones_too() {
        let mut port = Port::new(1);
        for _ in 0..1 + SPARE {
            let id = port.connect().unwrap();
            port.begin(id);
        }
        assert_eq!(port.connect(), None);
    }

    #[test]
    fn a_connection_can_be_evicted_again_after_a_long_request() {
        let mut port = Port::new(1);
        let working = port.work();
        port.table.sweep();
        assert!(!port.table.close_oldest());
        port.end(working);
        assert!(port.table.close_oldest());
    }

    #[test]
    fn a_first_request_has_to_come_in_time() {
        let mut port = Port::new(9);
        let silent = port.connect();
        let idle = port.work();
        let working = port.work();
        port.end(idle);
        for _ in 0..=FIRST_REQUEST_SWEEPS {
            assert!(port.is_open(silent));
            port.table.sweep();
        }
        assert_eq!([silent, Some(idle), Some(working)].map(|id| port.is_open(id)), [false, true, true]);
        assert_eq!((port.table.open.len(), port.table.idle.len()), (2, 1));
    }
}
