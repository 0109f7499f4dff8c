# Prometheus alert rules for a cluster: name this file under `rule_files`, and scrape /metrics of every node.
# `cluster/alerts.test.yml` tests them: promtool test rules cluster/alerts.test.yml
groups:
  - name: embergrid
    rules:
      - alert: EmbergridPartitionsLost
        expr: max by (job) (embergrid_partitions{health="lost"}) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} partitions are lost"
          description: >-
            Every node that held these partitions has restarted without their data, so reads and writes of them fail. Run `embergrid cluster
            reset-lost --yes` to continue with the rows that are left on disk. Then load the missing rows again.

      - alert: EmbergridPartitionsUnavailable
        expr: max by (job) (embergrid_partitions{health="unavailable"}) > 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} partitions are unavailable for writes"
          description: >-
            Their nodes are down or unreachable, too few replicas are in sync, or a disk is full. Run `embergrid cluster status --partitions` to
            find the missing nodes, and bring them back. Do not restart the running nodes, because a node without a data directory loses its rows.

      - alert: EmbergridPartitionsUnderReplicated
        expr: max by (job) (embergrid_partitions{health="under_replicated"}) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} partitions are under-replicated"
          description: >-
            The partitions are available, but another failure may lose rows. Either a node is missing, or no node has capacity for another replica.

      - alert: EmbergridPeerPortClosedForTcp
        expr: embergrid_peer_connections{lane="tcp"} < ignoring (lane) 4 * embergrid_peer_connections{lane="data"}
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is missing TCP connections to other nodes"
          description: Replication falls back to QUIC, which uses more CPU. Open the peer port for both TCP and UDP.

      - alert: EmbergridNodeDown
        expr: min by (job, node, name) (embergrid_node_up) == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "node {{ $labels.name }} ({{ $labels.node }}) is down"
          description: >-
            At least one other node cannot reach this node. Start it again, and it copies its replicas from the other nodes. Drained nodes and
            planned restarts do not trigger this alert.

      - alert: EmbergridBadLink
        expr: max by (job) (embergrid_bad_links) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: some nodes cannot reach each other
          description: >-
            The cluster drains one node of each affected pair until the connection works again. Run `embergrid cluster status` to see the pairs.
            Then check the firewalls and routes between their peer ports.

      - alert: EmbergridNoControlLeader
        expr: embergrid_control_leader == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot reach a cluster leader"
          description: >-
            Either this node is cut off from the others, or a majority of the voting nodes is down. Without a leader, there is no failover, and you
            cannot change maps or models. Start the missing nodes with their data directories.

      - alert: EmbergridCopiesDiverged
        expr: max by (job) (embergrid_diverged_copies) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} replicas have diverged from their partitions"
          description: >-
            The partitions resumed from an outdated disk, so they lack acknowledged writes that these replicas still have. To choose which data to
            keep, see `embergrid cluster resolve --help`.

      - alert: EmbergridReplicasDiffer
        expr: sum by (job) (increase(embergrid_replica_differences_total[5m])) > 0
        labels: { severity: critical }
        annotations:
          summary: "replicas of a partition hold different rows"
          description: >-
            Too few replicas are left to determine which rows are correct. Run `embergrid cluster status --partitions` to find the partition.

      - alert: EmbergridDiskFull
        expr: embergrid_storage_full == 1
        labels: { severity: critical }
        annotations:
          summary: "the disk of {{ $labels.instance }} is full or has failed"
          description: >-
            Writes to the node's partitions are rejected, unless other nodes have taken them over. Free some space in the data directory, and check
            the node's log.

      - alert: EmbergridModelUnavailable
        expr: embergrid_models_unavailable > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot load a model"
          description: >-
            Writes that need a score from this model are rejected. Run `embergrid cluster status` to find the model, and `embergrid model show` to
            see the error.

      - alert: EmbergridAuditLinesLost
        expr: increase(embergrid_audit_lines_lost_total[5m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot write its audit log"
          description: Administrative actions still work, but they are not recorded. Check the node's log for the cause, which is usually a full disk.


      - alert: EmbergridClockWrong
        expr: embergrid_clock_skew_seconds > 2
        for: 30s
        labels: { severity: warning }
        annotations:
          summary: "the clock of {{ $labels.instance }} is wrong"
          description: >-
            This clock differs from the cluster's time by more than 2 seconds, so the cluster ignores it. Correct it before another node's clock
            goes wrong.

      - alert: EmbergridTimeUnknown
        expr: embergrid_time_known == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot verify its clock"
          description: >-
            No other node's clock agrees with the clock of this node. Until one does, rows do not expire, and the node rejects events and writes
            with a TTL. Start the other nodes or correct the clocks. See `embergrid cluster status`.

      - alert: EmbergridPartitionTimeAhead
        expr: embergrid_partition_time_ahead_seconds > 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "the time of partitions on {{ $labels.instance }} is in the future"
          description: >-
            A clock was ahead, and these partitions have kept its time. Rows expire late, and rolling features see empty windows. Correct the
            clocks, then run `embergrid cluster reset-time --yes`.

      - alert: EmbergridContextMissed
        expr: sum by (job, map, section) (rate(embergrid_context_missed_reads_total[1m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "writes to {{ $labels.map }} cannot read the context features of {{ $labels.section }}"
          description: >-
            The rows are stored and scored with nulls for these features. Either a partition is unavailable, `deadline_ms` is too short, or events
            arrive too late.

      - alert: EmbergridDeliveriesLate
        expr: sum by (job, map) (rate(embergrid_context_late_deliveries_total[1m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "writes to {{ $labels.map }} are acknowledged before their context features are updated"
          description: >-
            The next writes may get counts that are too low for other entities, such as a merchant. Either a partition is slow or unavailable, or
            `deadline_ms` is too short.

      - alert: EmbergridEventsUndelivered
        expr: embergrid_context_oldest_undelivered_seconds > 30
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot deliver events to other partitions"
          description: >-
            Context features do not include these events yet, and the waiting events use memory. The target partition is lost, is unavailable or has
            a full disk. See `embergrid cluster status`.

      - alert: EmbergridWindowConditionFails
        expr: sum by (job, map, feature) (increase(embergrid_window_errors_total[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "the `where` condition of the feature {{ $labels.feature }} in {{ $labels.map }} fails"
          description: >-
            The feature skips the events on which its condition fails. Make the condition safe for all values. For example, write `n <> 0 and 1 / n
            > 0` to avoid a division by zero.

      - alert: EmbergridSubscriptionConditionFails
        expr: sum by (job, map) (increase(embergrid_subscription_errors_total[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "the condition of a subscription to {{ $labels.map }} fails"
          description: >-
            The subscriber does not receive the rows on which its condition fails. Make the condition safe for all values. For example, write `n <>
            0 and 1 / n > 0` to avoid a division by zero.

      - alert: EmbergridComputedColumnFails
        expr: sum by (job, map, column) (increase(embergrid_computed_errors_total[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "the computed column {{ $labels.column }} of {{ $labels.map }} fails"
          description: >-
            The column is null in the rows on which its expression fails. Make the expression safe for all values. For example, use `nullif` to
            avoid a division by zero.

      # The check `context` is left out: windows of other entities differ for events that were in flight together.
      - alert: EmbergridFeaturesDiffer
        expr: |
          max by (job, map, feature, check) (embergrid_verify_differing_ratio{check!="context"})
            > on (job, map) group_left max by (job, map) (embergrid_verify_max_ratio)
        labels: { severity: warning }
        annotations:
          summary: "training-serving skew in the feature {{ $labels.feature }} of {{ $labels.map }}"
          description: >-
            The values that were served differ from the values that a verification job recomputed. Find the job with `embergrid job list`, and see
            examples with `embergrid job show`.

      - alert: EmbergridVerificationOverdue
        expr: min by (job, map) (embergrid_verify_age_seconds) > 2 * max by (job, map) (embergrid_verify_interval_seconds > 0)
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "the feature verification of {{ $labels.map }} is overdue"
          description: >-
            No verification has completed for two scheduled intervals, so training-serving skew would go unnoticed. Run `embergrid job list` to see
            whether the job is paused, stalled or slow.

      - alert: EmbergridRolloutRolledBack
        expr: time() - max by (job, binding) (embergrid_rollout_rollback_timestamp_seconds) < 3600
        labels: { severity: warning }
        annotations:
          summary: "the rollout of {{ $labels.binding }} was rolled back automatically"
          description: >-
            The candidate exceeded a rollout limit, so the stable revision gets all traffic again. Run `embergrid binding revisions` to see which
            limit it exceeded.

      - alert: EmbergridRolloutStalled
        expr: max by (job, binding) (embergrid_rollout_stalled) == 1
        labels: { severity: warning }
        annotations:
          summary: "the rollout of {{ $labels.binding }} is stalled"
          description: >-
            The current step has taken three times as long as the `hold` option specifies. Run `embergrid binding revisions` to see what the rollout
            is waiting for.

      - alert: EmbergridDecisionsFallBack
        expr: |
          sum by (job, binding) (rate(embergrid_decisions_total{fallback="true"}[5m]))
            / sum by (job, binding) (rate(embergrid_decisions_total[5m])) > 0.01
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "more than 1 % of the decisions of {{ $labels.binding }} use the fallback"
          description: >-
            Scores are late or failing, features could not be read, or a rule fails. The rule column of the affected rows shows which rule could not
            be evaluated.

      # Without `instance`, these two go on when the control leader changes.
      - alert: EmbergridDrift
        expr: |
          max by (job, binding, role, kind, name) (embergrid_drift_psi) > 0.25
            or max by (job, binding, role, kind, name) (embergrid_drift_fold_change) > 5
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "the {{ $labels.kind }} {{ $labels.name }} of {{ $labels.binding }} has drifted"
          description: >-
            Its population stability index (PSI) is above 0.25, or the share of some values has changed by more than a factor of 5. Run `embergrid
            binding drift` to compare recent data with the reference data.

      - alert: EmbergridNulls
        expr: max by (job, binding, role, kind, name) (embergrid_null_ratio - embergrid_reference_null_ratio) > 0.1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "the {{ $labels.kind }} {{ $labels.name }} of {{ $labels.binding }} has more nulls than usual"
          description: >-
            The share of nulls is more than 10 percentage points higher than in the reference data. Check that your clients still send the input
            columns.

      - alert: EmbergridConnectorFailed
        expr: max by (job, connector) (embergrid_connector_state{state="failed"}) == 1
        labels: { severity: critical }
        annotations:
          summary: "the connector {{ $labels.connector }} has failed"
          description: >-
            The connector has stopped, and does not restart automatically. Run `embergrid connector show` to see the error and how to fix it.

      - alert: EmbergridConnectorRetrying
        expr: max by (job, connector) (embergrid_connector_state{state="retrying"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the connector {{ $labels.connector }} cannot make progress"
          description: The connector has been retrying for five minutes. Run `embergrid connector show` to see the error.

      - alert: EmbergridConnectorLagging
        expr: max by (job, connector) (embergrid_connector_lag_seconds) > 60
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the connector {{ $labels.connector }} is more than a minute behind"
          description: >-
            Check the connector's `max_rate`, the external system and the health of the partitions. Records are lost if their retention period ends
            before the connector reads them.

      - alert: EmbergridConnectorWarning
        expr: max by (job, connector, kind) (embergrid_connector_warnings) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "the connector {{ $labels.connector }} has a warning ({{ $labels.kind }})"
          description: The connector's rows may be incomplete or wrong. Run `embergrid connector show` to see the warning and how to fix it.

      - alert: EmbergridConnectorOverrun
        expr: sum by (job, connector) (increase(embergrid_connector_overruns_total[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "the connector {{ $labels.connector }} has missed changes"
          description: >-
            The changes were removed from the log before the sink read them. By default, the sink writes a snapshot of the current rows instead.
            Raise `storage.retain` and `storage.retain_bytes`.

      - alert: EmbergridBackupOverdue
        expr: min by (job, backup) (embergrid_backup_age_seconds) > 2 * max by (job, backup) (embergrid_backup_interval_seconds > 0)
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "the scheduled backup {{ $labels.backup }} is overdue"
          description: >-
            The last complete backup is more than two scheduled intervals old, and a restore would lose all writes since then. Run `embergrid get
            backup` to see the error.

      - alert: EmbergridBackupFailing
        expr: max by (job, backup) (embergrid_backup_failing) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "the backup {{ $labels.backup }} keeps failing"
          description: Earlier backups are kept, and the cluster keeps retrying. Run `embergrid get backup` to see the error.

      - alert: EmbergridArchiveFailing
        expr: max by (job, map) (embergrid_archive_failing) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "the archive of the map {{ $labels.map }} is failing"
          description: >-
            Nothing is lost, but rows may stay in memory until the nodes are full and reject writes. Run `embergrid map archive {{ $labels.map }}`
            to see the error.

      - alert: EmbergridLabelsFailed
        expr: max by (job, map) (embergrid_archive_failed_labels) > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "labels for archived events of the map {{ $labels.map }} could not be applied"
          description: Run `embergrid map recall {{ $labels.map }} --list` to see why, and then retry or discard them.

      - alert: EmbergridAbsent
        expr: absent(embergrid_partitions)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "no Embergrid node is reporting metrics"
          description: Prometheus cannot scrape any node. Check that the nodes are running, and that Prometheus can reach them.
