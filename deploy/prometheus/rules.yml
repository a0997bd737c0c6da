# Alert rules for django_pgbroker. Scrape all of a project's processes under one job name.
# Job and PostgreSQL metrics describe the whole database, so these rules use max() and never add up instances.
groups:
  - name: pgbroker-jobs
    rules:
      - alert: PgbrokerOldestPendingAge
        expr: |
          max by (job, queue) (pgbroker_oldest_pending_age_seconds) > 300
          unless on (job, queue) pgbroker_queue_paused == 1
        for: 1m
        labels: {severity: warning}
        annotations: &OldestPendingAge
          summary: "The oldest pending job in {{ $labels.queue }} has waited {{ $value | humanizeDuration }}."
          runbook: docs/run/incidents.md#pgbrokeroldestpendingage
      - alert: PgbrokerOldestPendingAge
        expr: |
          max by (job, queue) (pgbroker_oldest_pending_age_seconds) > 1800
          unless on (job, queue) pgbroker_queue_paused == 1
        for: 1m
        labels: {severity: critical}
        annotations: *OldestPendingAge

      - alert: PgbrokerLatencyBudgetBurn
        expr: |
          max by (job, queue) (pgbroker_latency_burn_rate{window="1h"}) > 6
          and max by (job, queue) (pgbroker_latency_burn_rate{window="5m"}) > 6
        for: 2m
        labels: {severity: warning}
        annotations: &LatencyBudgetBurn
          summary: "Queue {{ $labels.queue }} has {{ $value | humanize }} times as many late jobs as its objective allows."
          runbook: docs/run/incidents.md#pgbrokerlatencybudgetburn
      - alert: PgbrokerLatencyBudgetBurn
        expr: |
          max by (job, queue) (pgbroker_latency_burn_rate{window="1h"}) > 14.4
          and max by (job, queue) (pgbroker_latency_burn_rate{window="5m"}) > 14.4
        for: 2m
        labels: {severity: critical}
        annotations: *LatencyBudgetBurn

      - alert: PgbrokerLatencyObjectiveAtRisk
        expr: |
          max by (job, queue) (pgbroker_oldest_pending_age_seconds)
          > max by (job, queue) (pgbroker_latency_objective_seconds)
          unless on (job, queue) pgbroker_queue_paused == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A job in {{ $labels.queue }} has waited {{ $value | humanizeDuration }}, which exceeds the objective."
          runbook: docs/run/incidents.md#pgbrokerlatencyobjectiveatrisk

      - alert: PgbrokerQueueGrowing
        expr: |
          deriv(max by (job, queue) (pgbroker_jobs{state="pending"})[5m:1m]) * 60 > 100
          unless on (job, queue) pgbroker_queue_paused == 1
        for: 10m
        labels: {severity: warning}
        annotations: &QueueGrowing
          summary: "Queue {{ $labels.queue }} is growing by {{ $value | humanize }} jobs per minute."
          runbook: docs/run/incidents.md#pgbrokerqueuegrowing
      - alert: PgbrokerQueueGrowing
        expr: |
          deriv(max by (job, queue) (pgbroker_jobs{state="pending"})[5m:1m]) * 60 > 1000
          unless on (job, queue) pgbroker_queue_paused == 1
        for: 10m
        labels: {severity: critical}
        annotations: *QueueGrowing

      - alert: PgbrokerNoWorkers
        expr: |
          max by (job) (pgbroker_workers) == 0
          and on (job) (pgbroker_jobs{state="pending"} > 0 unless on (job, queue) pgbroker_queue_paused == 1)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Jobs are pending and no workers are running."
          runbook: docs/run/incidents.md#pgbrokernoworkers

      - alert: PgbrokerDeadLetters
        expr: increase(sum by (job, queue) (max by (job, queue, job_type) (pgbroker_jobs_dead_total))[15m:1m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Queue {{ $labels.queue }} has new dead letters."
          runbook: docs/run/incidents.md#pgbrokerdeadletters

      - alert: PgbrokerExpiredLeases
        expr: max by (job) (pgbroker_expired_leases) > 10
        for: 1m
        labels: {severity: warning}
        annotations: &ExpiredLeases
          summary: "{{ $value | humanize }} jobs have an expired lease and have not been reclaimed."
          runbook: docs/run/incidents.md#pgbrokerexpiredleases
      - alert: PgbrokerExpiredLeases
        expr: max by (job) (pgbroker_expired_leases) > 100
        for: 1m
        labels: {severity: critical}
        annotations: *ExpiredLeases

      - alert: PgbrokerJobsLost
        expr: increase(sum by (job) (max by (job, queue, job_type) (pgbroker_attempts_total{outcome="lost"}))[15m:1m]) > 10
        labels: {severity: warning}
        annotations:
          summary: "About {{ $value | humanize }} attempts were lost with their workers in 15 minutes."
          runbook: docs/run/incidents.md#pgbrokerjobslost

      - alert: PgbrokerHandlerSlower
        expr: |
          histogram_quantile(0.99, max by (job, job_type, le) (rate(pgbroker_handler_duration_seconds_bucket[10m])))
          > 4 * histogram_quantile(0.99, max by (job, job_type, le) (rate(pgbroker_handler_duration_seconds_bucket[1h] offset 1h)))
          > 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The p99 run time of {{ $labels.job_type }} has risen to {{ $value | humanizeDuration }}."
          runbook: docs/run/incidents.md#pgbrokerhandlerslower

      - alert: PgbrokerScheduleLate
        expr: max by (job) (pgbroker_schedule_lateness_seconds) > 60
        labels: {severity: warning}
        annotations: &ScheduleLate
          summary: "A schedule is {{ $value | humanizeDuration }} overdue."
          runbook: docs/run/incidents.md#pgbrokerschedulelate
      - alert: PgbrokerScheduleLate
        expr: max by (job) (pgbroker_schedule_lateness_seconds) > 300
        labels: {severity: critical}
        annotations: *ScheduleLate

      - alert: PgbrokerMaintenanceFailing
        expr: sum by (job, task) (increase(pgbroker_process_maintenance_failures_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The maintenance task {{ $labels.task }} keeps failing."
          runbook: docs/run/incidents.md#pgbrokermaintenancefailing

      - alert: PgbrokerMaintenanceStopped
        expr: max by (job) (pgbroker_maintenance_age_seconds) > 120
        labels: {severity: critical}
        annotations:
          summary: "Maintenance last ran {{ $value | humanizeDuration }} ago."
          runbook: docs/run/incidents.md#pgbrokermaintenancestopped

      - alert: PgbrokerMetricsMissing
        expr: |
          max by (job) (max_over_time(pgbroker_up[1d])) unless on (job) pgbroker_workers
          or absent_over_time(pgbroker_up[1d])
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "No process exports the job metrics."
          runbook: docs/run/incidents.md#pgbrokermetricsmissing

  - name: pgbroker-postgresql
    rules:
      - alert: PgbrokerClaimLatency
        expr: max by (job) (pgbroker_claim_p99_seconds) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations: &ClaimLatency
          summary: "The p99 claim latency is {{ $value | humanizeDuration }}."
          runbook: docs/run/incidents.md#pgbrokerclaimlatency
      - alert: PgbrokerClaimLatency
        expr: max by (job) (pgbroker_claim_p99_seconds) > 0.5
        for: 10m
        labels: {severity: critical}
        annotations: *ClaimLatency

      # A healthy queue is nearly empty, so a few dead rows are already a high ratio.
      - alert: PgbrokerDeadRows
        expr: |
          max by (job, table) (
            (pgbroker_table_dead_rows > 100000) / (pgbroker_table_dead_rows + pgbroker_table_live_rows)
          ) > 0.2
        for: 15m
        labels: {severity: warning}
        annotations: &DeadRows
          summary: "{{ $value | humanizePercentage }} of the rows in {{ $labels.table }} are dead."
          runbook: docs/run/incidents.md#pgbrokerdeadrows
      - alert: PgbrokerDeadRows
        expr: |
          max by (job, table) (
            (pgbroker_table_dead_rows > 100000) / (pgbroker_table_dead_rows + pgbroker_table_live_rows)
          ) > 0.5
        for: 15m
        labels: {severity: critical}
        annotations: *DeadRows

      - alert: PgbrokerTableBloat
        expr: max by (job, table) (pgbroker_table_bloat_ratio) > 2
        for: 30m
        labels: {severity: warning}
        annotations: &TableBloat
          summary: "Table {{ $labels.table }} is {{ $value | humanize }} times the size of its live data."
          runbook: docs/run/incidents.md#pgbrokertablebloat
      - alert: PgbrokerTableBloat
        expr: max by (job, table) (pgbroker_table_bloat_ratio) > 5
        for: 30m
        labels: {severity: critical}
        annotations: *TableBloat

      - alert: PgbrokerVacuumDuration
        expr: max by (job, table) (pgbroker_vacuum_duration_seconds) > 600
        labels: {severity: warning}
        annotations: &VacuumDuration
          summary: "A vacuum of {{ $labels.table }} has been running for {{ $value | humanizeDuration }}."
          runbook: docs/run/incidents.md#pgbrokervacuumduration
      - alert: PgbrokerVacuumDuration
        expr: max by (job, table) (pgbroker_vacuum_duration_seconds) > 3600
        labels: {severity: critical}
        annotations: *VacuumDuration

      - alert: PgbrokerTransactionIdAge
        expr: max by (job) (pgbroker_transaction_id_age) > 500e6
        labels: {severity: warning}
        annotations: &TransactionIdAge
          summary: "The oldest unfrozen transaction ID is {{ $value | humanize }} transactions old."
          runbook: docs/run/incidents.md#pgbrokertransactionidage
      - alert: PgbrokerTransactionIdAge
        expr: max by (job) (pgbroker_transaction_id_age) > 1e9
        labels: {severity: critical}
        annotations: *TransactionIdAge

      - alert: PgbrokerReplicationLag
        expr: max by (job, standby) (pgbroker_replication_lag_seconds) > 5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Standby {{ $labels.standby }} is {{ $value | humanizeDuration }} behind."
          runbook: docs/run/incidents.md#pgbrokerreplicationlag
