-- purpose: park jobs of unknown types at the head of their queue, so that claims don't have to scan them
-- params:  batch bigint, head bigint (pending rows scanned per queue), declared text[] (job types in this process's
--          code, which count as known even if every worker excludes them)
-- returns: job_type name, count
-- moves:   pending -> parked
-- locks:   job rows, by id, skipping locked rows
-- index:   job_claim
-- A type stays known for a minute after its last worker stops, so restarting workers parks nothing. Nothing is parked
-- if there are no live workers.
-- parked_on is the negated job type ID, which an index finds. Limits and sequences have positive keys, so no
-- acknowledgement wakes these jobs.
with known as materialized (
    select distinct unnest(job_type_ids) as id
    from pgbroker.worker
    where stopped_at is null or stopped_at > (select pgbroker.clock()) - interval '1 minute'
    union
    select id
    from pgbroker.job_type
    where name = any (%(declared)s::text[])
),
unknown as materialized (
    select head.id
    from pgbroker.queue as queue
    cross join lateral (
        select id, job_type_id
        from pgbroker.job
        where queue_id = queue.id and state = {{ job.pending }}
        order by claim_order, id
        limit %(head)s::bigint
    ) as head
    where exists (select 1 from pgbroker.worker where stopped_at is null)
      and head.job_type_id not in (select id from known)
    limit %(batch)s::bigint
),
free as materialized (
    select id
    from pgbroker.job
    where id = any (array(select id from unknown)) and state = {{ job.pending }}
    order by id
    for no key update skip locked
),
parked as (
    update pgbroker.job
    set state = {{ job.parked }}, parked_reason = {{ parked.unknown_type }}, parked_on = -job_type_id
    where id = any (array(select id from free))
    returning job_type_id
)
select coalesce(job_type.name, '#' || counted.job_type_id), counted.count
from (select job_type_id, count(*) from parked group by job_type_id) as counted
left join pgbroker.job_type as job_type on job_type.id = counted.job_type_id
order by 1
