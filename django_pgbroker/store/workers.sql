-- The SQL for workers.py: worker registration, heartbeats, control commands and lost workers.


-- name: register_worker
-- purpose: register a worker process; every start gets a new row, even if the name is the same
-- params:  name, hostname, version text, process_id int, queues text (JSON: name to weight), job_type_ids bigint[],
--          concurrency int, heartbeat_seconds float8, registration text, is_celery boolean,
--          at_most_once_type_ids bigint[] (the types whose starts the worker commits first)
-- returns: id, the time as epoch float8
-- index:   worker_pkey
insert into pgbroker.worker (
    name, hostname, version, process_id, queues, job_type_ids, concurrency, heartbeat_seconds, registration, is_celery,
    at_most_once_type_ids
)
values (
    %(name)s::text, %(hostname)s::text, %(version)s::text, %(process_id)s::int, %(queues)s::jsonb,
    %(job_type_ids)s::bigint[], %(concurrency)s::int, %(heartbeat_seconds)s::float8, %(registration)s::text::uuid,
    %(is_celery)s::boolean, %(at_most_once_type_ids)s::bigint[]
)
returning id, extract(epoch from pgbroker.clock())::float8;


-- name: set_worker_queues
-- purpose: record the queues and job types that a worker now serves
-- params:  worker_id bigint, registration text, queues text (JSON: name to weight), job_type_ids bigint[],
--          at_most_once_type_ids bigint[]
-- returns: nothing; no row is changed if the worker's row is missing or locked
-- locks:   the worker's row, skipped if it is locked
-- index:   worker_pkey
update pgbroker.worker
set queues = %(queues)s::jsonb, job_type_ids = %(job_type_ids)s::bigint[],
    at_most_once_type_ids = %(at_most_once_type_ids)s::bigint[]
where id = (select id from pgbroker.worker where id = %(worker_id)s::bigint for no key update skip locked)
  and {{ is_registered }};


-- name: record_heartbeat
-- purpose: record a worker's heartbeat, and read its control commands and the current suspensions
-- params:  worker_id bigint, registration text, running_count int, concurrency int, wall_clock float8 (the worker's own
--          epoch time, to show its skew), is_draining bool (the time of the first true is kept), claim_p99_seconds
--          float8, full_executors text[], seconds_since_delay float8 (or null)
-- returns: whether to drain, whether to stop, the epoch time, the requested concurrency (null: as at startup), the
--          paused queues as a JSON array, the tokens of requested stacks (or null), and a JSON object of arrays: the IDs
--          of suspended types and queues and of probes, and the latest thousand quarantined and muted fingerprints; no
--          row if the worker's row is missing or locked
-- locks:   the worker's row, skipped if it is locked, so that an operator's open transaction can't cost it its leases
-- index:   worker_pkey, job_pkey
-- A job is only reported as a probe if it is a probe of every tripped breaker that guards it.
with locked as materialized (
    select id, stack_tokens from pgbroker.worker where id = %(worker_id)s::bigint for no key update skip locked
)
update pgbroker.worker
set heartbeat_at = pgbroker.clock(),
    running_count = %(running_count)s::int,
    concurrency = %(concurrency)s::int,
    clock_skew_seconds = %(wall_clock)s::float8 - extract(epoch from pgbroker.clock())::float8,
    draining_at = coalesce(draining_at, case when %(is_draining)s::bool then pgbroker.clock() end),
    claim_p99_seconds = %(claim_p99_seconds)s::float8,
    stopped_at = null,
    stop_reason = null,
    full_executors = to_jsonb(%(full_executors)s::text[]),
    delayed_at = pgbroker.clock() - %(seconds_since_delay)s::float8 * interval '1 second',
    stack_tokens = null
where id = (select id from locked)
  and {{ is_registered }}
