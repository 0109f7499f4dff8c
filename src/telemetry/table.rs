//! The table of metric families.
//!
//! Each family is declared once, by a row at the end of this file:
//!
//! ```text
//! events(map): Counter = "embergrid_events_total",
//!     "Events sent to subscribers.";
//! ```
//!
//! A row has the family's name in the code, its labels, the type of its series, its name in Prometheus, and
//! its help text. A histogram also names its buckets, as in `Histogram(DURATION)`. The row above generates:
//!
//! * The field `events: Family<Counter>` of [`Families`], and its initialisation.
//! * The family's part of the text that Prometheus scrapes. Families appear there, and in the reference, in
//!   the order of the rows.
//! * The method `Metrics::events(&self, map: &str) -> Arc<Counter>`, which returns one series.

use std::{fmt, sync::Arc};

use super::{
    family::Family,
    metrics::Metrics,
    series::{Counter, DURATION, FINE_DURATION, FloatGauge, Gauge, Histogram, ROWS, TimeCounter},
};

/// Generates [`Families`], and a method of [`Metrics`] for each family, from the rows of the table.
macro_rules! families {
    ($(
        $field:ident($($label:ident),*): $series:ident $(($scale:expr))? = $name:literal, $help:literal;
    )*) => {
        /// All metric families of a node, one field for each.
        #[derive(Debug)]
        pub(super) struct Families {
            $(pub(super) $field: Family<$series>,)*
        }

        impl Families {
            /// Creates the families, without series.
            pub(super) fn new() -> Self {
                Families {
                    // The closure creates a series: `Counter::new()`, or `Histogram::new(DURATION)`.
                    $($field: Family::new(
                        $name,
                        $help,
                        &[$(stringify!($label)),*],
                        || $series::new($($scale)?),
                    ),)*
                }
            }

            /// Writes all families in the Prometheus text format, in the order of the table.
            pub(super) fn write(&self, out: &mut String) -> fmt::Result {
                $(self.$field.write(out)?;)*
                Ok(())
            }
        }

        // Each method has one parameter for each label, so the compiler checks the number of label values.
        impl Metrics {
            $(
                #[doc = $help]
                pub fn $field(&self, $($label: &str),*) -> Arc<$series> {
                    self.families.$field.with(&[$($label),*])
                }
            )*
        }
    };
}

