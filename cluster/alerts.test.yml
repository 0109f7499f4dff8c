# promtool test rules cluster/alerts.test.yml
rule_files: [chart/alerts.yml]
evaluation_interval: 15s

tests:
  - name: nothing is wrong, and a node that was drained has stopped
    interval: 15s
    input_series:
      - { series: 'embergrid_partitions{job="grid", instance="a", health="healthy"}', values: 271x80 }
      - { series: 'embergrid_partitions{job="grid", instance="a", health="under_replicated"}', values: 0x80 }
      - { series: 'embergrid_partitions{job="grid", instance="a", health="unavailable"}', values: 0x80 }
      - { series: 'embergrid_partitions{job="grid", instance="a", health="lost"}', values: 0x80 }
      - { series: 'embergrid_node_up{job="grid", instance="a", node="000000000000000a", name="a"}', values: 1x80 }
      - { series: 'embergrid_node_up{job="grid", instance="a", node="000000000000000b", name="b"}', values: 1x8 _x72 }
      - { series: 'embergrid_control_leader{job="grid", instance="a"}', values: 1x80 }
    alert_rule_test:
      - { eval_time: 15m, alertname: EmbergridPartitionsLost, exp_alerts: [] }
      - { eval_time: 15m, alertname: EmbergridPartitionsUnavailable, exp_alerts: [] }
      - { eval_time: 15m, alertname: EmbergridPartitionsUnderReplicated, exp_alerts: [] }
      - { eval_time: 15m, alertname: EmbergridNodeDown, exp_alerts: [] }
      - { eval_time: 15m, alertname: EmbergridNoControlLeader, exp_alerts: [] }
      - { eval_time: 15m, alertname: EmbergridReplicasDiffer, exp_alerts: [] }
      - { eval_time: 15m, alertname: EmbergridAbsent, exp_alerts: [] }

  - name: one of three nodes dies, and its partitions have one copy for long
    interval: 15s
    input_series:
      - { series: 'embergrid_partitions{job="grid", instance="a", health="under_replicated"}', values: 0x4 180x60 }
      - { series: 'embergrid_partitions{job="grid", instance="b", health="under_replicated"}', values: 0x4 180x60 }
      - { series: 'embergrid_node_up{job="grid", instance="a", node="000000000000000c", name="c"}', values: 1x4 0x60 }
      - { series: 'embergrid_node_up{job="grid", instance="b", node="000000000000000c", name="c"}', values: 1x4 0x60 }
    alert_rule_test:
      - { eval_time: 2m, alertname: EmbergridNodeDown, exp_alerts: [] }
      - eval_time: 3m
        alertname: EmbergridNodeDown
        exp_alerts:
          - exp_labels: { job: grid, node: 000000000000000c, name: c, severity: warning }
            exp_annotations:
              summary: node c (000000000000000c) is down
              description: >-
                At least one other node cannot reach this node. Start it again, and it copies its replicas from the other nodes. Drained nodes and
                planned restarts do not trigger this alert.
      - { eval_time: 10m, alertname: EmbergridPartitionsUnderReplicated, exp_alerts: [] }
      - eval_time: 13m
        alertname: EmbergridPartitionsUnderReplicated
        exp_alerts:
          - exp_labels: { job: grid, severity: warning }
            exp_annotations:
              summary: 180 partitions are under-replicated
              description: >-
                The partitions are available, but another failure may lose rows. Either a node is missing, or no node has capacity for another
                replica.

  - name: the link between two nodes fails for five minutes
    interval: 15s
    input_series:
      - { series: 'embergrid_bad_links{job="grid", instance="a"}', values: 0x3 1x19 0x20 }
      - { series: 'embergrid_bad_links{job="grid", instance="b"}', values: 0x3 1x19 0x20 }
    alert_rule_test:
      - { eval_time: 90s, alertname: EmbergridBadLink, exp_alerts: [] }
      - eval_time: 3m
        alertname: EmbergridBadLink
        exp_alerts:
          - exp_labels: { job: grid, severity: warning }
            exp_annotations:
              summary: some nodes cannot reach each other
              description: >-
                The cluster drains one node of each affected pair until the connection works again. Run `embergrid cluster status` to see the pairs.
                Then check the firewalls and routes between their peer ports.
      - { eval_time: 7m, alertname: EmbergridBadLink, exp_alerts: [] }

  - name: two of three nodes die, and the third tells so
    interval: 15s
    input_series:
      - { series: 'embergrid_partitions{job="grid", instance="a", health="unavailable"}', values: 0x4 271x20 }
      - { series: 'embergrid_control_leader{job="grid", instance="a"}', values: 1x4 0x20 }
    alert_rule_test:
      - eval_time: 2m
        alertname: EmbergridPartitionsUnavailable
        exp_alerts:
          - exp_labels: { job: grid, severity: critical }
            exp_annotations:
              summary: 271 partitions are unavailable for writes
              description: >-
                Their nodes are down or unreachable, too few replicas are in sync, or a disk is full. Run `embergrid cluster status --partitions` to
                find the missing nodes, and bring them back. Do not restart the running nodes, because a node without a data directory loses its
                rows.
      - eval_time: 2m
        alertname: EmbergridNoControlLeader
        exp_alerts:
          - exp_labels: { job: grid, instance: a, severity: critical }
            exp_annotations:
              summary: a cannot reach a cluster leader
              description: >-
                Either this node is cut off from the others, or a majority of the voting nodes is down. Without a leader, there is no failover, and
                you cannot change maps or models. Start the missing nodes with their data directories.

  - name: rows are lost, replicas differ, and then nobody answers
    interval: 15s
    input_series:
      - { series: 'embergrid_partitions{job="grid", instance="a", health="lost"}', values: 0x4 9x8 }
      - { series: 'embergrid_replica_differences_total{job="grid", instance="a"}', values: 0x4 0+15x8 }
    alert_rule_test:
      - eval_time: 90s
        alertname: EmbergridPartitionsLost
        exp_alerts:
          - exp_labels: { job: grid, severity: critical }
            exp_annotations:
              summary: 9 partitions are lost
              description: >-
                Every node that held these partitions has restarted without their data, so reads and writes of them fail. Run `embergrid cluster
                reset-lost --yes` to continue with the rows that are left on disk. Then load the missing rows again.
      - eval_time: 2m
        alertname: EmbergridReplicasDiffer
        exp_alerts:
          - exp_labels: { job: grid, severity: critical }
            exp_annotations:
              summary: replicas of a partition hold different rows
              description: >-
                Too few replicas are left to determine which rows are correct. Run `embergrid cluster status --partitions` to find the partition.
      - { eval_time: 3m, alertname: EmbergridAbsent, exp_alerts: [] }
      - eval_time: 12m
        alertname: EmbergridAbsent
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: no Embergrid node is reporting metrics
              description: Prometheus cannot scrape any node. Check that the nodes are running, and that Prometheus can reach them.

  - name: a node returns with more than its partitions have
    interval: 15s
    input_series:
      - { series: 'embergrid_diverged_copies{job="grid", instance="a"}', values: 0x4 3x4 }
    alert_rule_test:
      - { eval_time: 1m, alertname: EmbergridCopiesDiverged, exp_alerts: [] }
      - eval_time: 2m
        alertname: EmbergridCopiesDiverged
        exp_alerts:
          - exp_labels: { job: grid, severity: critical }
            exp_annotations:
              summary: 3 replicas have diverged from their partitions
              description: >-
                The partitions resumed from an outdated disk, so they lack acknowledged writes that these replicas still have. To choose which data
                to keep, see `embergrid cluster resolve --help`.

  - name: a model file is damaged
    interval: 15s
    input_series:
      - { series: 'embergrid_models_unavailable{job="grid", instance="a"}', values: 0x4 1x12 }
    alert_rule_test:
      - { eval_time: 2m, alertname: EmbergridModelUnavailable, exp_alerts: [] }
      - eval_time: 3m
        alertname: EmbergridModelUnavailable
        exp_alerts:
          - exp_labels: { job: grid, instance: a, severity: critical }
            exp_annotations:
              summary: a cannot load a model
              description: >-
                Writes that need a score from this model are rejected. Run `embergrid cluster status` to find the model, and `embergrid model show`
                to see the error.

  - name: the audit log cannot be written
    interval: 15s
    input_series:
      - { series: 'embergrid_audit_lines_lost_total{job="grid", instance="a"}', values: 0x4 3x8 }
    alert_rule_test:
      - { eval_time: 1m, alertname: EmbergridAuditLinesLost, exp_alerts: [] }
      - eval_time: 2m
        alertname: EmbergridAuditLinesLost
        exp_alerts:
          - exp_labels: { job: grid, instance: a, severity: warning }
            exp_annotations:
              summary: a cannot write its audit log
              description: >-
                Administrative actions still work, but they are not recorded. Check the node's log for the cause, which is usually a full disk.


  - name: clocks go wrong
    interval: 15s
    input_series:
      - { series: 'embergrid_clock_skew_seconds{job="grid", instance="a"}', values: 0x4 60x20 }
      - { series: 'embergrid_time_known{job="grid", instance="a"}', values: 1x4 0x20 }
      - { series: 'embergrid_partition_time_ahead_seconds{job="grid", instance="a"}', values: 0x4 60x20 }
    alert_rule_test:
      - { eval_time: 1m, alertname: EmbergridClockWrong, exp_alerts: [] }
      - eval_time: 3m
        alertname: EmbergridClockWrong
        exp_alerts:
          - exp_labels: { job: grid, instance: a, severity: warning }
            exp_annotations:
              summary: the clock of a is wrong
              description: >-
                This clock differs from the cluster's time by more than 2 seconds, so the cluster ignores it. Correct it before another node's clock
                goes wrong.
      - { eval_time: 1m, alertname: EmbergridTimeUnknown, exp_alerts: [] }
      - eval_time: 3m
        alertname: EmbergridTimeUnknown
        exp_alerts:
          - exp_labels: { job: grid, instance: a, severity: critical }
            exp_annotations:
              summary: a cannot verify its clock
              description: >-
                No other node's clock agrees with the clock of this node. Until one does, rows do not expire, and the node rejects events and writes
                with a TTL. Start the other nodes or correct the clocks. See `embergrid cluster status`.
      - { eval_time: 1m, alertname: EmbergridPartitionTimeAhead, exp_alerts: [] }
      - eval_time: 3m
        alertname: EmbergridPartitionTimeAhead
        exp_alerts:
          - exp_labels: { job: grid, instance: a, severity: critical }
            exp_annotations:
              summary: the time of partitions on a is in the future
              description: >-
                A clock was ahead, and these partitions have kept its time. Rows expire late, and rolling features see empty windows. Correct the
                clocks, then run `embergrid cluster reset-time --yes`.

  - name: a disk fills up
    interval: 15s
    input_series:
      - { series: 'embergrid_storage_full{job="grid", instance="a"}', values: 0x4 1x4 }
    alert_rule_test:
      - { eval_time: 1m, alertname: EmbergridDiskFull, exp_alerts: [] }
      - eval_time: 2m
        alertname: EmbergridDiskFull
        exp_alerts:
          - exp_labels: { job: grid, instance: a, severity: critical }
            exp_annotations:
              summary: the disk of a is full or has failed
              description: >-
                Writes to the node's partitions are rejected, unless other nodes have taken them over. Free some space in the data directory, and
                check the node's log.

  - name: conditions fail on rows
    interval: 15s
    input_series:
      - { series: 'embergrid_window_errors_total{job="grid", instance="a", map="payments", feature="large"}', values: 0x4 1x40 }
      - { series: 'embergrid_subscription_errors_total{job="grid", instance="a", map="payments"}', values: 0x4 1x40 }
    alert_rule_test:
      - { eval_time: 1m, alertname: EmbergridWindowConditionFails, exp_alerts: [] }
      - eval_time: 2m
        alertname: EmbergridWindowConditionFails
        exp_alerts:
          - exp_labels: { job: grid, map: payments, feature: large, severity: warning }
            exp_annotations:
              summary: the `where` condition of the feature large in payments fails
              description: >-
                The feature skips the events on which its condition fails. Make the condition safe for all values. For example, write `n <> 0 and 1
                / n > 0` to avoid a division by zero.
      - { eval_time: 1m, alertname: EmbergridSubscriptionConditionFails, exp_alerts: [] }
      - eval_time: 2m
        alertname: EmbergridSubscriptionConditionFails
        exp_alerts:
          - exp_labels: { job: grid, map: payments, severity: warning }
            exp_annotations:
              summary: the condition of a subscription to payments fails
              description: >-
                The subscriber does not receive the rows on which its condition fails. Make the condition safe for all values. For example, write `n
                <> 0 and 1 / n > 0` to avoid a division by zero.

  - name: context, computed columns and labels go wrong
    interval: 15s
    input_series:
      - { series: 'embergrid_context_missed_reads_total{job="grid", instance="a", map="payments", section="merchant"}', values: 0x4 1+1x40 }
      - { series: 'embergrid_context_late_deliveries_total{job="grid", instance="a", map="payments"}', values: 0x4 1+1x40 }
      - { series: 'embergrid_context_oldest_undelivered_seconds{job="grid", instance="a"}', values: 0x4 15+15x40 }
      - { series: 'embergrid_computed_errors_total{job="grid", instance="a", map="payments", column="ratio"}', values: 0x4 1x40 }
    alert_rule_test:
      - { eval_time: 4m, alertname: EmbergridContextMissed, exp_alerts: [] }
      - eval_time: 8m
        alertname: EmbergridContextMissed
        exp_alerts:
          - exp_labels: { job: grid, map: payments, section: merchant, severity: warning }
            exp_annotations:
              summary: writes to payments cannot read the context features of merchant
              description: >-
                The rows are stored and scored with nulls for these features. Either a partition is unavailable, `deadline_ms` is too short, or
                events arrive too late.
      - { eval_time: 4m, alertname: EmbergridDeliveriesLate, exp_alerts: [] }
      - eval_time: 8m
        alertname: EmbergridDeliveriesLate
        exp_alerts:
          - exp_labels: { job: grid, map: payments, severity: warning }
            exp_annotations:
              summary: writes to payments are acknowledged before their context features are updated
              description: >-
                The next writes may get counts that are too low for other entities, such as a merchant. Either a partition is slow or unavailable,
                or `deadline_ms` is too short.
      - { eval_time: 2m, alertname: EmbergridEventsUndelivered, exp_alerts: [] }
      - eval_time: 4m
        alertname: EmbergridEventsUndelivered
        exp_alerts:
          - exp_labels: { job: grid, instance: a, severity: warning }
            exp_annotations:
              summary: a cannot deliver events to other partitions
              description: >-
                Context features do not include these events yet, and the waiting events use memory. The target partition is lost, is unavailable or
                has a full disk. See `embergrid cluster status`.
      - { eval_time: 1m, alertname: EmbergridComputedColumnFails, exp_alerts: [] }
      - eval_time: 2m
        alertname: EmbergridComputedColumnFails
        exp_alerts:
          - exp_labels: { job: grid, map: payments, column: ratio, severity: warning }
            exp_annotations:
              summary: the computed column ratio of payments fails
              description: >-
                The column is null in the rows on which its expression fails. Make the expression safe for all values. For example, use `nullif` to
                avoid a division by zero.

  - name: a failover misses reads and delays deliveries for a moment
    interval: 15s
    input_series:
      - { series: 'embergrid_context_missed_reads_total{job="grid", instance="a", map="payments", section="merchant"}', values: 0x4 900x40 }
      - { series: 'embergrid_context_late_deliveries_total{job="grid", instance="a", map="payments"}', values: 0x4 900x40 }
    alert_rule_test:
      - { eval_time: 6m30s, alertname: EmbergridContextMissed, exp_alerts: [] }
      - { eval_time: 6m30s, alertname: EmbergridDeliveriesLate, exp_alerts: [] }

  - name: one binding falls back for 2 % of its writes, another for 0.5 %
    interval: 15s
    input_series:
      - { series: 'embergrid_decisions_total{job="grid", instance="a", binding="fraud", outcome="approve", fallback="false"}', values: 0+980x60 }
      - { series: 'embergrid_decisions_total{job="grid", instance="a", binding="fraud", outcome="review", fallback="true"}', values: 0+20x60 }
      - { series: 'embergrid_decisions_total{job="grid", instance="a", binding="login", outcome="allow", fallback="false"}', values: 0+995x60 }
      - { series: 'embergrid_decisions_total{job="grid", instance="a", binding="login", outcome="ask", fallback="true"}', values: 0+5x60 }
    alert_rule_test:
      - { eval_time: 4m, alertname: EmbergridDecisionsFallBack, exp_alerts: [] }
      - eval_time: 10m
        alertname: EmbergridDecisionsFallBack
        exp_alerts:
          - exp_labels: { job: grid, binding: fraud, severity: warning }
            exp_annotations:
              summary: more than 1 % of the decisions of fraud use the fallback
              description: >-
                Scores are late or failing, features could not be read, or a rule fails. The rule column of the affected rows shows which rule could
                not be evaluated.

  - name: a connector has failed
    interval: 15s
    input_series:
      - { series: 'embergrid_connector_state{job="grid", instance="a", connector="in", state="failed"}', values: 0x4 1x60 }
    alert_rule_test:
      - { eval_time: 1m, alertname: EmbergridConnectorFailed, exp_alerts: [] }
      - eval_time: 2m
        alertname: EmbergridConnectorFailed
        exp_alerts:
          - exp_labels: { job: grid, connector: in, severity: critical }
            exp_annotations:
              summary: the connector in has failed
              description: >-
                The connector has stopped, and does not restart automatically. Run `embergrid connector show` to see the error and how to fix it.

  - name: a field stops coming, and returns
    interval: 1m
    input_series:
      - { series: 'embergrid_connector_warnings{job="grid", instance="a", connector="in", kind="field_stopped"}', values: 1x20 stale }
    alert_rule_test:
      - { eval_time: 14m, alertname: EmbergridConnectorWarning, exp_alerts: [] }
      - eval_time: 16m
        alertname: EmbergridConnectorWarning
        exp_alerts:
          - exp_labels: { job: grid, connector: in, kind: field_stopped, severity: warning }
            exp_annotations:
              summary: the connector in has a warning (field_stopped)
              description: The connector's rows may be incomplete or wrong. Run `embergrid connector show` to see the warning and how to fix it.
      - { eval_time: 22m, alertname: EmbergridConnectorWarning, exp_alerts: [] }

  - name: a connector cannot make progress
    interval: 15s
    input_series:
      - { series: 'embergrid_connector_state{job="grid", instance="a", connector="in", state="retrying"}', values: 0x4 1x60 }
    alert_rule_test:
      - { eval_time: 5m, alertname: EmbergridConnectorRetrying, exp_alerts: [] }
      - eval_time: 7m
        alertname: EmbergridConnectorRetrying
        exp_alerts:
          - exp_labels: { job: grid, connector: in, severity: warning }
            exp_annotations:
              summary: the connector in cannot make progress
              description: The connector has been retrying for five minutes. Run `embergrid connector show` to see the error.

  - name: a feature has drifted, and the control leader changes
    interval: 15s
    input_series:
      - { series: 'embergrid_drift_psi{job="grid", instance="a", binding="fraud", role="stable", kind="feature", name="amount"}', values: 0.02x3 0.3x35 stale }
      - { series: 'embergrid_drift_psi{job="grid", instance="b", binding="fraud", role="stable", kind="feature", name="amount"}', values: _x40 0.3x40 }
      - { series: 'embergrid_drift_psi{job="grid", instance="b", binding="fraud", role="stable", kind="feature", name="hour"}', values: 0.2x80 }
    alert_rule_test:
      - { eval_time: 15m, alertname: EmbergridDrift, exp_alerts: [] }
      - eval_time: 17m
        alertname: EmbergridDrift
        exp_alerts:
          - exp_labels: { job: grid, binding: fraud, role: stable, kind: feature, name: amount, severity: warning }
            exp_annotations:
              summary: the feature amount of fraud has drifted
              description: >-
                Its population stability index (PSI) is above 0.25, or the share of some values has changed by more than a factor of 5. Run
                `embergrid binding drift` to compare recent data with the reference data.

  - name: a rare outcome grows tenfold, and another doubles
    interval: 15s
    input_series:
      - { series: 'embergrid_drift_psi{job="grid", instance="a", binding="fraud", role="stable", kind="outcome", name="decline"}', values: 0.1x80 }
      - { series: 'embergrid_drift_fold_change{job="grid", instance="a", binding="fraud", role="stable", kind="outcome", name="decline"}', values: 10x80 }
      - { series: 'embergrid_drift_fold_change{job="grid", instance="a", binding="fraud", role="stable", kind="outcome", name="review"}', values: 2x80 }
    alert_rule_test:
      - eval_time: 17m
        alertname: EmbergridDrift
        exp_alerts:
          - exp_labels: { job: grid, binding: fraud, role: stable, kind: outcome, name: decline, severity: warning }
            exp_annotations:
              summary: the outcome decline of fraud has drifted
              description: >-
                Its population stability index (PSI) is above 0.25, or the share of some values has changed by more than a factor of 5. Run
                `embergrid binding drift` to compare recent data with the reference data.

  - name: one feature turns null, and another has always been null often
    interval: 15s
    input_series:
      - { series: 'embergrid_null_ratio{job="grid", instance="a", binding="fraud", role="stable", kind="feature", name="amount"}', values: 0.05x7 0.16x20 }
      - { series: 'embergrid_reference_null_ratio{job="grid", instance="a", binding="fraud", role="stable", kind="feature", name="amount"}', values: 0.05x28 }
      - { series: 'embergrid_null_ratio{job="grid", instance="a", binding="fraud", role="stable", kind="feature", name="coupon"}', values: 0.85x28 }
      - { series: 'embergrid_reference_null_ratio{job="grid", instance="a", binding="fraud", role="stable", kind="feature", name="coupon"}', values: 0.8x28 }
    alert_rule_test:
      - { eval_time: 2m, alertname: EmbergridNulls, exp_alerts: [] }
      - eval_time: 4m
        alertname: EmbergridNulls
        exp_alerts:
          - exp_labels: { job: grid, binding: fraud, role: stable, kind: feature, name: amount, severity: warning }
            exp_annotations:
              summary: the feature amount of fraud has more nulls than usual
              description: >-
                The share of nulls is more than 10 percentage points higher than in the reference data. Check that your clients still send the input
                columns.

  - name: a connector is more than a minute behind
    interval: 15s
    input_series:
      - { series: 'embergrid_connector_lag_seconds{job="grid", instance="a", connector="in"}', values: 5x4 90x60 }
    alert_rule_test:
      - { eval_time: 5m, alertname: EmbergridConnectorLagging, exp_alerts: [] }
      - eval_time: 7m
        alertname: EmbergridConnectorLagging
        exp_alerts:
          - exp_labels: { job: grid, connector: in, severity: warning }
            exp_annotations:
              summary: the connector in is more than a minute behind
              description: >-
                Check the connector's `max_rate`, the external system and the health of the partitions. Records are lost if their retention period
                ends before the connector reads them.

  - name: a rollout stalls, and is rolled back
    interval: 1m
    input_series:
      - { series: 'embergrid_rollout_stalled{job="grid", instance="a", binding="fraud"}', values: 0x99 1x19 0x90 }
      - { series: 'embergrid_rollout_rollback_timestamp_seconds{job="grid", instance="a", binding="fraud"}', values: 0x119 7200x90 }
    alert_rule_test:
      - { eval_time: 90m, alertname: EmbergridRolloutRolledBack, exp_alerts: [] }
      - eval_time: 125m
        alertname: EmbergridRolloutRolledBack
        exp_alerts:
          - exp_labels: { job: grid, binding: fraud, severity: warning }
            exp_annotations:
              summary: the rollout of fraud was rolled back automatically
              description: >-
                The candidate exceeded a rollout limit, so the stable revision gets all traffic again. Run `embergrid binding revisions` to see
                which limit it exceeded.
      - { eval_time: 190m, alertname: EmbergridRolloutRolledBack, exp_alerts: [] }
      - { eval_time: 90m, alertname: EmbergridRolloutStalled, exp_alerts: [] }
      - eval_time: 105m
        alertname: EmbergridRolloutStalled
        exp_alerts:
          - exp_labels: { job: grid, binding: fraud, severity: warning }
            exp_annotations:
              summary: the rollout of fraud is stalled
              description: >-
                The current step has taken three times as long as the `hold` option specifies. Run `embergrid binding revisions` to see what the
                rollout is waiting for.
      - { eval_time: 190m, alertname: EmbergridRolloutStalled, exp_alerts: [] }

  - name: a connector has missed changes
    interval: 15s
    input_series:
      - { series: 'embergrid_connector_overruns_total{job="grid", instance="a", connector="in"}', values: 0x4 1x60 }
    alert_rule_test:
      - { eval_time: 1m, alertname: EmbergridConnectorOverrun, exp_alerts: [] }
      - eval_time: 2m
        alertname: EmbergridConnectorOverrun
        exp_alerts:
          - exp_labels: { job: grid, connector: in, severity: warning }
            exp_annotations:
              summary: the connector in has missed changes
              description: >-
                The changes were removed from the log before the sink read them. By default, the sink writes a snapshot of the current rows instead.
                Raise `storage.retain` and `storage.retain_bytes`.

  - name: a firewall lets only UDP through to one peer
    interval: 15s
    input_series:
      - { series: 'embergrid_peer_connections{job="grid", instance="a", lane="data"}', values: 2x60 }
      - { series: 'embergrid_peer_connections{job="grid", instance="a", lane="tcp"}', values: 8x30 4x30 }
    alert_rule_test:
      - { eval_time: 7m, alertname: EmbergridPeerPortClosedForTcp, exp_alerts: [] }
      - eval_time: 14m
        alertname: EmbergridPeerPortClosedForTcp
        exp_alerts:
          - exp_labels: { job: grid, instance: a, severity: warning }
            exp_annotations:
              summary: a is missing TCP connections to other nodes
              description: Replication falls back to QUIC, which uses more CPU. Open the peer port for both TCP and UDP.

  - name: the store of an archive is down for two minutes, and later for long
    interval: 1m
    input_series:
      - { series: 'embergrid_archive_failing{job="grid", instance="a", map="payments"}', values: 0x5 1x1 0x10 1x20 }
    alert_rule_test:
      - { eval_time: 12m, alertname: EmbergridArchiveFailing, exp_alerts: [] }
      - eval_time: 30m
        alertname: EmbergridArchiveFailing
        exp_alerts:
          - exp_labels: { job: grid, map: payments, severity: critical }
            exp_annotations:
              summary: the archive of the map payments is failing
              description: >-
                Nothing is lost, but rows may stay in memory until the nodes are full and reject writes. Run `embergrid map archive payments`
                to see the error.

  - name: a failed label is reported unless its event arrives within an hour
    interval: 1m
    input_series:
      - { series: 'embergrid_archive_failed_labels{job="grid", instance="a", map="payments"}', values: 1x100 }
      - { series: 'embergrid_archive_failed_labels{job="grid", instance="a", map="logins"}', values: 1x30 0x70 }
    alert_rule_test:
      - eval_time: 70m
        alertname: EmbergridLabelsFailed
        exp_alerts:
          - exp_labels: { job: grid, map: payments, severity: warning }
            exp_annotations:
              summary: labels for archived events of the map payments could not be applied
              description: Run `embergrid map recall payments --list` to see why, and then retry or discard them.

  - name: an hourly backup fails from its second run on, and a paused one is not missed
    interval: 1m
    input_series:
      - { series: 'embergrid_backup_age_seconds{job="grid", instance="a", backup="hourly"}', values: 0+60x200 }
      - { series: 'embergrid_backup_interval_seconds{job="grid", instance="a", backup="hourly"}', values: 3600x200 }
      - { series: 'embergrid_backup_failing{job="grid", instance="a", backup="hourly"}', values: 0x60 1x140 }
      - { series: 'embergrid_backup_age_seconds{job="grid", instance="a", backup="paused"}', values: 0+60x200 }
      - { series: 'embergrid_backup_interval_seconds{job="grid", instance="a", backup="paused"}', values: 0x200 }
    alert_rule_test:
      - { eval_time: 70m, alertname: EmbergridBackupFailing, exp_alerts: [] }
      - eval_time: 80m
        alertname: EmbergridBackupFailing
        exp_alerts:
          - exp_labels: { job: grid, backup: hourly, severity: warning }
            exp_annotations:
              summary: the backup hourly keeps failing
              description: Earlier backups are kept, and the cluster keeps retrying. Run `embergrid get backup` to see the error.
      - { eval_time: 120m, alertname: EmbergridBackupOverdue, exp_alerts: [] }
      - eval_time: 130m
        alertname: EmbergridBackupOverdue
        exp_alerts:
          - exp_labels: { job: grid, backup: hourly, severity: critical }
            exp_annotations:
              summary: the scheduled backup hourly is overdue
              description: >-
                The last complete backup is more than two scheduled intervals old, and a restore would lose all writes since then. Run `embergrid
                get backup` to see the error.

  - name: a feature differs above its map's share, and the verifications stop
    interval: 1m
    input_series:
      - { series: 'embergrid_verify_differing_ratio{job="grid", instance="a", map="payments", feature="n", check="states"}', values: 0.01x10 0.02x190 }
      - { series: 'embergrid_verify_differing_ratio{job="grid", instance="a", map="payments", feature="seen", check="context"}', values: 0.5x200 }
      - { series: 'embergrid_verify_max_ratio{job="grid", instance="a", map="payments"}', values: 0.01x200 }
      - { series: 'embergrid_verify_age_seconds{job="grid", instance="a", map="payments"}', values: 0+60x200 }
      - { series: 'embergrid_verify_interval_seconds{job="grid", instance="a", map="payments"}', values: 3600x200 }
      - { series: 'embergrid_verify_age_seconds{job="grid", instance="a", map="unscheduled"}', values: 0+60x200 }
      - { series: 'embergrid_verify_interval_seconds{job="grid", instance="a", map="unscheduled"}', values: 0x200 }
    alert_rule_test:
      - { eval_time: 5m, alertname: EmbergridFeaturesDiffer, exp_alerts: [] }
      - eval_time: 15m
        alertname: EmbergridFeaturesDiffer
        exp_alerts:
          - exp_labels: { job: grid, map: payments, feature: "n", check: states, severity: warning }
            exp_annotations:
              summary: training-serving skew in the feature n of payments
              description: >-
                The values that were served differ from the values that a verification job recomputed. Find the job with `embergrid job list`, and
                see examples with `embergrid job show`.
      - { eval_time: 130m, alertname: EmbergridVerificationOverdue, exp_alerts: [] }
      - eval_time: 140m
        alertname: EmbergridVerificationOverdue
        exp_alerts:
          - exp_labels: { job: grid, map: payments, severity: warning }
            exp_annotations:
              summary: the feature verification of payments is overdue
              description: >-
                No verification has completed for two scheduled intervals, so training-serving skew would go unnoticed. Run `embergrid job list` to
                see whether the job is paused, stalled or slow.
