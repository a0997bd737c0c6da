-- purpose: find running jobs whose lease has expired; acknowledge_jobs checks that again under the lock
-- params:  batch bigint, grace float8 (seconds)
-- returns: one ExpiredLease per row
-- moves:
-- locks:   none
-- index:   job_running, worker_pkey
-- A job was not lost alone if its worker has lost other jobs too, or is silent and holds others. A worker that still sends
-- heartbeats has let this one lease expire, because of heartbeat_timeout.
-- A worker is gone if it has exited, or if it has been silent for a grace period since the database was last known to be
-- available without it: when it was marked as lost, or when another worker started.
with grace as materialized (
    select pgbroker.clock() - %(grace)s::float8 * interval '1 second' as at
),
lapsed as materialized (
    select id, lease_token, attempt, max_attempts, started_at, worker_id, queue_id, job_type_id, deaths, leased_at,
        lease_expires_at, tenant_id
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
    (select correlation_id from pgbroker.job_payload where job_payload.job_id = lapsed.id)
from lapsed
left join lateral (select * from pgbroker.worker where id = lapsed.worker_id offset 0) as worker on true
