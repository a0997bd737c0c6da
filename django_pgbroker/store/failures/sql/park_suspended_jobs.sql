-- purpose: park suspended jobs at the head of their queue, so that claims don't have to scan them
-- params:  batch bigint, head bigint (pending rows scanned per queue)
-- returns: job_type name, parked_reason, count
-- moves:   pending -> parked
-- locks:   job rows, by id, skipping locked rows
-- index:   job_claim
-- A job is suspended if its type is quarantined or guarded by a tripped breaker. A queue's breaker parks nothing, and
-- neither does a paused queue, because no claim scans those. parked_on is the negated job type ID, as for unknown
-- types. If nothing is suspended, no jobs are read.
with quarantined as materialized (
    select id from pgbroker.job_type where quarantined_at is not null
),
guarded as materialized (
    select unnest(job_type_ids) as id from pgbroker.breaker where state > {{ breaker.closed }}
),
probe as materialized (
    select unnest(probe_ids) as id from pgbroker.breaker where state > {{ breaker.closed }}
),
barred as materialized (
    select head.id
    from pgbroker.queue as queue
    cross join lateral (
        select id, job_type_id
        from pgbroker.job
        where queue_id = queue.id and state = {{ job.pending }}
        order by claim_order, id
        limit %(head)s::bigint
    ) as head
    where queue.paused_at is null
      and (exists (select from quarantined) or exists (select from guarded))
      and (
          head.job_type_id in (select id from quarantined)
          or (head.job_type_id in (select id from guarded) and head.id not in (select id from probe))
      )
    limit %(batch)s::bigint
),
free as materialized (
    select id
    from pgbroker.job
    where id = any (array(select id from barred)) and state = {{ job.pending }}
    order by id
    for no key update skip locked
),
parked as (
    update pgbroker.job
    set state = {{ job.parked }},
        parked_reason = case when job_type_id in (select id from quarantined) then {{ parked.quarantine }} else {{ parked.breaker }} end,
        parked_on = -job_type_id
    where id = any (array(select id from free))
    returning job_type_id, parked_reason
)
select coalesce(job_type.name, '#' || counted.job_type_id), counted.parked_reason, counted.count
from (select job_type_id, parked_reason, count(*) from parked group by 1, 2) as counted
left join pgbroker.job_type as job_type on job_type.id = counted.job_type_id
order by 1, 2
