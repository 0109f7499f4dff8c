//! The live status of a connector's task on this node: its counters, lag, last error and warnings.
//!
//! The task updates the status as it works, and the node's service reads it for reports and metrics. Most
//! warnings are derived from the counters when the status is read.
//!
//! An *assignment* is one placement of the task on this node with one definition. The counters run on across
//! assignments, whereas errors and warnings concern only the current one.
//!
//! Many warnings concern maps whose rows are *events* of an *entity*, such as the payments of a card. An
//! event is written once, and gets *rolling features*, aggregates over the entity's earlier events. Its
//! columns are then *fixed*, except for *labels*, whose values become known later.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use embergrid_api::resource::warning::{Warning, WarningKind};
use embergrid_catalog::Map;
use embergrid_types::{Error, SplitId};
use parking_lot::Mutex;

use crate::{dead_letters::retry::Retries, decode::FieldWatch, symptoms::RecentShare};

/// Maximum number of entities in [`Observed::entities`].
const SAMPLED_ENTITIES: usize = 64;
/// A `where` that has dropped this many records, and passed none, is probably wrong.
const MANY_FILTERED: u64 = 100;
/// Minimum number of late events for a warning. Fewer may be chance.
const MIN_LATE: u64 = 3;

/// The status that a task updates, and others read. It lasts as long as the connector, so that the counts of
/// a task that has failed or moved still reach the metrics.
#[derive(Debug, Default)]
pub(crate) struct TaskStatus {
    observed: Mutex<Observed>,
    pub(crate) retries: Retries,
}

/// The observations of a task.
#[derive(Clone, Debug, Default)]
pub(crate) struct Observed {
    /// Whether the catalog places the task on this node now. If not, only the counts are valid.
    pub(crate) is_assigned: bool,
    /// Whether the task has reached the external system since it last started.
    pub(crate) is_connected: bool,
    /// The error that caused the last restart, or the reason why the external system is unreachable now.
    /// Connecting clears it.
    pub(crate) error: Option<Error>,
    /// The reason why a partition or a target has not been accepting the task's records. Unlike `error`, it
    /// is not cleared by a new connection.
    pub(crate) stall: Option<Error>,
    /// The conditions that do not stop the task, but need the user's attention.
    warnings: Vec<Warning>,
    /// Records that are committed: to the map by a source, to the target by a sink.
    pub(crate) records: u64,
    /// Records that were read again and skipped.
    pub(crate) repeats: u64,
    /// Records that `where` has dropped.
    pub(crate) filtered: u64,
    /// Removals that are committed.
    pub(crate) removals: u64,
    /// The removals that matched no row.
    pub(crate) unmatched: u64,
    /// The records whose labels were queued for archived rows.
    pub(crate) queued: u64,
    /// The deletes that earlier assignments have ignored. Those of the current one are counted in `watch`.
    ignored_before: u64,
    /// Records that differed from their stored event in a fixed column.
    pub(crate) differing: u64,
    /// The warning for each column in which records of this assignment have differed, by its index.
    differing_columns: BTreeMap<usize, Warning>,
    /// Puts that met another event at their key, and so were not counted in rolling features.
    pub(crate) overwrites: u64,
    /// Records that were given up, and stored for a retry.
    pub(crate) dead_letters: u64,
    /// The times that changes of a partition have left its log before a sink read them.
    pub(crate) overruns: u64,
    pub(crate) lag: Lag,
    /// The bytes of WAL that PostgreSQL keeps for the source's replication slot.
    pub(crate) wal_bytes: Option<u64>,
    /// The monotonic time since which a sink or a file source has been behind, in microseconds. The lag is
    /// measured from this time, so it keeps growing across retries.
    pub(crate) behind_since_us: Option<u64>,
    /// The time for which a sink is meant to gather rows, in microseconds. It does not count as lag.
    pub(crate) max_age_us: u64,
    /// The split (file or topic partition) in which each sampled entity was first seen, by the entity's hash.
    /// The sample is the entities with the smallest hashes, so that all nodes sample the same ones.
    pub(crate) entities: BTreeMap<u64, SplitId>,
    /// Whether a sampled entity was seen in two splits, so that the order of its events is undefined.
    pub(crate) has_scattered_entity: bool,
    /// The events of this assignment that came after a newer one of their entity.
    pub(crate) late: u64,
    /// The count of records when the task got its assignment.
    records_before: u64,
    /// The share of late events among recent records.
    late_share: RecentShare,
    /// Whether a record has come too late to get its rolling features.
    pub(crate) has_too_late_event: bool,
    /// Whether a row that may be new was taken for an expired one.
    pub(crate) has_skipped_row: bool,
    /// Whether an update has found no row, and did not carry the old key with which to look for it elsewhere.
    pub(crate) has_untraced_update: bool,
    /// Whether a record has had a time that suggests a wrong unit.
    pub(crate) has_time_in_1970: bool,
    /// Whether a row has passed `where`.
    pub(crate) has_row: bool,
    /// The observations of a source's decoders about the fields of its records.
    pub(crate) watch: Arc<FieldWatch>,
    /// The count of filtered records when the task got its assignment.
    filtered_before: u64,
    /// The share of recent removals that matched no row.
    unmatched_share: RecentShare,
    /// The share of `overwrites` among recent records.
    overwritten_share: RecentShare,
}

