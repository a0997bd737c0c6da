-- The SQL for leases.py: renew and extend leases, and find jobs whose lease has expired or that are overdue.


-- fragment: extended_lease
-- When an extended lease expires. It needs the parameter lease_seconds. $1: the time at which the handler started
($1 + (coalesce(timeout_seconds, 3600) + %(lease_seconds)s::float8) * interval '1 second')


-- name: renew_leases
-- purpose: renew a worker's leases, and record which jobs have started
-- params:  ids bigint[] (sorted, unique), and by the same position: tokens bigint[], begun boolean[]; lease_seconds float8
-- returns: only the jobs that need attention: id and 'busy' (locked, so retry next time), 'stale', or 'cancelled'
--          (renewed, but a cancellation was requested)
-- locks:   job rows by id, skipping locked rows, so that one locked row can't delay all leases
-- index:   job_pkey
-- A lease that is already longer is not written, because its atomic job may have a snapshot open.
with held as materialized (
    select id, cancel_requested_at, started_at, lease_expires_at
    from pgbroker.job
    where {{ is_claim_held }}
    order by id
    for no key update skip locked
),
renewed as (
    update pgbroker.job
    set lease_expires_at = pgbroker.clock() + %(lease_seconds)s::float8 * interval '1 second',
        started_at = coalesce(
            started_at,
            case when (%(begun)s::boolean[])[width_bucket(id, %(ids)s::bigint[])] then pgbroker.clock() end
        )
    where id = any (array(
        select id from held
        where started_at is null or lease_expires_at < pgbroker.clock() + %(lease_seconds)s::float8 * interval '1 second'
    ))
)
select
    claim.id,
    case
        when exists (
            select from pgbroker.job where job.id = claim.id and job.lease_token = claim.token and job.state = {{ job.running }}
        ) then 'busy'
        else 'stale'
    end
from unnest(%(ids)s::bigint[], %(tokens)s::bigint[]) as claim (id, token)
where (select count(*) from held) < cardinality(%(ids)s::bigint[])
  and not exists (select from held where held.id = claim.id)
union all
select id, 'cancelled' from held where cancel_requested_at is not null;


-- name: record_starts
-- purpose: record that prefetched jobs are about to start, and that the jobs whose slots they take have succeeded
-- params:  ids bigint[] (sorted, unique), and by the same position: tokens bigint[], succeeded boolean[];
--          lease_seconds float8
-- returns: the id of each job that was changed; the others are locked, stale or being cancelled, and must not start
-- locks:   job rows by id, skipping locked rows
-- index:   job_pkey
-- The lease is renewed too, so that a reclaim that has just seen the job as unstarted fails its second check.
update pgbroker.job
set started_at = coalesce(started_at, pgbroker.clock()),
    lease_expires_at = pgbroker.clock() + %(lease_seconds)s::float8 * interval '1 second',
    succeeded_token = case when (%(succeeded)s::boolean[])[width_bucket(id, %(ids)s::bigint[])] then lease_token end
where id = any (array(
    select id from pgbroker.job
    where {{ is_claim_held }} and cancel_requested_at is null
    order by id
    for no key update skip locked
))
returning id;


-- name: extend_lease
-- purpose: extend an atomic job's lease before its handler takes a snapshot, because a later update of the row would
--          cause a serialization failure
-- params:  id bigint, token bigint, lease_seconds float8
-- returns: nothing; changes nothing when the lease is lost
-- locks:   the job's row, waited for
-- index:   job_pkey
-- The progress of an earlier attempt is deleted, because the worker would update that row too.
with extended as (
    update pgbroker.job
    set started_at = pgbroker.clock(), lease_expires_at = {{ extended_lease(pgbroker.clock()) }}, is_tracked = true
    where id = %(id)s::bigint and state = {{ job.running }} and lease_token = %(token)s::bigint
    returning id
)
delete from pgbroker.job_progress
where job_id = (select id from extended);


-- name: expire_extended_leases
-- purpose: give the extended leases of silent workers the expiry time that heartbeats would have left
-- params:  lease_seconds float8
-- locks:   job rows by id, skipping locked rows
-- index:   job_running, worker_pkey
-- An extended lease is recognized by its exact length. One from a worker with another LEASE_SECONDS runs to its end.
update pgbroker.job as job
set lease_expires_at = (
    select heartbeat_at + %(lease_seconds)s::float8 * interval '1 second' from pgbroker.worker where id = job.worker_id
)
where id = any (array(
    select id
    from pgbroker.job as running
    where state = {{ job.running }}
      and lease_expires_at = {{ extended_lease(started_at) }}
      and (select heartbeat_at from pgbroker.worker where id = running.worker_id)
          < pgbroker.clock() - %(lease_seconds)s::float8 * interval '1 second'
    order by id
    for no key update skip locked
));


