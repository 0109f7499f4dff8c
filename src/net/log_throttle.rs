//! Rate limit for repeated log messages.

use std::{collections::HashMap, hash::Hash, time::Duration};

use tokio::time::Instant;

/// The minimum time between two messages with the same key.
const INTERVAL: Duration = Duration::from_secs(60);
/// The maximum number of tracked keys. Unauthenticated nodes can produce any number of them; further ones are
/// not logged.
const MAX_KEYS: usize = 1_024;

/// Allows a log message once per interval, for each key.
#[derive(Debug)]
pub struct LogThrottle<K> {
    logged: HashMap<K, Instant>,
}

impl<K> Default for LogThrottle<K> {
    fn default() -> Self {
        LogThrottle { logged: HashMap::new() }
    }
}

impl<K: Eq + Hash> LogThrottle<K> {
    /// Creates an empty throttle.
    pub fn new() -> Self {
        LogThrottle::default()
    }

    /// Whether to log a message now; if so, its interval begins.
    pub fn allows(&mut self, key: K, now: Instant) -> bool {
        let is_recent = |at: &Instant| now.duration_since(*at) < INTERVAL;
        if self.logged.get(&key).is_some_and(is_recent) {
            return false;
        }

        // Expired keys are removed only when the table is full.
        if self.logged.len() >= MAX_KEYS {
            self.logged.retain(|_, at| is_recent(at));
        }
        if self.logged.len() >= MAX_KEYS {
            return false;
        }

        self.logged.insert(key, now);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_is_logged_once_per_interval() {
        let mut throttle = LogThrottle::new();
        let start = Instant::now();
        assert!(throttle.allows("a", start));
        assert!(throttle.allows("b", start));
        assert!(!throttle.allows("a", start + Duration::from_secs(59)));
        assert!(throttle.allows("a", start + INTERVAL));
        assert!(!throttle.allows("a", start + INTERVAL));
    }

    #[test]
    fn a_flood_of_keys_is_forgotten_after_the_interval() {
        let mut throttle = LogThrottle::new();
        let start = Instant::now();
        (0..MAX_KEYS).for_each(|key| assert!(throttle.allows(key, start)));
        assert!(!throttle.allows(MAX_KEYS, start));
        assert!(throttle.allows(MAX_KEYS, start + INTERVAL));
        assert_eq!(throttle.logged.len(), 1);
    }
}