/// The distance between a task and the end of its input. A field is `None` if the external system cannot tell
/// it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Lag {
    pub(crate) records: Option<u64>,
    pub(crate) bytes: Option<u64>,
    /// The age of the oldest record that is not committed; 0 if there is none.
    pub(crate) seconds: Option<f64>,
}

impl TaskStatus {
    pub(crate) fn observed(&self) -> Observed {
        self.observed.lock().clone()
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut Observed)) {
        change(&mut self.observed.lock());
    }

    /// Records that the external system answers.
    pub(crate) fn connected(&self) {
        self.update(|observed| {
            observed.is_connected = true;
            observed.error = None;
        });
    }

    /// Records that the external system is unreachable, and that the task or its client library is retrying.
    pub(crate) fn retrying(&self, error: Error) {
        self.update(|observed| {
            observed.is_connected = false;
            observed.error = Some(error);
        });
    }

    /// Replaces the warnings of one kind. Empty `texts` clear them.
    pub(crate) fn warn(&self, kind: WarningKind, texts: impl IntoIterator<Item = String>) {
        let new: Vec<_> = texts.into_iter().map(|text| Warning { kind, text }).collect();
        self.update(|observed| {
            observed.warnings.retain(|warning| warning.kind != kind);
            observed.warnings.extend(new);
        });
    }

    pub(crate) fn set_lag(&self, lag: Lag) {
        self.update(|observed| observed.lag = lag);
    }
}

impl Observed {
    /// Begins a new assignment. Everything is reset except for the counters and the size of the WAL.
    pub(crate) fn restart(&mut self) {
        let Observed {
            records,
            repeats,
            filtered,
            removals,
            unmatched,
            queued,
            differing,
            overwrites,
            dead_letters,
            overruns,
            wal_bytes,
            ..
        } = *self;

        *self = Observed {
            is_assigned: true,
            ignored_before: self.ignored(),
            differing,
            records,
            repeats,
            dead_letters,
            overruns,
            filtered,
            removals,
            unmatched,
            queued,
            overwrites,
            wal_bytes,
            records_before: records,
            late_share: RecentShare::after(0, records),
            filtered_before: filtered,
            unmatched_share: RecentShare::after(unmatched, removals),
            overwritten_share: RecentShare::after(overwrites, records),
            ..Observed::default()
        };
    }

    /// The deletes and truncations that have had no effect.
    pub(crate) fn ignored(&self) -> u64 {
        self.ignored_before + self.watch.ignored.load(Relaxed)
    }

