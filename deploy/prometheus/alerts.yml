# Alert rules for walpost in WAL mode and in poll mode. Test them with `promtool test rules alerts.test.yml`.
#
# Most rules aggregate by job, because a takeover moves the work to another instance, and because several instances
# report the same slot or table. Several relays may share a job. Wherever one of them could hide another, a rule takes
# the labels relay and database from walpost_info. With a job for each relay, every alert names its relay. Every alert
# keeps the namespace label, by which the Prometheus Operator routes it.
#
# In a clone, each runbook_url is a path in the repository. The packages and the chart of a release have full links.
groups:
  - name: walpost
    rules:
      - alert: WalpostNobodyPublishes
        # A standby is never ready, so one ready instance is enough. The second term covers a relay that is no longer
        # scraped, for a day. For a relay that may never have started, add absent(walpost_ready{job="…"}).
        expr: |-
          max by (namespace, job, relay, database) (
            walpost_ready * on (namespace, job, instance) group_left (relay, database) walpost_info
          ) == 0
          or (
            max by (namespace, job, relay, database) (last_over_time(walpost_info[1d]))
            unless max by (namespace, job, relay, database) (walpost_info)
          )
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "No instance of {{ $labels.job }} is ready{{ with $labels.relay }} for the relay {{ . }}{{ end }}"
          runbook_url: docs/runbook.md#no-relay-is-ready

      - alert: WalpostStandbyCannotTakeOver
        # WalpostNobodyPublishes covers an outage that affects all instances.
        expr: walpost_takeover_check_failed == 1 and on (namespace, job) walpost_ready == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} could not take over ({{ $labels.server }})"
          runbook_url: docs/runbook.md#a-standby-cannot-take-over

      - alert: WalpostBehind
        # An instance without a stream can only guess the lag, so it does not count while another one is ready.
        expr: |-
          max by (namespace, job, relay, database) (
            walpost_behind_seconds * on (namespace, job, instance) group_left (relay, database) walpost_info
            unless on (namespace, job, instance) (
              walpost_info and on (namespace, job, instance) walpost_state{state=~"starting|reconnecting"} == 1
              and on (namespace, job, relay, database) (walpost_info and on (namespace, job, instance) walpost_ready == 1)
            )
          ) > 60
          unless on (namespace, job, relay, database) (
            walpost_info and on (namespace, job, instance) walpost_paused_seconds{topic=""}
          )
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} is lagging; see /readyz for the cause"
          runbook_url: docs/runbook.md#events-are-late

      - alert: WalpostPendingEventOld
        # An instance without a stream can only guess the lag, so it does not count while another one is ready.
        expr: |-
          max by (namespace, job, relay, database) (
            walpost_oldest_pending_age_seconds * on (namespace, job, instance) group_left (relay, database) walpost_info
            unless on (namespace, job, instance) (
              walpost_info and on (namespace, job, instance) walpost_state{state=~"starting|reconnecting"} == 1
              and on (namespace, job, relay, database) (walpost_info and on (namespace, job, instance) walpost_ready == 1)
            )
          ) > 900
          unless on (namespace, job, relay, database) (
            walpost_info and on (namespace, job, instance) walpost_paused_seconds{topic=""}
          )
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "An event of {{ $labels.job }} has been pending for more than 15 minutes"
          runbook_url: docs/runbook.md#events-are-late

      - alert: WalpostHighLatency
        expr: histogram_quantile(0.99, sum by (namespace, job, le) (rate(walpost_commit_to_ack_seconds_bucket[5m]))) > 5
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The 99th percentile latency of {{ $labels.job }} is above 5 seconds"
          runbook_url: docs/runbook.md#events-are-late

      - alert: WalpostCircuitBreakerOpen
        # The breaker alternates between open and half_open during an outage.
        expr: |-
          (walpost_circuit_breaker_state{state="closed"} == 0)
          * on (namespace, job, instance) group_left (relay, database) walpost_info
          unless on (namespace, job, relay, database) (
            walpost_info and on (namespace, job, instance) walpost_paused_seconds{topic=""}
          )
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} waits for its destination"
          runbook_url: docs/runbook.md#the-circuit-breaker-is-open

      - alert: WalpostRetries
        expr: sum by (namespace, job) (rate(walpost_retries_total[5m])) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has been retrying deliveries for 15 minutes"
          runbook_url: docs/runbook.md#kafka-is-down

      - alert: WalpostRateLimited
        expr: rate(walpost_rate_limited_seconds_total[5m]) > 0.5
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} mostly waits for a rate limit in [limits]"
          runbook_url: docs/runbook.md#events-are-late

      - alert: WalpostHeld
        expr: max by (namespace, job, instance, class) (walpost_held_seconds) > 60
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} holds all events after a failure of class {{ $labels.class }}"
          runbook_url: docs/runbook.md#delivery-is-held

      - alert: WalpostPaused
        expr: max by (namespace, job, topic) (walpost_paused_seconds) > 3600
        labels: { severity: warning }
        annotations:
          summary: '{{ or $labels.topic "All" }} events of {{ $labels.job }} have been paused for more than an hour'
          runbook_url: docs/runbook.md#the-relay-is-paused

      - alert: WalpostReconnects
        expr: increase(walpost_reconnects_total[15m]) > 5
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} keeps reconnecting ({{ $labels.cause }})"
          runbook_url: docs/runbook.md#the-relay-keeps-reconnecting

      - alert: WalpostDeadLetters
        expr: |-
          max by (namespace, job, relay, database) (
            walpost_dead_letters_open * on (namespace, job, instance) group_left (relay, database) walpost_info
          ) > 0
          unless on (namespace, job, relay, database) (
            walpost_info and on (namespace, job, instance) walpost_paused_seconds
            and on (namespace, job, instance) walpost_dead_letters_failed == 0
          )
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has dead letters or deferred events in its DLQ"
          runbook_url: docs/runbook.md#dead-letters-appear

      - alert: WalpostEventsLostOrStopped
        # The relay stays ready, for example while it defers the events of a closed topic. A rolling update that adds an
        # outbox defers its events too, so the alert waits. WalpostNobodyPublishes covers an instance that is not ready.
        expr: |-
          max by (namespace, job, code) (
            walpost_findings{severity="error", code!="publication_interrupted"} > 0
            and on (namespace, job, instance) walpost_ready == 1
          )
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} loses events or does not deliver some: {{ $labels.code }}"
          runbook_url: docs/runbook.md#a-check-needs-attention

      - alert: WalpostFinding
        # The excluded codes have rules of their own. The second term covers one failing instance among ready ones.
        expr: |-
          max by (namespace, job, code) (
            walpost_findings{
              severity="warning",
              code!~"standby_lacks_slot|slot_metrics_failed|guard_retained_wal|guard_pending_rows|reconcile_.*"
            }
            or (
              walpost_findings{severity="error", code!~"takeover_check_failed|rows_held"}
              and on (namespace, job, instance) walpost_ready == 0
              and on (namespace, job) walpost_ready == 1
            )
          ) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} reports {{ $labels.code }}"
          runbook_url: docs/runbook.md#a-check-needs-attention

      - alert: WalpostWeakSetting
        expr: max by (namespace, job, code) (walpost_findings{severity="note"}) > 0
        for: 2h
        labels: { severity: info }
        annotations:
          summary: "{{ $labels.job }} runs with a weak setting: {{ $labels.code }}"
          runbook_url: docs/runbook.md#a-check-needs-attention

      - alert: WalpostGuardExceeded
        expr: max by (namespace, job) (walpost_guard_exceeded) == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The retained WAL or the pending rows of {{ $labels.job }} reached the warning level of [guard]"
          runbook_url: docs/runbook.md#the-guard-warns

      - alert: WalpostGuardRunningOut
        # Below the warning level, a burst of writes can give a short estimate that means nothing.
        expr: |-
          min by (namespace, job) (walpost_guard_seconds_left) < 3600
          and max by (namespace, job) (walpost_guard_exceeded) == 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The guard of {{ $labels.job }} estimates that less than an hour is left"
          runbook_url: docs/runbook.md#the-guard-warns

  - name: walpost-wal
    rules:
      - alert: WalpostSlotNearItsLimit
        # Adjust the threshold to max_slot_wal_keep_size. An automatic fill replaces a lost slot within seconds.
        expr: |-
          min by (namespace, job) (walpost_slot_safe_bytes) < 1e9
          or max by (namespace, job) (
            walpost_info and on (namespace, job, instance) walpost_slot_wal_status{status=~"unreserved|lost|missing"} == 1
            unless on (namespace, job, relay, database) (
              walpost_info and on (namespace, job, instance) time() - walpost_fill_time_seconds < 120
            )
          )
        labels: { severity: critical }
        annotations:
          summary: "The slot of {{ $labels.job }} is close to max_slot_wal_keep_size, lost or missing"
          runbook_url: docs/runbook.md#wal-grows

      - alert: WalpostSlotRecreated
        expr: time() - max by (namespace, job) (walpost_fill_time_seconds) < 3600
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} lost its slot, and began a fill by itself"
          runbook_url: docs/runbook.md#the-slot-is-lost

      - alert: WalpostStandbyLacksSlot
        expr: max by (namespace, job, host) (walpost_standby_without_slot_seconds) >= 300
        labels: { severity: warning }
        annotations:
          summary: "The database replica {{ $labels.host }} lacks the slot of {{ $labels.job }}"
          runbook_url: docs/runbook.md#a-database-replica-lacks-the-slot

      - alert: WalpostRetainedWal
        # Adjust the threshold to the disk. Without max_slot_wal_keep_size, retained WAL can fill it.
        expr: max by (namespace, job) (walpost_slot_retained_bytes) > 20e9
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The slot of {{ $labels.job }} retains {{ $value | humanize }}B of WAL"
          runbook_url: docs/runbook.md#wal-grows

      - alert: WalpostOldWriter
        # An open transaction makes the slot retain WAL, even if the relay is healthy.
        expr: max by (namespace, job) (walpost_server_oldest_writer_seconds) > 3600
        labels: { severity: warning }
        annotations:
          summary: "A transaction on the server of {{ $labels.job }} has been open for more than an hour"
          runbook_url: docs/runbook.md#wal-grows

      - alert: WalpostCheckpointNotWritten
        expr: walpost_checkpoint_due_seconds > 60
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} cannot write its checkpoint"
          runbook_url: docs/runbook.md#checkpoints-fail

      - alert: WalpostPublicationBroke
        expr: sum by (namespace, job) (increase(walpost_publication_breaks_total[1h])) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} may have skipped rows; its log names the outbox"
          runbook_url: docs/runbook.md#events-are-missing

      - alert: WalpostSlotMetricsStale
        # A polling relay has no slot metrics.
        expr: |-
          walpost_slot_figures_age_seconds > 60
          or (walpost_live unless on (namespace, job, instance) (walpost_slot_figures_age_seconds or walpost_poll_leases))
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} cannot query its slot, so the WAL alerts cannot fire"
          runbook_url: docs/runbook.md#slot-metrics-are-stale

  - name: walpost-poll
    rules:
      - alert: WalpostBucketsUnleased
        # With poll.ordering = "none", there are no leases. WalpostNobodyPublishes covers the loss of all instances.
        expr: |-
          sum by (namespace, job, relay, database) (
            walpost_poll_leases * on (namespace, job, instance) group_left (relay, database) walpost_info
          ) > 0 < 16
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The instances of {{ $labels.job }} poll only {{ $value }} of the 16 buckets"
          runbook_url: docs/runbook.md#a-polled-table-does-not-drain

      - alert: WalpostLeasesLost
        expr: sum by (namespace, job) (increase(walpost_poll_lost_leases_total[15m])) > 5
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} loses leases and publishes rows twice; raise poll.lease_ms"
          runbook_url: docs/runbook.md#consumers-see-duplicates

      - alert: WalpostRowsRetrying
        expr: max by (namespace, job) (walpost_poll_retrying_rows) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Rows of {{ $labels.job }} keep failing, and may become dead letters"
          runbook_url: docs/runbook.md#a-polled-table-does-not-drain

      - alert: WalpostOldSnapshot
        expr: max by (namespace, job, holder) (walpost_poll_old_snapshot) == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The snapshot of {{ $labels.holder }} slows {{ $labels.job }}"
          runbook_url: docs/runbook.md#a-polled-table-does-not-drain

  - name: walpost-service-level
    rules:
      - alert: WalpostDeadLetterOld
        expr: |-
          max by (namespace, job, relay, database) (
            walpost_oldest_dead_letter_age_seconds * on (namespace, job, instance) group_left (relay, database) walpost_info
          ) > 86400
          unless on (namespace, job, relay, database) (
            walpost_info and on (namespace, job, instance) walpost_paused_seconds
            and on (namespace, job, instance) walpost_dead_letters_failed == 0
          )
        labels: { severity: warning }
        annotations:
          summary: "A row in the DLQ of {{ $labels.job }} has been open for more than a day"
          runbook_url: docs/runbook.md#dead-letters-appear

      - alert: WalpostRecordsResent
        expr: sum by (namespace, job) (increase(walpost_resent_records_total[15m])) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} keeps sending records again"
          runbook_url: docs/runbook.md#consumers-see-duplicates

      - alert: WalpostReconcileDiffers
        expr: max by (namespace, job) (walpost_reconcile_result{result="different"}) == 1
        labels: { severity: warning }
        annotations:
          summary: "The topics of {{ $labels.job }} differ from its outbox"
          runbook_url: docs/runbook.md#reconciliation-fails

      - alert: WalpostReconcileStale
        expr: |-
          max by (namespace, job) (
            walpost_reconcile_result{result="failed"} == 1
            or time() - walpost_reconcile_time_seconds > 2 * walpost_reconcile_interval_seconds)
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} cannot verify its topics"
          runbook_url: docs/runbook.md#reconciliation-fails
