-- purpose: list the job types with waiting jobs that every live worker lacks or excludes; none if there are no live
--          workers
-- params:  batch bigint (rows scanned: pending jobs per queue, parked jobs per type), lost_after float8 (heartbeats)
-- returns: name, waiting (among the rows scanned)
-- moves:
-- locks:   none
-- index:   job_claim, job_parked
-- Maintenance parks these jobs on their negated type ID, so an index finds them. Those that aren't parked yet are
-- either at the head of their queue or don't slow down claims.
with live as materialized (
    select job_type_ids
    from pgbroker.worker
    where stopped_at is null
      and heartbeat_at > (select pgbroker.clock()) - heartbeat_seconds * %(lost_after)s::float8 * interval '1 second'
),
pending as materialized (
    select head.job_type_id as id, count(*) as waiting
    from pgbroker.queue
    cross join lateral (
        select job_type_id
        from pgbroker.job
        where queue_id = queue.id and state = {{ job.pending }}
        order by claim_order, id
        limit %(batch)s::bigint
    ) as head
    where exists (select 1 from live)
    group by head.job_type_id
),
unknown as materialized (
    select id, name, -id as key
    from pgbroker.job_type
    where exists (select 1 from live)
      and not exists (select 1 from live where job_type.id = any (live.job_type_ids))
),
counted as materialized (
    select unknown.name, coalesce(pending.waiting, 0) + parked.waiting as waiting
    from unknown
    left join pending on pending.id = unknown.id
    cross join lateral (
        select count(*) as waiting
        from (
            select 1
            from pgbroker.job
            where state = {{ job.parked }} and parked_on = unknown.key
            limit %(batch)s::bigint
        ) as row
    ) as parked
)
select name, waiting
from counted
where waiting > 0
order by waiting desc, name