-- name: find_expired_leases
-- purpose: find running jobs whose lease has expired; acknowledge_jobs checks that again under the lock
-- params:  batch bigint, grace float8 (seconds)
-- returns: one ExpiredLease per row
-- index:   job_running, worker_pkey
-- Another job may have caused the crash if the worker has lost other jobs too, or is silent and holds others. A worker
-- that still sends heartbeats has let this one lease expire, because of heartbeat_timeout.
-- A worker is gone if it has exited, or if it has been silent for a grace period since the database was last known to be
-- available without it: when it was marked as lost, or when another worker started.
with grace as materialized (
    select pgbroker.clock() - %(grace)s::float8 * interval '1 second' as at
),
lapsed as materialized (
    select id, lease_token, attempt, max_attempts, started_at, worker_id, queue_id, job_type_id, deaths, leased_at,
        lease_expires_at, tenant_id, succeeded_token, cancel_requested_at
    from pgbroker.job
    where state = {{ job.running }} and lease_expires_at < pgbroker.clock()
    order by id
    limit %(batch)s::bigint
),
shared as materialized (
    select worker_id, count(*) filter (where lease_expires_at < pgbroker.clock()) as expired
    from pgbroker.job
    where state = {{ job.running }} and exists (select from lapsed)
    group by worker_id
    having count(*) > 1
)
select lapsed.id, lease_token, attempt, max_attempts, lapsed.started_at is not null, lapsed.worker_id,
    (select name from pgbroker.queue where queue.id = lapsed.queue_id),
    (select name from pgbroker.job_type where job_type.id = lapsed.job_type_id),
    deaths,
    (select headers::text from pgbroker.job_payload where job_payload.job_id = lapsed.id),
    coalesce(worker.reclaimed_at >= leased_at, false) or exists (
        select from shared
        where shared.worker_id = lapsed.worker_id
          and (expired > 1 or worker.heartbeat_at < lease_expires_at - 1.5 * heartbeat_seconds * interval '1 second')
    ),
    worker.id is null or (
        worker.stop_reason <> 'lost'
        or worker.stopped_at < (select at from grace)
        or worker.heartbeat_at + %(grace)s::float8 * interval '1 second' < (
            select started_at from pgbroker.worker where started_at < (select at from grace) order by id desc limit 1
        )
    ) is true,
    extract(epoch from pgbroker.clock() - lease_expires_at)::float8,
    (select name from pgbroker.tenant where tenant.id = lapsed.tenant_id),
    (select correlation_id from pgbroker.job_payload where job_payload.job_id = lapsed.id),
    coalesce(worker.is_celery or lapsed.job_type_id = any (worker.at_most_once_type_ids), false),
    coalesce(succeeded_token = lease_token, false),
    cancel_requested_at is not null
from lapsed
left join lateral (select * from pgbroker.worker where id = lapsed.worker_id offset 0) as worker on true;


-- name: mark_reclaimed_workers
-- purpose: record that these workers lost several jobs, so that the last one to expire does not appear to be lost alone
-- params:  ids bigint[]
-- locks:   worker rows, skipping locked rows
-- index:   worker_pkey
update pgbroker.worker
set reclaimed_at = pgbroker.clock()
where id = any (array(select id from pgbroker.worker where id = any (%(ids)s::bigint[]) for no key update skip locked));


-- name: find_claims_of_worker
-- purpose: list a worker's claims, after it lost its connection during a commit
-- params:  worker_id bigint, registration text
-- returns: id, lease_token
-- index:   job_running
select id, lease_token
from pgbroker.job
where state = {{ job.running }} and worker_id = %(worker_id)s::bigint and {{ is_registered }}
order by id;


-- name: find_recorded_claims
-- purpose: find which of these claims their worker has acknowledged, after it lost its connection during a commit
-- params:  ids bigint[], tokens bigint[] (by the same position)
-- returns: job_id, lease_token
-- index:   execution_pkey
select claim.id, claim.token
from unnest(%(ids)s::bigint[], %(tokens)s::bigint[]) as claim (id, token)
cross join lateral (
    select
    from pgbroker.execution
    where job_id = claim.id
      and lease_token = claim.token
      and outcome <> {{ outcome.lost }}
      and finished_at > pgbroker.clock() - interval '1 day'
      and finished_at <= pgbroker.clock()
    offset 0
) as recorded;


-- name: find_overdue_jobs
-- purpose: find jobs that are running long after their timeout, although their lease is still renewed
-- params:  batch bigint, margin float8 (seconds beyond the timeout)
-- returns: id, lease_token, attempt, max_attempts, worker_id, queue name, job type name, seconds beyond the timeout,
--          headers (JSON), tenant name, correlation_id, lapses
-- index:   job_running
-- The time counts from the worker's last delay if that is later, because the job may not have started before then.
-- Delays that keep recurring add an hour at most.
-- In Celery's worker, only Celery enforces the time limits of tasks.
select id, lease_token, attempt, max_attempts, worker_id,
    (select name from pgbroker.queue where queue.id = job.queue_id),
    (select name from pgbroker.job_type where job_type.id = job.job_type_id),
    extract(epoch from pgbroker.clock() - started_at)::float8 - timeout_seconds,
    (select headers::text from pgbroker.job_payload where job_payload.job_id = job.id),
    (select name from pgbroker.tenant where tenant.id = job.tenant_id),
    (select correlation_id from pgbroker.job_payload where job_payload.job_id = job.id),
    lapses
from pgbroker.job
where state = {{ job.running }}
  and started_at < pgbroker.clock() - (timeout_seconds + %(margin)s::float8) * interval '1 second'
  and (
      select least(delayed_at, job.started_at + interval '1 hour')
          >= pgbroker.clock() - (timeout_seconds + %(margin)s::float8) * interval '1 second'
      from pgbroker.worker
      where worker.id = job.worker_id and delayed_at is not null
  ) is not true
  and (
      (select is_celery from pgbroker.worker where worker.id = job.worker_id)
      and (select headers ? 'pgbroker.celery' from pgbroker.job_payload where job_payload.job_id = job.id)
  ) is not true
order by id
limit %(batch)s::bigint;


-- name: find_limit_holders
-- purpose: find which of these running jobs hold a concurrency limit or a sequence
-- params:  ids bigint[]
-- returns: id, once for each such key
-- index:   job_pkey, limit_key_pkey
select job_id
from (
    {{ job_keys(%(ids)s::bigint[]) }}
    offset 0
) as keys
where job_id = any ((select job_ids {{ find_key(key_id) }})::bigint[]);