    /// Notes that a record has differed from its stored event in a column.
    pub(crate) fn note_differing_column(&mut self, map: &Map, column: usize) {
        let Some(schema) = map.schema() else { return };
        let Some(name) = schema.columns().get(column).map(|column| &column.name) else { return };

        let is_label = map.enrichment.labels.contains(name);
        self.differing_columns.entry(column).or_insert_with(|| fixed_column_warning(name, is_label));
    }

    /// Brings the shares that warnings depend on up to date with the counts.
    pub(crate) fn follow_counts(&mut self) {
        self.late_share.follow(self.late, self.records);
        self.unmatched_share.follow(self.unmatched, self.removals);
        self.overwritten_share.follow(self.overwrites, self.records);
    }

    /// All current warnings, sorted by kind: those that the task has set, and those that follow from its
    /// records.
    pub(crate) fn all_warnings(&self) -> Vec<Warning> {
        let mut warnings = self.warnings.clone();
        warnings.extend(self.watch.warnings());
        warnings.extend(self.record_warnings());
        warnings.extend(self.differing_columns.values().cloned());
        warnings.sort_by_key(|warning| warning.kind);
        warnings
    }

    /// Whether many events are late: 1 % of this assignment's records, or more than 10 % of the recent ones.
    /// The total counts too, because the rows of an unsorted backlog stay wrong after the backlog is read.
    fn is_unordered(&self) -> bool {
        let records = self.records - self.records_before;
        self.late >= MIN_LATE.max(records / 100) || self.late_share.exceeds(0.1)
    }

    /// The warnings that follow from the counters and flags.
    fn record_warnings(&self) -> Vec<Warning> {
        let conditions = [
            (
                self.has_too_late_event,
                WarningKind::LateEvents,
                "events came too late, and were stored without rolling features: sort the input by time, or \
                 raise the map's `lateness`",
            ),
            (
                self.is_unordered(),
                WarningKind::UnorderedEvents,
                "many events came after newer ones of their entity, so the rolling features of the newer \
                 events lack them. Sort each file or topic partition by time, or load the history with \
                 `embergrid map load`, which sorts it. If live files or topic partitions lag behind each \
                 other, raise `idle_wait`",
            ),
            (
                self.has_time_in_1970,
                WarningKind::TimeUnit,
                "times in January 1970 were read: check their unit in the source's `columns`",
            ),
            (
                !self.has_row && self.filtered - self.filtered_before >= MANY_FILTERED,
                WarningKind::AllFiltered,
                "`where` has dropped every record so far: try it with `embergrid apply --dry-run`",
            ),
            (
                self.has_skipped_row,
                WarningKind::SkippedRows,
                "rows that the map lacks were skipped, because rows of their age have expired or were \
                 erased, and they could count twice or come back. Load those that were never counted with \
                 `embergrid map load --history`; from PostgreSQL, `embergrid connector reset` with `--force` \
                 loads them all",
            ),
            (
                self.has_untraced_update,
                WarningKind::StaleRows,
                "updates without `before` found no row. If they have changed the map's key or affinity, \
                 their old rows are still in the map: remove those, and send whole, unflattened events \
                 (`REPLICA IDENTITY FULL`), or add these columns to Debezium's `message.key.columns`",
            ),
            (
                self.unmatched_share.exceeds(0.5),
                WarningKind::UnmatchedRemovals,
                "most tombstones, deletes and updates match no row: unless their rows have expired or were \
                 filtered, check that they give the same key and affinity as the other records. An update \
                 that makes a row pass `where` is an event only if it has the old row \
                 (`REPLICA IDENTITY FULL`)",
            ),
            (
                self.overwritten_share.exceeds(0.1),
                WarningKind::KeyCollapses,
                "records with different times have the same key, so only the first is stored and counts as \
                 an event: give each event a key of its own, such as `@id`",
            ),
        ];

        conditions
            .into_iter()
            .filter(|(holds, ..)| *holds)
            .map(|(_, kind, text)| Warning::new(kind, text))
            .collect()
    }

