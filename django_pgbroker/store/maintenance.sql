-- The SQL for maintenance.py: the advisory locks of maintenance tasks, and the query that finds which tasks have work.


-- fragment: has_row
-- Whether the table $1 has a row that matches $2. $3: the first column of the index to use
-- EXISTS would discard the order, which selects the index. It is read backward because dead entries collect at its start.
((select true from pgbroker.$1 where $2 order by $3 desc limit 1) is not null)


-- name: try_task_lock
-- purpose: try to take a maintenance task's lock until the transaction ends
-- params:  key bigint (a hash of the task's name)
-- returns: whether the lock was free
-- locks:   one transaction-scoped advisory lock, never waited for
select pg_try_advisory_xact_lock(%(key)s::bigint);


-- name: limit_work_check
-- purpose: keep a slow check for maintenance work from delaying the tasks
-- returns: the new value
select set_config('statement_timeout', '1s', true);


-- name: find_maintenance_work
-- purpose: find the maintenance tasks that may have work now or soon
-- params:  seconds float8 (how far to look ahead)
-- returns: the task names (null: every task), now
-- index:   job_claim, job_running, job_blocked, job_parked, job_due, job_expiring
-- A condition may report work that doesn't exist, but must not miss any. Work that can lead to work for other tasks
-- reports every task. So does a read-only server, which the runner detects by a failed write.
-- Empty queues are sampled after 8 seconds, so that with the wait for this query a sample is within SAMPLE_LIFETIME.
with soon as materialized (
    select pgbroker.clock() + %(seconds)s::float8 * interval '1 second' as at
)
select
    case when not (
        current_setting('transaction_read_only')::boolean
        or {{ has_row(job, state = {{ job.pending }}, queue_id) }}
        or {{ has_row(job, state = {{ job.running }}, id) }}
        or {{ has_row(job, state = {{ job.blocked }}, id) }}
        or {{ has_row(job, state = {{ job.parked }}, parked_on) }}
        or exists (
            select
            from pgbroker.queue
            where {{ has_row(
                job, queue_id = queue.id and state = {{ job.scheduled }} and available_at <= (select at from soon), available_at
            ) }}
        )
        or {{ has_row(
            job, state <> {{ job.running }} and expires_at < 'infinity' and expires_at <= (select at from soon), expires_at
        ) }}
        or {{ has_row(parent_ending, true, id) }}
        or {{ has_row(run_group_delta, true, run_group_id) }}
        or {{ has_row(run_group, sealed_at is null and seal_by <= (select at from soon), seal_by) }}
    ) then array(
        select name
        from (values
            ('scheduler', {{ has_row(schedule, is_enabled and removed_at is null and wake_at <= (select at from soon), wake_at) }}),
            ('schedule_retrier', {{ has_row(schedule, failures > 0 and case when is_enabled then removed_at is null end, id) }}),
            ('settler', {{ has_row(
                job_dependency, deadline_at <= (select at from soon) and not satisfied and failed_at is null, deadline_at
            ) }}),
            ('deadlines', {{ has_row(
                job_dependency, deadline_seconds is not null and deadline_at is null and not satisfied and reason is null, id
            ) }}),
            ('deferred', {{ has_row(job_dependency, wanted is not null and not satisfied and failed_at is null, id) }}),
            ('signals', {{ has_row(job_dependency, signal is not null and not satisfied and failed_at is null, tenant_id) }}),
            ('gatekeeper', {{ has_row(breaker, state > {{ breaker.closed }}, id) }}),
            ('error_grouper', {{ has_row(error_delta, true, id) }}),
            ('presence', {{ has_row(
                worker, stopped_at is null and heartbeat_at < pgbroker.clock() - 3 * heartbeat_seconds * interval '1 second',
                heartbeat_at
            ) }}),
            ('resumer', {{ has_row(queue, resume_at <= pgbroker.clock(), id) }}),
            ('sampler', {{ has_row(
                queue,
                sampled_at is null or sampled_at < pgbroker.clock() - interval '8 seconds'
                    or pending_count + running_count + blocked_count + parked_count > 0,
                id
            ) }})
        ) as task (name, has_work)
        where has_work
    ) end,
    pgbroker.clock();


-- name: has_old_transactions
-- purpose: check whether a pgbroker session has been in a transaction long enough to be frozen
-- params:  seconds float8
-- returns: a boolean
select exists (
    select
    from pg_stat_activity
    where datname = current_database()
      and pid <> pg_backend_pid()
      and starts_with(application_name, 'pgbroker ')
      and xact_start < clock_timestamp() - %(seconds)s::float8 * interval '1 second'
);
