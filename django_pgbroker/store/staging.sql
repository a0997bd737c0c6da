-- The SQL for staging.py: remove the work that a copy of a database has inherited. These statements read whole tables.


-- name: inspect_copy
-- purpose: count the work in a database
-- returns: unfinished jobs, dead letters, unsent alerts
select
    (select count(*) from pgbroker.job),
    (select count(*) from pgbroker.archived_job where state = {{ job.dead }}),
    (select count(*) from pgbroker.alert where unsent <> '[]');


-- name: list_copied_heartbeats
-- purpose: read the last heartbeat of each worker that hasn't stopped
-- params:  lost_after float8 (heartbeats)
-- returns: name, heartbeat_at, the seconds to wait for its next heartbeat (not positive if the worker is lost)
select name, heartbeat_at, least(
    2 * heartbeat_seconds,
    %(lost_after)s::float8 * heartbeat_seconds - date_part('epoch', pgbroker.clock() - heartbeat_at)
)
from pgbroker.worker
where stopped_at is null;


-- name: list_copied_schedules
-- purpose: read the schedules that create occurrences
-- returns: id, tenant (name), name, owner, definition as text
select id, (select name from pgbroker.tenant where tenant.id = tenant_id), name, owner, definition::text
from pgbroker.schedule
where is_enabled and removed_at is null;


-- name: lift_copy_timeouts
-- purpose: let this transaction take as long as it needs, and wait while another database is reset
select set_config(name, '0', true)
from pg_settings
where name in ('statement_timeout', 'idle_in_transaction_session_timeout', 'transaction_timeout');


-- name: cancel_copied_jobs
-- purpose: archive the next unfinished jobs as cancelled, without updating their dependents
-- params:  after bigint (the ID to start after), batch bigint, actor text, reason text
-- returns: the last ID, or null if no job was left
-- moves:   pending | running | scheduled | blocked | parked -> cancelled
-- locks:   the job table, which the caller has locked
-- index:   job_pkey
-- The leases belong to the workers of the original database, so there is no claim to fence.
with target as materialized (
    select
        {{ kept_job_columns }}, attempt, deaths, interruptions, is_tracked, null::bigint as culprit_id,
        concat('cancelled by ', %(actor)s::text, ': ', %(reason)s::text) as reason
    from pgbroker.job
    where id > %(after)s::bigint
    order by id
    limit %(batch)s::bigint
),
{{ archive_jobs({{ job.cancelled }}) }},
freed as (
    delete from pgbroker.job_name
    where job_id = any (array(select id from target)) and num_nulls(run_group_id) = 1  -- or job_name_key might be read
)
select max(id) from target;


-- name: list_copied_dead_letters
-- purpose: list all dead letters
-- returns: id
select id from pgbroker.archived_job where state = {{ job.dead }} order by id;


-- name: list_copied_groups
-- purpose: list the run groups that have unfinished members or deltas, or can gain members
-- returns: id
select id from pgbroker.run_group where ended_at is null
union
select run_group_id from pgbroker.run_group_delta
order by 1;


-- name: clear_copied_state
-- purpose: forget the state that could restore a job, raise an alert or hold back new jobs, and take a new identity
-- locks:   the changed rows
-- A dependency update can restore cancelled jobs. Alerts are raised from statistics, missed runs and breakers' changes.
-- The salt is part of ctx.idempotency_key and of the folder in PAYLOAD_STORAGE.
with dependency_updates as (delete from pgbroker.parent_ending),
job_keys as (delete from pgbroker.job_key),
limit_keys as (delete from pgbroker.limit_key),
quota_usage as (delete from pgbroker.enqueue_count),
revocations as (delete from pgbroker.revocation),
messages as (delete from pgbroker.celery_message),
subscriptions as (delete from pgbroker.celery_subscription),
workers as (delete from pgbroker.worker),
alerts as (delete from pgbroker.alert where kind <> 'large_history'),
-- The history stays, so this alert would be raised again without its row.
kept_alerts as (update pgbroker.alert set unsent = '[]' where kind = 'large_history'),
channels as (delete from pgbroker.alert_channel),
minutes as (delete from pgbroker.stat_minute),
summaries as (delete from pgbroker.stat_summary),
missed_runs as (delete from pgbroker.schedule_run where details ? 'missed'),
breaker_changes as (delete from pgbroker.breaker_change),
breakers as (
    update pgbroker.breaker
    set state = {{ breaker.closed }}, changed_at = pgbroker.clock(), changed_by = null, change_reason = null,
        probes_at = null, probe_ids = '{}', window_failures = 0, window_successes = 0, before_failures = 0,
        before_successes = 0
    where state <> {{ breaker.open }} or probes_at is not null  -- An operator has opened the others.
),
samples as (
    update pgbroker.queue
    set pending_count = 0, scheduled_count = 0, blocked_count = 0, parked_count = 0, running_count = 0,
        oldest_pending_at = null, sampled_at = pgbroker.clock()
)
insert into pgbroker.installation (plain_keys_until) values ('epoch')
on conflict (id) do update set key_salt = excluded.key_salt, plain_keys_until = excluded.plain_keys_until;
