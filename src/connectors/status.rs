//! The live status of a connector's task on this node.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;

use embergrid_base::types::{Error, SplitId};

/// The number of entities in [`Observed::entities`].
const SAMPLED_ENTITIES: usize = 64;

/// The status that a task updates, and others read. It lasts as long as the connector, so that the counts of a task
/// that has failed or moved still reach the metrics.
#[derive(Debug, Default)]
pub(crate) struct TaskStatus(Mutex<Observed>);

/// The observations of a task.
#[derive(Clone, Debug, Default)]
pub(crate) struct Observed {
    /// Whether the catalog places the task on this node now. If not, only the counts are valid.
    pub(crate) is_assigned: bool,
    /// Whether it has reached the other system since it last started.
    pub(crate) is_connected: bool,
    /// The reason why it last started again, until it is connected; or why the other system is out of reach now.
    pub(crate) error: Option<Error>,
    /// The reason why a partition or a target has not been taking its records. A new connection does not end it.
    pub(crate) stall: Option<Error>,
    /// The conditions that do not stop it, but need its user's attention.
    pub(crate) warnings: Vec<String>,
    /// Records that are committed: to the map by a source, to the target by a sink.
    pub(crate) records: u64,
    /// Records that were read again and skipped.
    pub(crate) repeats: u64,
    pub(crate) dead_letters: u64,
    pub(crate) overruns: u64,
    pub(crate) lag: Lag,
    /// The bytes of WAL that PostgreSQL keeps for the slot.
    pub(crate) wal_bytes: Option<u64>,
    /// The monotonic time since which a sink or a file source has been behind, in microseconds. Its lag grows from there over
    /// all retries.
    pub(crate) behind_since_us: Option<u64>,
    /// The time for which a sink is meant to gather rows, in microseconds. It does not count as lag.
    pub(crate) max_age_us: u64,
    /// The split of each of the entities with the least hashes: a sample that all nodes share.
    pub(crate) entities: BTreeMap<u64, SplitId>,
    /// Whether one of them has come in two splits, so that the order of its events is not defined.
    pub(crate) has_scattered_entity: bool,
    /// Whether a record has come too late to get its rolling features.
    pub(crate) has_too_late_event: bool,
    /// Whether a record has had a time that suggests a wrong `time_unit`.
    pub(crate) has_time_in_1970: bool,
    /// The [expected fields](crate::source::Decoded::absent) that every record so far has lacked; none before the first.
    unseen_fields: Option<Vec<Arc<str>>>,
}

/// The distance between a task and the end of its input. Each part is none where the system cannot tell.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Lag {
    pub(crate) records: Option<u64>,
    pub(crate) bytes: Option<u64>,
    /// The age of the oldest record that is not committed; 0 if there is none.
    pub(crate) seconds: Option<f64>,
}

impl TaskStatus {
    pub(crate) fn observed(&self) -> Observed {
        self.0.lock().clone()
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut Observed)) {
        change(&mut self.0.lock());
    }

    /// The other system answers.
    pub(crate) fn connected(&self) {
        self.update(|observed| (observed.is_connected, observed.error) = (true, None));
    }

    /// The other system is out of reach, and the task or its client library retries.
    pub(crate) fn retrying(&self, error: Error) {
        self.update(|observed| (observed.is_connected, observed.error) = (false, Some(error)));
    }

    pub(crate) fn set_lag(&self, lag: Lag) {
        self.update(|observed| observed.lag = lag);
    }
}

impl Observed {
    /// Forgets everything but the counts and the WAL, when a task gets a new assignment.
    pub(crate) fn restart(&mut self) {
        let Observed { records, repeats, dead_letters, overruns, wal_bytes, .. } = *self;
        *self = Observed {
            is_assigned: true,
            records,
            repeats,
            dead_letters,
            overruns,
            wal_bytes,
            ..Observed::default()
        };
    }

    /// Notes the expected fields that a record lacks.
    pub(crate) fn note_absent(&mut self, fields: Vec<Arc<str>>) {
        match &mut self.unseen_fields {
            Some(unseen) if *unseen == fields => {}
            Some(unseen) => unseen.retain(|field| fields.contains(field)),
            None => self.unseen_fields = Some(fields),
        }
    }

    /// The adapter's warnings, and those about the records.
    pub(crate) fn all_warnings(&self) -> Vec<String> {
        let mut warnings = self.warnings.clone();
        if let Some(unseen) = self.unseen_fields.as_ref().filter(|unseen| !unseen.is_empty()) {
            warnings.push(format!(
                "no record so far has had `{}`: if a field has another name, give it in `columns`",
                unseen.join("`, `")
            ));
        }
        if self.has_too_late_event {
            let warning = "events came too late, and were stored without rolling features: sort the input by time, or raise the \
                 map's `lateness`";
            warnings.push(warning.to_owned());
        }
        if self.has_time_in_1970 {
            warnings.push("times in January 1970 were read: check the source's `time_unit`".to_owned());
        }
        warnings
    }

    /// Brings the lag of a task that is behind up to date.
    pub(crate) fn age_lag(&mut self, now_us: u64) {
        if let Some(since_us) = self.behind_since_us {
            self.lag.seconds =
                Some(now_us.saturating_sub(since_us).saturating_sub(self.max_age_us) as f64 / 1e6);
        }
    }

    /// Notes that no record is waiting.
    pub(crate) fn catch_up(&mut self) {
        (self.behind_since_us, self.lag.seconds) = (None, Some(0.0));
    }

    /// Notes that an entity with this hash has come in a split.
    pub(crate) fn sample_entity(&mut self, hash: u64, split: SplitId) {
        let is_full = self.entities.len() == SAMPLED_ENTITIES;
        if is_full && self.entities.last_key_value().is_some_and(|(greatest, _)| *greatest < hash) {
            return;
        }
        self.has_scattered_entity |= *self.entities.entry(hash).or_insert(split) != split;
        if self.entities.len() > SAMPLED_ENTITIES {
            self.entities.pop_last();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_that_wait_for_their_file_to_close_are_no_lag() {
        let mut observed =
            Observed { behind_since_us: Some(1_000_000), max_age_us: 300_000_000, ..Observed::default() };
        for (now_us, seconds) in [(300_000_000, 0.0), (311_000_000, 10.0)] {
            observed.age_lag(now_us);
            assert_eq!(observed.lag.seconds, Some(seconds));
        }
    }
}