    /// Warns that a snapshot has left the label in this column true without a time.
    pub(crate) fn note_undated_label(&mut self, map: &Map, column: usize) {
        let kind = WarningKind::UndatedLabels;
        let Some(label) = map.schema().and_then(|schema| schema.columns().get(column)) else { return };
        if self.warnings.iter().any(|warning| warning.kind == kind) {
            return;
        }

        let label = &label.name;
        let text = format!(
            "a snapshot has rows whose label `{label}` is true without a time, so no window counts it there. \
             Map that time, as in `columns.{label}_at = \"FIELD\"`, or set `label_delay` to the label's \
             usual delay. New rows count these labels once the table has been read again"
        );
        self.warnings.push(Warning { kind, text });
    }

    /// Brings the lag of a task that is behind up to date.
    pub(crate) fn age_lag(&mut self, now_us: u64) {
        if let Some(since_us) = self.behind_since_us {
            let lag_us = now_us.saturating_sub(since_us).saturating_sub(self.max_age_us);
            self.lag.seconds = Some(lag_us as f64 / 1e6);
        }
    }

    /// Notes that no record is waiting.
    pub(crate) fn catch_up(&mut self) {
        self.behind_since_us = None;
        self.lag.seconds = Some(0.0);
    }

    /// Notes that the entity with this hash was seen in `split`, if it belongs to the sample.
    pub(crate) fn sample_entity(&mut self, hash: u64, split: SplitId) {
        let is_full = self.entities.len() == SAMPLED_ENTITIES;
        if is_full && self.entities.last_key_value().is_some_and(|(greatest, _)| *greatest < hash) {
            return;
        }

        let first_split = *self.entities.entry(hash).or_insert(split);
        if first_split != split {
            self.has_scattered_entity = true;
        }
        if self.entities.len() > SAMPLED_ENTITIES {
            self.entities.pop_last();
        }
    }
}

/// The warning about records that tried to change a column whose value is fixed once an event is stored.
fn fixed_column_warning(column: &str, is_label: bool) -> Warning {
    let text = if is_label {
        format!(
            "records have changed the label `{column}` after windows had counted it, and the map keeps the \
             counted value: set it before the label in the windows' `on`, or together with it"
        )
    } else {
        format!(
            "records have changed `{column}` in stored events, and the map keeps the first value, since an \
             event is written once. To follow it, add a column such as `final_{column}` with `label = true`, \
             and set `columns.final_{column} = \"{column}\"` in the source"
        )
    };
    Warning::new(WarningKind::FixedColumn, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_replaces_only_those_of_its_kind() {
        let status = TaskStatus::default();
        status.warn(WarningKind::NoFiles, ["a".to_owned(), "b".to_owned()]);
        status.warn(WarningKind::FieldMissing, Some("c".to_owned()));
        status.warn(WarningKind::NoFiles, None);
        assert_eq!(status.observed().all_warnings(), [Warning::new(WarningKind::FieldMissing, "c")]);
    }

    #[test]
    fn a_new_assignment_keeps_the_counts_and_ends_their_warnings() {
        let mut observed = Observed { filtered: 1000, removals: 20, unmatched: 11, ..Observed::default() };
        observed.follow_counts();
        assert_eq!(observed.all_warnings().len(), 2);
        observed.restart();
        observed.follow_counts();
        assert_eq!((observed.filtered, observed.unmatched, observed.all_warnings().len()), (1000, 11, 0));
    }

    #[test]
    fn late_events_warn_by_their_total_or_their_recent_share() {
        let mut observed = Observed::default();
        for (late, records, warns) in [
            (2, 10, false),
            (500, 1_000, true),
            (500, 40_000, true),
            (500, 1_000_000, false),
            (5_000, 1_010_000, true),
        ] {
            observed.late = late;
            observed.records = records;
            observed.follow_counts();
            assert_eq!(observed.is_unordered(), warns, "{late} of {records}");
        }
    }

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
