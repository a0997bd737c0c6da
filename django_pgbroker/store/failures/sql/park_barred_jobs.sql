-- purpose: move jobs that may not run now out of the head of their queue, so that claims need not wade through them
-- params:  batch bigint, head bigint (pending rows looked at per queue)
-- returns: job_type name, parked_reason, count
-- moves:   pending -> parked
-- locks:   job rows, by id, skipping rows that a claim holds
-- index:   job_claim
-- A type in quarantine, or one that a tripped breaker guards; a breaker of a queue parks nothing, as nothing of its queue is
-- claimed; nor is anything of a paused queue. parked_on holds the negated id of the type, as for unknown types. Where nothing
-- is barred no job is looked at.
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