returning drain_requested_at is not null, stop_requested_at is not null, extract(epoch from pgbroker.clock())::float8,
    ordered_concurrency, paused_queues, (select stack_tokens from locked),
    jsonb_build_object(
        'types', array(
            select id from pgbroker.job_type where quarantined_at is not null
            union
            select unnest(job_type_ids) from pgbroker.breaker where state > {{ breaker.closed }}
        ),
        'queues', array(select queue_id from pgbroker.breaker where state > {{ breaker.closed }} and queue_id is not null),
        'probes', array(
            select job.id
            from pgbroker.job as job
            where job.id = any (array(select unnest(probe_ids) from pgbroker.breaker where state > {{ breaker.closed }}))
              and job.job_type_id <> all (array(select id from pgbroker.job_type where quarantined_at is not null))
              and (
                  select count(*)
                  from pgbroker.breaker
                  where breaker.state > {{ breaker.closed }}
                    and (breaker.queue_id = job.queue_id or job.job_type_id = any (job_type_ids))
                    and job.id <> all (probe_ids)
              ) = 0
        ),
        'quarantined', array(
            select fingerprint from pgbroker.error_group where quarantined_at is not null
            order by quarantined_at desc
            limit 1000
        ),
        'muted', array(
            select fingerprint from pgbroker.error_group where muted_at is not null
            order by muted_at desc
            limit 1000
        )
    );


-- name: limit_lock_wait
-- purpose: keep a locked table from occupying a worker's shared connection
-- returns: the new value
select set_config('lock_timeout', '200ms', true);


