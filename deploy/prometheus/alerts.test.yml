# Unit tests for alerts.yml: `promtool test rules alerts.test.yml`. Series have one sample a minute.
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - name: a takeover is quiet, and two unready instances fire
    interval: 1m
    input_series:
      - { series: 'walpost_ready{job="orders", instance="a"}', values: 1x4 0x15 }
      - { series: 'walpost_ready{job="orders", instance="b"}', values: 0x5 1x4 0x9 }
      - { series: 'walpost_ready{job="invoices", instance="a"}', values: 1x20 }
      - { series: 'walpost_info{job="orders", instance="a"}', values: 1x90 }
      - { series: 'walpost_info{job="orders", instance="b"}', values: 1x90 }
      - { series: 'walpost_info{job="invoices", instance="a"}', values: 1x90 }
    alert_rule_test:
      - { alertname: WalpostNobodyPublishes, eval_time: 8m, exp_alerts: [] }
      - { alertname: WalpostNobodyPublishes, eval_time: 12m, exp_alerts: [] }
      - alertname: WalpostNobodyPublishes
        eval_time: 13m
        exp_alerts: &NobodyPublishes
          - exp_labels: { severity: critical, job: orders }
            exp_annotations:
              summary: No instance of orders is ready
              runbook_url: docs/runbook.md#no-relay-is-ready

  - name: a relay that vanishes fires while another one is ready
    interval: 1m
    input_series:
      - { series: 'walpost_ready{job="orders", instance="a"}', values: 1x4 stale }
      - { series: 'walpost_ready{job="invoices", instance="a"}', values: 1x60 }
      - { series: 'walpost_info{job="orders", instance="a"}', values: 1x4 stale }
      - { series: 'walpost_info{job="invoices", instance="a"}', values: 1x90 }
    alert_rule_test:
      - { alertname: WalpostNobodyPublishes, eval_time: 6m, exp_alerts: [] }
      - { alertname: WalpostNobodyPublishes, eval_time: 7m, exp_alerts: *NobodyPublishes }
      - { alertname: WalpostNobodyPublishes, eval_time: 60m, exp_alerts: *NobodyPublishes }

  - name: a ready or paused relay does not hide another one of its job
    interval: 1m
    input_series:
      - { series: 'walpost_info{job="all", instance="a", relay="walpost", database="eu"}', values: 1x30 }
      - { series: 'walpost_ready{job="all", instance="a"}', values: 1x30 }
      - { series: 'walpost_paused_seconds{job="all", instance="a", topic=""}', values: 0+60x30 }
      - { series: 'walpost_behind_seconds{job="all", instance="a"}', values: 0+60x30 }
      - { series: 'walpost_info{job="all", instance="b", relay="walpost", database="us"}', values: 1x9 stale }
      - { series: 'walpost_ready{job="all", instance="b"}', values: 0x9 stale }
      - { series: 'walpost_state{job="all", instance="b", state="reconnecting"}', values: 1x9 stale }
      - { series: 'walpost_behind_seconds{job="all", instance="b"}', values: 0+60x9 stale }
    alert_rule_test:
      - alertname: WalpostNobodyPublishes
        eval_time: 5m
        exp_alerts: &OneOfSeveral
          - exp_labels: { severity: critical, job: all, relay: walpost, database: us }
            exp_annotations:
              summary: No instance of all is ready for the relay walpost
              runbook_url: docs/runbook.md#no-relay-is-ready
      - { alertname: WalpostNobodyPublishes, eval_time: 25m, exp_alerts: *OneOfSeveral }
      - alertname: WalpostBehind
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, job: all, relay: walpost, database: us }
            exp_annotations:
              summary: all is lagging; see /readyz for the cause
              runbook_url: docs/runbook.md#events-are-late

  - name: a broken standby warns, and its guessed lag pages only once the active instance is unready too
    interval: 1m
    input_series:
      - { series: 'walpost_ready{namespace="shop", job="orders", instance="a"}', values: 1x19 0x10 }
      - { series: 'walpost_ready{namespace="shop", job="orders", instance="b"}', values: 0x30 }
      - { series: 'walpost_state{namespace="shop", job="orders", instance="b", state="reconnecting"}', values: 1x30 }
      - { series: 'walpost_behind_seconds{namespace="shop", job="orders", instance="b"}', values: 0+60x30 }
      - { series: 'walpost_oldest_pending_age_seconds{namespace="shop", job="orders", instance="b"}', values: 0+60x30 }
      - series: 'walpost_takeover_check_failed{namespace="shop", job="orders", instance="b", server="postgres"}'
        values: 1x30
      - { series: 'walpost_info{namespace="shop", job="orders", instance="a"}', values: 1x90 }
      - { series: 'walpost_info{namespace="shop", job="orders", instance="b"}', values: 1x90 }
    alert_rule_test:
      - { alertname: WalpostBehind, eval_time: 19m, exp_alerts: [] }
      - { alertname: WalpostPendingEventOld, eval_time: 19m, exp_alerts: [] }
      - alertname: WalpostStandbyCannotTakeOver
        eval_time: 19m
        exp_alerts:
          - exp_labels: { severity: warning, namespace: shop, job: orders, instance: b, server: postgres }
            exp_annotations:
              summary: b of orders could not take over (postgres)
              runbook_url: docs/runbook.md#a-standby-cannot-take-over
      - { alertname: WalpostStandbyCannotTakeOver, eval_time: 22m, exp_alerts: [] }
      - alertname: WalpostPendingEventOld
        eval_time: 22m
        exp_alerts:
          - exp_labels: { severity: critical, namespace: shop, job: orders }
            exp_annotations:
              summary: An event of orders has been pending for more than 15 minutes
              runbook_url: docs/runbook.md#events-are-late

  - name: lag fires once for all polling instances
    interval: 1m
    input_series:
      - { series: 'walpost_behind_seconds{job="orders", instance="a"}', values: 60x4 61x9 }
      - { series: 'walpost_behind_seconds{job="orders", instance="b"}', values: 0x4 70x9 }
      - { series: 'walpost_info{job="orders", instance="a"}', values: 1x90 }
      - { series: 'walpost_info{job="orders", instance="b"}', values: 1x90 }
    alert_rule_test:
      - { alertname: WalpostBehind, eval_time: 6m, exp_alerts: [] }
      - alertname: WalpostBehind
        eval_time: 7m
        exp_alerts:
          - exp_labels: { severity: warning, job: orders }
            exp_annotations:
              summary: orders is lagging; see /readyz for the cause
              runbook_url: docs/runbook.md#events-are-late

  - name: a pending event grows old
    interval: 1m
    input_series:
      - { series: 'walpost_oldest_pending_age_seconds{job="orders", instance="a"}', values: 0+60x20 }
      - { series: 'walpost_info{job="orders", instance="a"}', values: 1x90 }
    alert_rule_test:
      - { alertname: WalpostPendingEventOld, eval_time: 17m, exp_alerts: [] }
      - alertname: WalpostPendingEventOld
        eval_time: 18m
        exp_alerts:
          - exp_labels: { severity: critical, job: orders }
            exp_annotations:
              summary: An event of orders has been pending for more than 15 minutes
              runbook_url: docs/runbook.md#events-are-late

  - name: slow events fire, while fast and idle relays are quiet
    interval: 1m
    input_series:
      - { series: 'walpost_commit_to_ack_seconds_bucket{job="orders", instance="a", le="5"}', values: 0+90x30 }
      - { series: 'walpost_commit_to_ack_seconds_bucket{job="orders", instance="a", le="10"}', values: 0+100x30 }
      - { series: 'walpost_commit_to_ack_seconds_bucket{job="orders", instance="a", le="+Inf"}', values: 0+100x30 }
      - { series: 'walpost_commit_to_ack_seconds_bucket{job="fast", instance="a", le="5"}', values: 0+999x30 }
      - { series: 'walpost_commit_to_ack_seconds_bucket{job="fast", instance="a", le="10"}', values: 0+1000x30 }
      - { series: 'walpost_commit_to_ack_seconds_bucket{job="fast", instance="a", le="+Inf"}', values: 0+1000x30 }
      - { series: 'walpost_commit_to_ack_seconds_bucket{job="idle", instance="a", le="5"}', values: 7x30 }
      - { series: 'walpost_commit_to_ack_seconds_bucket{job="idle", instance="a", le="10"}', values: 9x30 }
      - { series: 'walpost_commit_to_ack_seconds_bucket{job="idle", instance="a", le="+Inf"}', values: 9x30 }
    alert_rule_test:
      - { alertname: WalpostHighLatency, eval_time: 15m, exp_alerts: [] }
      - alertname: WalpostHighLatency
        eval_time: 16m
        exp_alerts:
          - exp_labels: { severity: warning, job: orders }
            exp_annotations:
              summary: The 99th percentile latency of orders is above 5 seconds
              runbook_url: docs/runbook.md#events-are-late

  - name: the breaker stays open or half open
    interval: 1m
    input_series:
      - { series: 'walpost_circuit_breaker_state{job="orders", instance="a", state="closed"}', values: 1 0 1 1 0 0 0 }
      - { series: 'walpost_circuit_breaker_state{job="orders", instance="a", state="open"}', values: 0 1 0 0 1 0 1 }
      - series: 'walpost_circuit_breaker_state{job="orders", instance="a", state="half_open"}'
        values: 0 0 0 0 0 1 0
      - { series: 'walpost_info{job="orders", instance="a"}', values: 1x90 }
    alert_rule_test:
      - { alertname: WalpostCircuitBreakerOpen, eval_time: 3m, exp_alerts: [] }
      - { alertname: WalpostCircuitBreakerOpen, eval_time: 5m, exp_alerts: [] }
      - alertname: WalpostCircuitBreakerOpen
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, job: orders, instance: a, state: closed }
            exp_annotations:
              summary: a of orders waits for its destination
              runbook_url: docs/runbook.md#the-circuit-breaker-is-open

  - name: constant retries fire, and a burst is quiet
    interval: 1m
    input_series:
      - { series: 'walpost_retries_total{job="orders", instance="a"}', values: 0+3x30 }
      - { series: 'walpost_retries_total{job="burst", instance="a"}', values: 0 500x30 }
    alert_rule_test:
      - { alertname: WalpostRetries, eval_time: 15m, exp_alerts: [] }
      - alertname: WalpostRetries
        eval_time: 16m
        exp_alerts:
          - exp_labels: { severity: warning, job: orders }
            exp_annotations:
              summary: orders has been retrying deliveries for 15 minutes
              runbook_url: docs/runbook.md#kafka-is-down

  - name: an instance mostly waits for the rate limit
    interval: 1m
    input_series:
      - { series: 'walpost_rate_limited_seconds_total{job="orders", instance="a"}', values: 0+55x40 }
      - { series: 'walpost_rate_limited_seconds_total{job="orders", instance="b"}', values: 0+25x40 }
    alert_rule_test:
      - { alertname: WalpostRateLimited, eval_time: 30m, exp_alerts: [] }
      - alertname: WalpostRateLimited
        eval_time: 35m
        exp_alerts:
          - exp_labels: { severity: warning, job: orders, instance: a }
            exp_annotations:
              summary: a of orders mostly waits for a rate limit in [limits]
              runbook_url: docs/runbook.md#events-are-late

  - name: rows are held
    interval: 1m
    input_series:
      - { series: 'walpost_held_seconds{job="orders", instance="a", class="route"}', values: _ 0+60x5 }
    alert_rule_test:
      - { alertname: WalpostHeld, eval_time: 2m, exp_alerts: [] }
      - alertname: WalpostHeld
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: critical, job: orders, instance: a, class: route }
            exp_annotations:
              summary: orders holds all events after a failure of class route
              runbook_url: docs/runbook.md#delivery-is-held

  - name: frequent reconnects fire until they stop
    interval: 1m
    input_series:
      - { series: 'walpost_reconnects_total{job="orders", instance="a", cause="postgres"}', values: 0+1x10 10x30 }
      - { series: 'walpost_reconnects_total{job="orders", instance="a", cause="sink"}', values: 0x40 }
    alert_rule_test:
      - { alertname: WalpostReconnects, eval_time: 3m, exp_alerts: [] }
      - alertname: WalpostReconnects
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, job: orders, instance: a, cause: postgres }
            exp_annotations:
              summary: a of orders keeps reconnecting (postgres)
              runbook_url: docs/runbook.md#the-relay-keeps-reconnecting
      - { alertname: WalpostReconnects, eval_time: 30m, exp_alerts: [] }

  - name: dead letters fire once for all polling instances
    interval: 1m
    input_series:
      - { series: 'walpost_dead_letters_open{job="orders", instance="a"}', values: 0 1 0 }
      - { series: 'walpost_dead_letters_open{job="orders", instance="b"}', values: 0 1 0 }
      - { series: 'walpost_info{job="orders", instance="a"}', values: 1x90 }
      - { series: 'walpost_info{job="orders", instance="b"}', values: 1x90 }
    alert_rule_test:
      - { alertname: WalpostDeadLetters, eval_time: 0m, exp_alerts: [] }
      - alertname: WalpostDeadLetters
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: warning, job: orders }
            exp_annotations:
              summary: orders has dead letters or deferred events in its DLQ
              runbook_url: docs/runbook.md#dead-letters-appear
      - { alertname: WalpostDeadLetters, eval_time: 2m, exp_alerts: [] }

  - name: a pause silences the alerts for waiting events, but not those for WAL, and warns after an hour
    interval: 1m
    input_series:
      - { series: 'walpost_paused_seconds{job="orders", instance="a", topic=""}', values: 0+60x70 }
      - { series: 'walpost_behind_seconds{job="orders", instance="a"}', values: 0+60x70 }
      - { series: 'walpost_oldest_pending_age_seconds{job="orders", instance="a"}', values: 0+60x70 }
      - { series: 'walpost_circuit_breaker_state{job="orders", instance="a", state="closed"}', values: 0x70 }
      - { series: 'walpost_slot_safe_bytes{job="orders", instance="a"}', values: 5e8x70 }
      - { series: 'walpost_info{job="orders", instance="a"}', values: 1x90 }
    alert_rule_test:
      - { alertname: WalpostBehind, eval_time: 30m, exp_alerts: [] }
      - { alertname: WalpostPendingEventOld, eval_time: 30m, exp_alerts: [] }
      - { alertname: WalpostCircuitBreakerOpen, eval_time: 30m, exp_alerts: [] }
      - { alertname: WalpostPaused, eval_time: 59m, exp_alerts: [] }
      - alertname: WalpostPaused
        eval_time: 62m
        exp_alerts:
          - exp_labels: { severity: warning, job: orders }
            exp_annotations:
              summary: All events of orders have been paused for more than an hour
              runbook_url: docs/runbook.md#the-relay-is-paused
      - alertname: WalpostSlotNearItsLimit
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: critical, job: orders }
            exp_annotations:
              summary: The slot of orders is close to max_slot_wal_keep_size, lost or missing
              runbook_url: docs/runbook.md#wal-grows

  - name: the deferred events of a paused topic are no dead letters, but a failed one is
    interval: 1m
    input_series:
      - { series: 'walpost_paused_seconds{job="orders", instance="a", topic="billing"}', values: 0+60x2 }
      - { series: 'walpost_dead_letters_open{job="orders", instance="a"}', values: 5 5 6 }
      - { series: 'walpost_dead_letters_failed{job="orders", instance="a"}', values: 0 0 1 }
      - { series: 'walpost_info{job="orders", instance="a"}', values: 1x90 }
    alert_rule_test:
      - { alertname: WalpostDeadLetters, eval_time: 1m, exp_alerts: [] }
      - alertname: WalpostDeadLetters
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: warning, job: orders }
            exp_annotations:
              summary: orders has dead letters or deferred events in its DLQ
              runbook_url: docs/runbook.md#dead-letters-appear

  - name: the guard's warning level is reached
    interval: 1m
    input_series:
      - { series: 'walpost_guard_exceeded{job="orders", instance="a"}', values: 0 0 1x5 }
      - { series: 'walpost_guard_exceeded{job="orders", instance="b"}', values: 0x7 }
    alert_rule_test:
      - { alertname: WalpostGuardExceeded, eval_time: 3m, exp_alerts: [] }
      - alertname: WalpostGuardExceeded
        eval_time: 4m
        exp_alerts:
          - exp_labels: { severity: warning, job: orders }
            exp_annotations:
              summary: The retained WAL or the pending rows of orders reached the warning level of [guard]
              runbook_url: docs/runbook.md#the-guard-warns

  - name: the guard's estimate falls below an hour, which is quiet below the warning level
    interval: 1m
    input_series:
      - { series: 'walpost_guard_seconds_left{job="orders", instance="a"}', values: 3720-60x10 }
      - { series: 'walpost_guard_exceeded{job="orders", instance="a"}', values: 1x10 }
      - { series: 'walpost_guard_seconds_left{job="burst", instance="a"}', values: 600x10 }
      - { series: 'walpost_guard_exceeded{job="burst", instance="a"}', values: 0x10 }
    alert_rule_test:
      - { alertname: WalpostGuardRunningOut, eval_time: 7m, exp_alerts: [] }
      - alertname: WalpostGuardRunningOut
        eval_time: 8m
        exp_alerts:
          - exp_labels: { severity: critical, job: orders }
            exp_annotations:
              summary: The guard of orders estimates that less than an hour is left
              runbook_url: docs/runbook.md#the-guard-warns

  - name: the slot nears its limit, recovers, and is then dropped
    interval: 1m
    input_series:
      - { series: 'walpost_slot_safe_bytes{job="orders", instance="a"}', values: 2e9 9e8 2e9 stale }
      - { series: 'walpost_slot_wal_status{job="orders", instance="a", status="reserved"}', values: 1 1 1 0 }
      - { series: 'walpost_slot_wal_status{job="orders", instance="a", status="missing"}', values: 0 0 0 1 }
      - { series: 'walpost_info{job="orders", instance="a"}', values: 1x90 }
    alert_rule_test:
      - { alertname: WalpostSlotNearItsLimit, eval_time: 0m, exp_alerts: [] }
      - alertname: WalpostSlotNearItsLimit
        eval_time: 1m
        exp_alerts: &SlotNearItsLimit
          - exp_labels: { severity: critical, job: orders }
            exp_annotations:
              summary: The slot of orders is close to max_slot_wal_keep_size, lost or missing
              runbook_url: docs/runbook.md#wal-grows
      - { alertname: WalpostSlotNearItsLimit, eval_time: 2m, exp_alerts: [] }
      - { alertname: WalpostSlotNearItsLimit, eval_time: 3m, exp_alerts: *SlotNearItsLimit }

  - name: the relay replaces a missing slot by itself
    interval: 1m
    input_series:
      - { series: 'walpost_slot_wal_status{job="orders", instance="a", status="missing"}', values: 0 1 0x70 }
      - { series: 'walpost_fill_time_seconds{job="orders", instance="a"}', values: _ 55x70 }
      - { series: 'walpost_info{job="orders", instance="a"}', values: 1x90 }
    alert_rule_test:
      - { alertname: WalpostSlotNearItsLimit, eval_time: 1m, exp_alerts: [] }
      - alertname: WalpostSlotRecreated
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: warning, job: orders }
            exp_annotations:
              summary: orders lost its slot, and began a fill by itself
              runbook_url: docs/runbook.md#the-slot-is-lost
      - { alertname: WalpostSlotRecreated, eval_time: 62m, exp_alerts: [] }

  - name: a database replica does not synchronize the slot
    interval: 1m
    input_series:
      - { series: 'walpost_standby_without_slot_seconds{job="orders", host="db-2:5432"}', values: 0+60x6 }
    alert_rule_test:
      - { alertname: WalpostStandbyLacksSlot, eval_time: 4m, exp_alerts: [] }
      - alertname: WalpostStandbyLacksSlot
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, job: orders, host: "db-2:5432" }
            exp_annotations:
              summary: The database replica db-2:5432 lacks the slot of orders
              runbook_url: docs/runbook.md#a-database-replica-lacks-the-slot

  - name: the slot retains much WAL
    interval: 1m
    input_series:
      - { series: 'walpost_slot_retained_bytes{job="orders", instance="a"}', values: 19e9x4 21e9x15 }
    alert_rule_test:
      - { alertname: WalpostRetainedWal, eval_time: 14m, exp_alerts: [] }
      - alertname: WalpostRetainedWal
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: warning, job: orders }
            exp_annotations:
              summary: The slot of orders retains 21GB of WAL
              runbook_url: docs/runbook.md#wal-grows

  - name: a transaction stays open
    interval: 1m
    input_series:
      - { series: 'walpost_server_oldest_writer_seconds{job="orders", instance="a"}', values: 3600 3660 }
    alert_rule_test:
      - { alertname: WalpostOldWriter, eval_time: 0m, exp_alerts: [] }
      - alertname: WalpostOldWriter
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: warning, job: orders }
            exp_annotations:
              summary: A transaction on the server of orders has been open for more than an hour
              runbook_url: docs/runbook.md#wal-grows

  - name: a checkpoint is overdue
    interval: 1m
    input_series:
      - { series: 'walpost_checkpoint_due_seconds{job="orders", instance="a"}', values: 0+60x5 }
    alert_rule_test:
      - { alertname: WalpostCheckpointNotWritten, eval_time: 1m, exp_alerts: [] }
      - alertname: WalpostCheckpointNotWritten
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: warning, job: orders, instance: a }
            exp_annotations:
              summary: orders cannot write its checkpoint
              runbook_url: docs/runbook.md#checkpoints-fail

  - name: a publication break fires for an hour
    interval: 1m
    input_series:
      - { series: 'walpost_publication_breaks_total{job="orders", instance="a"}', values: 0x4 1x70 }
    alert_rule_test:
      - { alertname: WalpostPublicationBroke, eval_time: 4m, exp_alerts: [] }
      - alertname: WalpostPublicationBroke
        eval_time: 5m
        exp_alerts: &PublicationBroke
          - exp_labels: { severity: critical, job: orders }
            exp_annotations:
              summary: orders may have skipped rows; its log names the outbox
              runbook_url: docs/runbook.md#events-are-missing
      - { alertname: WalpostPublicationBroke, eval_time: 60m, exp_alerts: *PublicationBroke }
      - { alertname: WalpostPublicationBroke, eval_time: 70m, exp_alerts: [] }

  - name: a finding fires until its cause is gone, and a note does not
    interval: 1m
    input_series:
      - { series: 'walpost_findings{job="orders", instance="a", code="rows_unclaimed", severity="warning"}', values: 1x4 stale }
      - { series: 'walpost_findings{job="orders", instance="a", code="topic_single_replica", severity="note"}', values: 1x10 }
    alert_rule_test:
      - { alertname: WalpostFinding, eval_time: 1m, exp_alerts: [] }
      - alertname: WalpostFinding
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: warning, job: orders, code: rows_unclaimed }
            exp_annotations:
              summary: orders reports rows_unclaimed
              runbook_url: docs/runbook.md#a-check-needs-attention
      - { alertname: WalpostFinding, eval_time: 6m, exp_alerts: [] }

  - name: an error of a ready relay is critical, unless a rolling update soon ends it
    interval: 1m
    input_series:
      - { series: 'walpost_ready{job="orders", instance="a"}', values: 1x20 }
      - { series: 'walpost_findings{job="orders", instance="a", code="rows_deferred", severity="error"}', values: 1x3 stale _ 1x10 }
    alert_rule_test:
      - { alertname: WalpostEventsLostOrStopped, eval_time: 5m, exp_alerts: [] }
      - alertname: WalpostEventsLostOrStopped
        eval_time: 11m
        exp_alerts:
          - exp_labels: { severity: critical, job: orders, code: rows_deferred }
            exp_annotations:
              summary: "orders loses events or does not deliver some: rows_deferred"
              runbook_url: docs/runbook.md#a-check-needs-attention
      - { alertname: WalpostFinding, eval_time: 11m, exp_alerts: [] }

  - name: the reason of an instance is a warning only while another one is ready
    interval: 1m
    input_series:
      - { series: 'walpost_ready{job="orders", instance="a"}', values: 0x20 }
      - { series: 'walpost_ready{job="orders", instance="b"}', values: 1x5 0x15 }
      - { series: 'walpost_findings{job="orders", instance="a", code="reconnecting", severity="error"}', values: 1x20 }
    alert_rule_test:
      - alertname: WalpostFinding
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: warning, job: orders, code: reconnecting }
            exp_annotations:
              summary: orders reports reconnecting
              runbook_url: docs/runbook.md#a-check-needs-attention
      - { alertname: WalpostFinding, eval_time: 15m, exp_alerts: [] }
      - { alertname: WalpostEventsLostOrStopped, eval_time: 15m, exp_alerts: [] }

  - name: a weak setting is only information
    interval: 1m
    input_series:
      - { series: 'walpost_findings{job="orders", instance="a", code="fsync_off", severity="note"}', values: 1x130 }
    alert_rule_test:
      - { alertname: WalpostWeakSetting, eval_time: 110m, exp_alerts: [] }
      - alertname: WalpostWeakSetting
        eval_time: 120m
        exp_alerts:
          - exp_labels: { severity: info, job: orders, code: fsync_off }
            exp_annotations:
              summary: "orders runs with a weak setting: fsync_off"
              runbook_url: docs/runbook.md#a-check-needs-attention

  - name: slot metrics are absent and then old, and a polling relay is quiet
    interval: 1m
    input_series:
      - { series: 'walpost_live{job="orders", instance="a"}', values: 1x10 }
      - { series: 'walpost_slot_figures_age_seconds{job="orders", instance="a"}', values: _ _ _ 2 2 62+60x5 }
      - { series: 'walpost_live{job="polling", instance="a"}', values: 1x10 }
      - { series: 'walpost_poll_leases{job="polling", instance="a"}', values: 16x10 }
    alert_rule_test:
      - alertname: WalpostSlotMetricsStale
        eval_time: 2m
        exp_alerts: &SlotMetricsStale
          - exp_labels: { severity: warning, job: orders, instance: a }
            exp_annotations:
              summary: a of orders cannot query its slot, so the WAL alerts cannot fire
              runbook_url: docs/runbook.md#slot-metrics-are-stale
      - { alertname: WalpostSlotMetricsStale, eval_time: 6m, exp_alerts: [] }
      - { alertname: WalpostSlotMetricsStale, eval_time: 7m, exp_alerts: *SlotMetricsStale }

  - name: buckets have no instance, and a relay without ordering is quiet
    interval: 1m
    input_series:
      - { series: 'walpost_poll_leases{job="orders", instance="a"}', values: 8x15 }
      - { series: 'walpost_poll_leases{job="orders", instance="b"}', values: 8x4 0x10 }
      - { series: 'walpost_poll_leases{job="unordered", instance="a"}', values: 0x15 }
      - { series: 'walpost_info{job="orders", instance="a"}', values: 1x90 }
      - { series: 'walpost_info{job="orders", instance="b"}', values: 1x90 }
      - { series: 'walpost_info{job="unordered", instance="a"}', values: 1x90 }
    alert_rule_test:
      - { alertname: WalpostBucketsUnleased, eval_time: 9m, exp_alerts: [] }
      - alertname: WalpostBucketsUnleased
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, job: orders }
            exp_annotations:
              summary: The instances of orders poll only 8 of the 16 buckets
              runbook_url: docs/runbook.md#a-polled-table-does-not-drain

  - name: leases are lost repeatedly
    interval: 1m
    input_series:
      - { series: 'walpost_poll_lost_leases_total{job="orders", instance="a"}', values: 0+1x10 }
    alert_rule_test:
      - { alertname: WalpostLeasesLost, eval_time: 3m, exp_alerts: [] }
      - alertname: WalpostLeasesLost
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, job: orders }
            exp_annotations:
              summary: orders loses leases and publishes rows twice; raise poll.lease_ms
              runbook_url: docs/runbook.md#consumers-see-duplicates

  - name: rows keep failing
    interval: 1m
    input_series:
      - { series: 'walpost_poll_retrying_rows{job="orders", instance="a"}', values: 0 0 3x10 }
    alert_rule_test:
      - { alertname: WalpostRowsRetrying, eval_time: 6m, exp_alerts: [] }
      - alertname: WalpostRowsRetrying
        eval_time: 7m
        exp_alerts:
          - exp_labels: { severity: warning, job: orders }
            exp_annotations:
              summary: Rows of orders keep failing, and may become dead letters
              runbook_url: docs/runbook.md#a-polled-table-does-not-drain

  - name: a dump that holds its snapshot for long
    interval: 1m
    input_series:
      - { series: 'walpost_poll_old_snapshot{namespace="shop", job="orders", holder="process 7 (pg_dump)"}', values: 1x20 }
    alert_rule_test:
      - { alertname: WalpostOldSnapshot, eval_time: 10m, exp_alerts: [] }
      - alertname: WalpostOldSnapshot
        eval_time: 16m
        exp_alerts:
          - exp_labels: { severity: warning, namespace: shop, job: orders, holder: process 7 (pg_dump) }
            exp_annotations:
              summary: The snapshot of process 7 (pg_dump) slows orders
              runbook_url: docs/runbook.md#a-polled-table-does-not-drain

  - name: a dead letter stays open
    interval: 1m
    input_series:
      - { series: 'walpost_oldest_dead_letter_age_seconds{job="orders"}', values: 86000+60x30 }
      - { series: 'walpost_info{job="orders"}', values: 1x90 }
    alert_rule_test:
      - { alertname: WalpostDeadLetterOld, eval_time: 5m, exp_alerts: [] }
      - alertname: WalpostDeadLetterOld
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, job: orders }
            exp_annotations:
              summary: A row in the DLQ of orders has been open for more than a day
              runbook_url: docs/runbook.md#dead-letters-appear

  - name: one outage is quiet, and recurring duplicates fire
    interval: 1m
    input_series:
      - { series: 'walpost_resent_records_total{job="orders"}', values: 0 500x59 500+10x60 }
    alert_rule_test:
      - { alertname: WalpostRecordsResent, eval_time: 40m, exp_alerts: [] }
      - alertname: WalpostRecordsResent
        eval_time: 100m
        exp_alerts:
          - exp_labels: { severity: warning, job: orders }
            exp_annotations:
              summary: orders keeps sending records again
              runbook_url: docs/runbook.md#consumers-see-duplicates

  - name: a reconciliation finds differences
    interval: 1m
    input_series:
      - { series: 'walpost_reconcile_result{job="orders", result="different"}', values: 0x5 1x10 }
      - { series: 'walpost_reconcile_result{job="orders", result="matching"}', values: 1x5 0x10 }
    alert_rule_test:
      - { alertname: WalpostReconcileDiffers, eval_time: 4m, exp_alerts: [] }
      - alertname: WalpostReconcileDiffers
        eval_time: 8m
        exp_alerts:
          - exp_labels: { severity: warning, job: orders }
            exp_annotations:
              summary: The topics of orders differ from its outbox
              runbook_url: docs/runbook.md#reconciliation-fails

  - name: a reconciliation hangs
    interval: 1m
    input_series:
      - { series: 'walpost_reconcile_time_seconds{job="orders"}', values: 0x90 }
      - { series: 'walpost_reconcile_interval_seconds{job="orders"}', values: 600x90 }
    alert_rule_test:
      - { alertname: WalpostReconcileStale, eval_time: 45m, exp_alerts: [] }
      - alertname: WalpostReconcileStale
        eval_time: 55m
        exp_alerts:
          - exp_labels: { severity: warning, job: orders }
            exp_annotations:
              summary: orders cannot verify its topics
              runbook_url: docs/runbook.md#reconciliation-fails