families! {
    // Client operations (`operations.rs`).
    operations(map, kind, outcome): Counter = "embergrid_operations_total",
        "Client operations, by `map`, `kind` and `outcome`. The `map` label is empty if the map does not \
         exist.";
    operation_durations(map, kind): Histogram(DURATION) = "embergrid_operation_duration_seconds",
        "Latency of client operations on the server, by `map` and `kind`.";

    // The stages of writes.
    write_stage_durations(stage): Histogram(DURATION) = "embergrid_write_stage_duration_seconds",
        "Time that client writes waited in each `stage`. A write is counted only in stages where it waited.";
    slow_writes(): Counter = "embergrid_slow_writes_total",
        "Client writes that took `server.slow_write_ms` or longer.";
    trace_spans(outcome): Counter = "embergrid_trace_spans_total",
        "Trace spans, by `outcome`: `exported`, `dropped` because the queue was full, or `failed` to export.";

    // Bindings (`bindings.rs`).
    scores(binding, model, version, outcome): Counter = "embergrid_scores_total",
        "Rows that a binding tried to score, by `binding`, `model`, `version` and `outcome`.";
    computed_reasons(binding, failed): Counter = "embergrid_reasons_total",
        "Rows for which reason codes were computed, by `binding` and whether the computation `failed`.";
    pending_reasons(): Gauge = "embergrid_pending_reasons",
        "Rows that are waiting for their reason codes, in this node's primary replicas.";
    decided_writes(binding, outcome, fallback): Counter = "embergrid_decisions_total",
        "Decisions, by `binding`, `outcome` and whether the `fallback` was used.";

    // Inference (`inference.rs`). The names have the suffixes of Triton's `nv_inference_*`.
    inference_successes(model, version): Counter = "embergrid_inference_request_success",
        "Rows for which inference succeeded, by `model` and `version`.";
    inference_failures(model, version): Counter = "embergrid_inference_request_failure",
        "Rows for which inference failed.";
    inference_rows(model, version): Counter = "embergrid_inference_count",
        "Rows passed through the model.";
    inference_batches(model, version): Counter = "embergrid_inference_exec_count",
        "Batches passed through the model.";
    inference_queue_us(model, version): Counter = "embergrid_inference_queue_duration_us",
        "Total time that batches waited in the queue, in microseconds.";
    inference_run_us(model, version): Counter = "embergrid_inference_compute_infer_duration_us",
        "Total time spent running the model, in microseconds.";
    inference_batch_rows(model, version): Histogram(ROWS) = "embergrid_inference_batch_rows",
        "Rows per batch.";
    inference_durations(model, version): Histogram(DURATION) = "embergrid_inference_duration_seconds",
        "Time to run the model on one batch.";
    unavailable_models(): Gauge = "embergrid_models_unavailable",
        "Model versions that this node cannot load.";

    // Labels, context and computed columns (`enrichment.rs`).
    window_errors(map, feature): Counter = "embergrid_window_errors_total",
        "Events that a `feature` skipped because its `where` condition raised an error.";
    missed_reads(map, section): Counter = "embergrid_context_missed_reads_total",
        "Writes that got null features because a lookup or another entity's windows could not be read. The \
         `section` label names the lookup or entity.";
    late_deliveries(map): Counter = "embergrid_context_late_deliveries_total",
        "Writes that were acknowledged at `deadline_ms`, before the windows of other entities had been \
         updated.";
    unordered_writes(map): Counter = "embergrid_context_unordered_writes_total",
        "Rows of a batch or source that were processed out of order. Their features may have missed an \
         event.";
    undelivered_events(): Gauge = "embergrid_context_undelivered_events",
        "Stored events that have not yet reached the windows of other entities, in this node's primary \
         replicas.";
    oldest_undelivered(): Gauge = "embergrid_context_oldest_undelivered_seconds",
        "Time that the oldest undelivered event has waited on this node.";
    compute_errors(map, column): Counter = "embergrid_computed_errors_total",
        "Values of a computed `column` that are null because its expression raised an error.";
    ignored_reports(map): Counter = "embergrid_ignored_label_reports_total",
        "Writes whose labels were ignored because they were older than the stored labels or contradicted \
         them.";

    // Drift (`drift.rs`).
    drift_psi(binding, role, kind, name): FloatGauge = "embergrid_drift_psi",
        "Population stability index (PSI) of a feature, score, outcome or rule over 24 hours, or of a label \
         over 8 days. It needs at least 1,000 writes. Only the cluster's leader reports it.";
    drift_fold_change(binding, role, kind, name): FloatGauge = "embergrid_drift_fold_change",
        "Factor by which an outcome, rule, label or range of values has become more or less frequent. It is \
         1 if the change is not significant. Only the cluster's leader reports it.";
    null_ratio(binding, role, kind, name): FloatGauge = "embergrid_null_ratio",
        "Fraction of nulls in a feature or score, over at least 1,000 recent writes. Only the cluster's \
         leader reports it.";
    reference_null_ratio(binding, role, kind, name): FloatGauge = "embergrid_reference_null_ratio",
        "Fraction of nulls in a feature or score in the reference data. Only the cluster's leader reports \
         it.";

    // Sources and sinks (`connectors.rs`).
    connector_state(connector, state): Gauge = "embergrid_connector_state",
        "1 for the current `state` of a source or sink on this node. All nodes report `paused` and `failed`.";
    connector_warnings(connector, kind): Gauge = "embergrid_connector_warnings",
        "Current warnings of a source or sink on this node, by `kind`.";
    connector_records(connector): Counter = "embergrid_connector_records_total",
        "Records that a source or sink has written, by `connector`.";
    connector_repeats(connector): Counter = "embergrid_connector_repeats_total",
        "Records that were skipped because they had already been read.";
    connector_filtered(connector): Counter = "embergrid_connector_filtered_total",
        "Records that did not match a source's `where`.";
    connector_unmatched(connector): Counter = "embergrid_connector_unmatched_total",
        "Deletes and updates from a source that matched no row.";
    connector_dead_letters(connector): Counter = "embergrid_connector_dead_letters_total",
        "Records that were sent to the dead-letter queue.";
    connector_overruns(connector): Counter = "embergrid_connector_overruns_total",
        "Times that a sink fell so far behind that it missed changes.";
    connector_lag_records(connector): Gauge = "embergrid_connector_lag_records",
        "Backlog of a source or sink on this node, in records.";
    connector_lag_bytes(connector): Gauge = "embergrid_connector_lag_bytes",
        "Backlog of a source or sink on this node, in bytes.";
    connector_lag_seconds(connector): Gauge = "embergrid_connector_lag_seconds",
        "Age of the oldest record in the backlog on this node.";
    connector_wal_bytes(connector): Gauge = "embergrid_connector_wal_bytes",
        "Size of the write-ahead log that PostgreSQL retains for a source's replication slot.";

    // Sessions, subscriptions and the audit log.
    sessions(): Gauge = "embergrid_sessions",
        "Open client sessions.";
    throttled_batches(queue): Counter = "embergrid_throttled_batches_total",
        "Large write batches that had to wait because of backpressure, by `queue`: `workers` or \
         `score_pool`.";
    background_paused(): TimeCounter = "embergrid_background_paused_seconds_total",
        "Total time that jobs, scans, backups and bulk calls paused to give priority to live requests.";
    worker_busy(worker): TimeCounter = "embergrid_worker_busy_seconds_total",
        "Time that each `worker` thread was busy. A rate near 1 means that the worker is saturated, and that \
         raising `node.workers` would help.";
    worker_ticks(worker): Counter = "embergrid_worker_ticks_total",
        "Batches of work that each `worker` thread has processed.";
    subscriptions(): Gauge = "embergrid_subscriptions",
        "Open subscriptions.";
    events(map): Counter = "embergrid_events_total",
        "Events sent to subscribers.";
    overruns(map): Counter = "embergrid_overruns_total",
        "Times that a subscriber was told that it had fallen behind and missed changes.";
    subscription_errors(map): Counter = "embergrid_subscription_errors_total",
        "Rows and changes that a subscriber did not get because its condition raised an error.";
    lost_audit_lines(): Counter = "embergrid_audit_lines_lost_total",
        "Lines that could not be written to the audit log.";

    // Replication.
    control_commits(): Histogram(FINE_DURATION) = "embergrid_control_commit_seconds",
        "Time to commit a change of the cluster's configuration that this node proposed.";
    differences(): Counter = "embergrid_replica_differences_total",
        "Times that replicas of a partition held different rows, and there were too few replicas to tell \
         which were correct.";
    link_timeouts(): Counter = "embergrid_link_timeouts_total",
        "Times that replication to another node stalled. If this keeps rising while all nodes are up, the \
         network or a disk is slow.";
    fills(kind): Counter = "embergrid_fills_total",
        "Replicas that this node began to receive, by `kind`: a full `copy`, or a `catch_up` from the log.";

    // The catalog and its maps (`maps.rs`).
    catalog_version(): Gauge = "embergrid_catalog_version",
        "Version of the cluster metadata that this node has applied.";
    map_rows(map): Gauge = "embergrid_map_rows",
        "Rows of each `map` in this node's primary replicas.";
    map_bytes(map): Gauge = "embergrid_map_bytes",
        "Memory used by the rows of each `map`.";
    map_entities(map): Gauge = "embergrid_map_entities",
        "Entities that have rolling feature state. An entity is counted again for each entry of \
         `context.windows` that tracks it.";
    map_window_state_bytes(map): Gauge = "embergrid_map_window_state_bytes",
        "Memory used by rolling feature state.";
    map_max_memory_bytes(map): Gauge = "embergrid_map_max_memory_bytes",
        "This node's share of the map's `max_memory`.";
    untimely_events(map, kind): Counter = "embergrid_rolling_untimely_events_total",
        "Out-of-order events, by `kind`: `late`, `too_late` to get features, or dated in the `future`.";

    // Memory and disk (`capacity.rs`).
    memory_owner_bytes(owner): Gauge = "embergrid_memory_owner_bytes",
        "Estimated memory by `owner`, such as rows, requests or queries.";
    memory_used(): Gauge = "embergrid_memory_used_bytes",
        "Memory in use, excluding freed memory that the allocator keeps for reuse.";
    memory_limit(): Gauge = "embergrid_memory_limit_bytes",
        "Memory limit of the node. Above it, writes that need more memory are rejected.";
    storage_bytes(): Gauge = "embergrid_storage_bytes",
        "Size of the write-ahead log and snapshots on disk.";
    storage_full(): Gauge = "embergrid_storage_full",
        "1 while writes are rejected because the disk is full or has failed.";
    logged_bytes(): Counter = "embergrid_storage_logged_bytes_total",
        "Bytes written to the write-ahead log.";

    // The cluster as this node sees it (`cluster.rs`).
    partitions(health): Gauge = "embergrid_partitions",
        "Partitions by `health`: `healthy`, `under_replicated`, `unavailable` or `lost`.";
    node_up(node, name): Gauge = "embergrid_node_up",
        "1 for each node that this node can reach, and 0 for each node that is down. Nodes that have left or \
         are in a planned restart are omitted.";
    bad_links(): Gauge = "embergrid_bad_links",
        "Network links between live nodes that are down or unstable. `embergrid cluster status` names them.";
    diverged_copies(): Gauge = "embergrid_diverged_copies",
        "Replicas on disk that hold acknowledged writes which the cluster lacks. They are kept until you run \
         `embergrid cluster resolve`.";
    time_known(): Gauge = "embergrid_time_known",
        "1 if this node knows the cluster's time, or 0 while no other node's clock agrees with its own.";
    clock_skew(): Gauge = "embergrid_clock_skew_seconds",
        "Difference between this machine's clock and the cluster's time. A clock that is off by more than 2 \
         seconds is not used.";
    partitions_ahead(): Gauge = "embergrid_partition_time_ahead_seconds",
        "Amount by which the time that drives expiry and windows on this node is ahead of the cluster's \
         time. Up to 10 seconds is reported as 0.";
    control_leader(): Gauge = "embergrid_control_leader",
        "1 if this node sees a leader with a quorum in the control group, which manages metadata and \
         failover. Otherwise 0.";
    control_voters(state): Gauge = "embergrid_control_voters",
        "Voting nodes of the control group, by `state`: `up` or `down`. Failover needs a majority.";

    // The archives of maps (`archives.rs`).
    archive_events(map): Gauge = "embergrid_archive_events", "Events in the archive of a `map`.";
    archive_bytes(map): Gauge = "embergrid_archive_bytes", "Size of the files in the archive of a `map`.";
    archive_failing(map): Gauge = "embergrid_archive_failing",
        "1 while the archive of a `map` cannot be written, compacted or erased, otherwise 0.";
    archive_waiting_labels(map): Gauge = "embergrid_archive_waiting_labels",
        "Queued labels of a `map` that wait until their rows are recalled from the archive.";
    archive_failed_labels(map): Gauge = "embergrid_archive_failed_labels",
        "Queued labels of a `map` that could not be applied, and were not discarded.";

    // Scheduled backups (`backups.rs`).
    backup_age(backup): Gauge = "embergrid_backup_age_seconds",
        "Time since the last complete `backup` began. Before the first backup, the time since the schedule \
         was applied.";
    backup_interval(backup): Gauge = "embergrid_backup_interval_seconds",
        "Interval of a backup schedule, or 0 while it is paused.";
    backup_failing(backup): Gauge = "embergrid_backup_failing",
        "1 if the last attempt at a scheduled backup failed, otherwise 0.";

    // `job verify` (`verifications.rs`).
    verify_differing_ratio(map, feature, check): FloatGauge = "embergrid_verify_differing_ratio",
        "Fraction of a feature's values that differed in the last complete `job verify`, by `check`: `rows`, \
         `states` or `context`.";
    verify_max_ratio(map): FloatGauge = "embergrid_verify_max_ratio",
        "Alert threshold for the fraction of differing values, from `rolling.verify.max_share`.";
    verify_age(map): FloatGauge = "embergrid_verify_age_seconds",
        "Time since the map's last complete `job verify` began. If none has completed, the time since the \
         oldest recorded attempt.";
    verify_interval(map): FloatGauge = "embergrid_verify_interval_seconds",
        "Interval at which `job verify` is scheduled for the map, or 0 without a schedule.";

    // Guarded rollouts (`rollouts.rs`).
    rollout_stalled(binding): Gauge = "embergrid_rollout_stalled",
        "1 if the current step of a guarded rollout has lasted three times its `hold`, otherwise 0.";
    rollout_rolled_back_at(binding): Gauge = "embergrid_rollout_rollback_timestamp_seconds",
        "Unix time of the binding's last automatic rollback, or 0 if none is recorded.";

    // Traffic between nodes (`peers.rs`).
    peer_messages_sent(lane): Counter = "embergrid_peer_messages_sent_total",
        "Messages sent to other nodes, by `lane`, which is the class of traffic.";
    peer_bytes_sent(lane): Counter = "embergrid_peer_bytes_sent_total",
        "Bytes sent to other nodes.";
    peer_messages_received(lane): Counter = "embergrid_peer_messages_received_total",
        "Messages received from other nodes.";
    peer_bytes_received(lane): Counter = "embergrid_peer_bytes_received_total",
        "Bytes received from other nodes.";
    peer_messages_dropped(lane): Counter = "embergrid_peer_messages_dropped_total",
        "Messages dropped because the send buffer was full or there was no connection. They are sent again.";
    peer_connections(lane): Gauge = "embergrid_peer_connections",
        "Connections to other nodes, by `lane`. Each peer has four `tcp` connections, and one QUIC \
         connection each for `control`, `data` and `bulk`.";
    rejected_peers(reason): Counter = "embergrid_peers_rejected_total",
        "Connections between nodes that either side rejected, by `reason`.";
}