-- name: try_maintenance_lease
-- purpose: get, renew or give up a worker's lease on running the maintenance tasks
-- params:  worker_id bigint, group bigint, count bigint (the leases per group), seconds float8 (the longest interval),
--          preferred bigint (or null: a group whose leases make this group's unnecessary)
-- returns: whether to run the tasks, the seconds until the next call
-- locks:   the worker's row, skipped if it is locked
-- index:   worker_live, worker_pkey
-- Workers that ask at the same time can all get a lease. At the next call, only the oldest workers keep theirs.
-- Before a schedule with a short grace period is due, the interval shrinks, so that a takeover doesn't miss its run.
with lease as materialized (
    select id, maintenance_group
    from pgbroker.worker
    where stopped_at is null
      and maintains_until between pgbroker.clock() and pgbroker.clock() + 4 * %(seconds)s::float8 * interval '1 second'
),
holder as materialized (
    select id from lease where maintenance_group = %(group)s::bigint
),
soon as materialized (
    select (definition ->> 'grace')::float8 as grace
    from pgbroker.schedule
    where is_enabled and removed_at is null and jsonb_typeof(definition -> 'grace') = 'number'
      and wake_at between pgbroker.clock() - interval '15 seconds' and pgbroker.clock() + interval '15 seconds'
    order by wake_at
    limit 200
),
answer as materialized (
    select
        count(*) < %(count)s::bigint
            and not exists (select from lease where maintenance_group = %(preferred)s::bigint and id <> %(worker_id)s::bigint)
            as is_elected,
        least(%(seconds)s::float8, (select min(grace) / 8 from soon where grace >= 1)) as seconds
    from holder
    where id < %(worker_id)s::bigint or %(worker_id)s::bigint not in (select id from holder)
),
stored as (
    update pgbroker.worker
    set maintenance_group = %(group)s::bigint,
        maintains_until = (select pgbroker.clock() + 3 * seconds * interval '1 second' from answer where is_elected)
    where id = (
        select id from pgbroker.worker
        where id = %(worker_id)s::bigint and (maintains_until is not null or (select is_elected from answer))
        for no key update skip locked
    )
)
select is_elected, seconds from answer;


-- name: mark_worker_stopped
-- purpose: mark a worker as stopped
-- params:  worker_id bigint, registration text, reason text
-- locks:   the worker's own row
-- index:   worker_pkey
update pgbroker.worker
set stopped_at = pgbroker.clock(), running_count = 0, stop_reason = %(reason)s::text
where id = %(worker_id)s::bigint and {{ is_registered }};


-- name: terminate_backend
-- purpose: terminate the backend of a connection that this worker has lost, and wait for it to exit
-- params:  process_id bigint
-- returns: whether it has exited; no row if it already had
-- Comparing application_name with this connection's guards against a reused process ID.
select pg_terminate_backend(pid, 5000)
from pg_stat_activity
where pid = %(process_id)s::bigint
  and pid <> pg_backend_pid()
  and datname = current_database()
  and usename = current_user
  and application_name = current_setting('application_name');


-- name: find_pending_types
-- purpose: list the types of the pending jobs that a worker with --until-empty leaves in a queue
-- params:  queue_id bigint
-- returns: names of job types among the first 1,000 pending jobs
-- index:   job_claim
select distinct (select name from pgbroker.job_type where job_type.id = pending.job_type_id)
from (
    select job_type_id
    from pgbroker.job
    where queue_id = %(queue_id)s::bigint and state = {{ job.pending }}
    order by claim_order, id
    limit 1000
) as pending;


-- name: find_retry_types
-- purpose: list the types of the retries that a worker with --until-empty leaves in a queue
-- params:  queue_id bigint
-- returns: names of job types with a retry among the first 1,000 scheduled jobs
-- index:   job_due
select distinct (select name from pgbroker.job_type where job_type.id = scheduled.job_type_id)
from (
    select job_type_id, attempt
    from pgbroker.job
    where queue_id = %(queue_id)s::bigint and state = {{ job.scheduled }}
    order by available_at
    limit 1000
) as scheduled
where attempt > 0;


-- fragment: is_distant_retry
-- Whether the row $1 has failed, and its next attempt is more than retry_seconds away.
(
    $1.state = {{ job.scheduled }} and $1.attempt > 0
    and $1.available_at > (select pgbroker.clock() + %(retry_seconds)s::float8 * interval '1 second')
)


-- name: find_unfinished_work
-- purpose: check whether a queue has jobs that this worker could run now or later, for --until-empty; the pending jobs
--          of a paused queue don't count
-- params:  queue_id bigint, job_type_ids bigint[], versions bigint[], retry_seconds float8
-- returns: one boolean
-- index:   job_claim
-- Neither a distant retry nor a blocked job counts, so the jobs behind them in a sequence don't either.
select
    exists (
        select from pgbroker.job
        where queue_id = %(queue_id)s::bigint and state = {{ job.pending }} and job_type_id = any (%(job_type_ids)s::bigint[])
          and {{ is_known_version({{ payload_version }}) }}
          and (select paused_at is null from pgbroker.queue where id = %(queue_id)s::bigint)
    )
    or exists (
        select from pgbroker.job
        where queue_id = %(queue_id)s::bigint and state = {{ job.scheduled }} and job_type_id = any (%(job_type_ids)s::bigint[])
          and not {{ is_distant_retry(job) }}
          and {{ is_known_version({{ payload_version }}) }}
    )
    or exists (
        select from pgbroker.job
        where queue_id = %(queue_id)s::bigint and state = {{ job.parked }} and job_type_id = any (%(job_type_ids)s::bigint[])
          and parked_on > 0
          and case when parked_reason = {{ parked.sequence }} then (
              select head.state = {{ job.blocked }} or {{ is_distant_retry(head) }}
              from pgbroker.job as head
              where head.id = {{ sequence_head(job.sequence_id, 0) }}
          ) end is not true
          and (select paused_at is null from pgbroker.queue where id = %(queue_id)s::bigint)
    )
    or exists (
        select from pgbroker.job
        where queue_id = %(queue_id)s::bigint and state = {{ job.running }} and job_type_id = any (%(job_type_ids)s::bigint[])
          and {{ is_known_version({{ payload_version }}) }}
    );


-- name: find_due_work
-- purpose: check whether an unpaused queue has jobs that this worker could run now, or that only wait for a rate limit or
--          for their chunk, for --burst
-- params:  queue_id bigint, job_type_ids bigint[], versions bigint[]
-- returns: one boolean
-- index:   job_claim, job_due, job_parked
select (select paused_at is null from pgbroker.queue where id = %(queue_id)s::bigint) and exists (
    select
    from (
        select id, job_type_id, expires_at from pgbroker.job where queue_id = %(queue_id)s::bigint and state = {{ job.pending }}
        union all
        select id, job_type_id, expires_at from pgbroker.job
        where queue_id = %(queue_id)s::bigint and state = {{ job.scheduled }} and available_at <= (select pgbroker.clock())
        union all
        select id, job_type_id, expires_at from pgbroker.job
        where queue_id = %(queue_id)s::bigint and state = {{ job.parked }} and parked_on > 0
          and parked_reason in ({{ parked.rate }}, {{ parked.chunk }})
    ) as job
    where job_type_id = any (%(job_type_ids)s::bigint[]) and expires_at > (select pgbroker.clock())
      and {{ is_known_version({{ payload_version }}) }}
);


-- name: lock_worker
-- purpose: lock a worker to send it a control command; its heartbeats skip the row meanwhile
-- params:  worker_id bigint
-- returns: seconds since the heartbeat, heartbeat_seconds, name, stop reason (null: running),
--          queues (JSON object or array), whether to drain, whether to stop, the requested concurrency (null: as at startup),
--          paused queues (JSON array); no row if it doesn't exist
-- locks:   the worker's row
-- index:   worker_pkey
select
    date_part('epoch', pgbroker.clock() - heartbeat_at), heartbeat_seconds,
    name, case when stopped_at is not null then coalesce(stop_reason, 'stopped') end, queues,
    drain_requested_at is not null, stop_requested_at is not null, ordered_concurrency, paused_queues
from pgbroker.worker
where id = %(worker_id)s::bigint
for no key update;


-- name: set_worker_controls
-- purpose: store control commands in a locked worker's row, for its next heartbeat to read
-- params:  worker_id bigint, drain, stop bool (the time of the first true is kept), concurrency int (or null),
--          paused_queues jsonb
-- locks:   the worker's row
-- index:   worker_pkey
update pgbroker.worker
set drain_requested_at = coalesce(drain_requested_at, case when %(drain)s::bool then pgbroker.clock() end),
    stop_requested_at = coalesce(stop_requested_at, case when %(stop)s::bool then pgbroker.clock() end),
    ordered_concurrency = %(concurrency)s::int,
    paused_queues = %(paused_queues)s::jsonb
where id = %(worker_id)s::bigint;


-- name: mark_lost_workers
-- purpose: mark the workers that have missed five heartbeats as stopped
-- params:  batch bigint
-- returns: id, name, seconds since the last heartbeat
-- locks:   worker rows, oldest heartbeat first, skipping locked rows
-- index:   worker_live
with silent as materialized (
    select id
    from pgbroker.worker
    where stopped_at is null
      and heartbeat_at < (select pgbroker.clock()) - 5 * heartbeat_seconds * interval '1 second'
    order by heartbeat_at
    limit %(batch)s::bigint
    for no key update skip locked
)
update pgbroker.worker
set stopped_at = pgbroker.clock(), stop_reason = 'lost'
where id = any (array(select id from silent))
returning id, name, extract(epoch from pgbroker.clock() - heartbeat_at)::float8;


-- name: prune_workers
-- purpose: delete the workers that stopped long enough ago
-- params:  days int, batch bigint
-- returns: id
-- locks:   worker rows, by id, skipping locked rows
-- index:   worker_pkey
with old as materialized (
    select id
    from pgbroker.worker
    where stopped_at < {{ days_ago(%(days)s) }}
    order by id
    limit %(batch)s::bigint
    for update skip locked
)
delete from pgbroker.worker
where id = any (array(select id from old))
returning id;
