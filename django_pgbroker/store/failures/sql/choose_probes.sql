-- purpose: choose probe jobs that test whether a breaker's service has recovered, and make them pending
-- params:  breaker_id bigint, queue_id bigint (the guarded queue, or null), job_type_ids bigint[] (the guarded types,
--          may be empty), batch bigint, head bigint (rows scanned), excluded bigint[] (job IDs)
-- returns: id, queue name
-- moves:   parked -> pending
-- locks:   job rows, skipping locked rows
-- index:   job_parked, job_claim, job_pkey
-- A probe must be a job that a live worker would claim: the worker knows its type and serves its queue, the queue isn't
-- paused, and no other open breaker guards it.
-- Jobs that another half-open breaker guards come last, unless they are its probes, so overlapping breakers agree on a
-- job.
-- After a probe that no worker claimed, the next queue is tried.
-- Jobs of a guarded type are parked. The oldest are scanned, and also those after a random time, so that unclaimable
-- jobs don't hide the others for long. This includes jobs parked by an ended quarantine of their type, which nothing
-- else wakes while the breaker is tripped.
-- A probe gets an extra attempt, so failing costs it nothing. Jobs with the fewest attempts come first, so that a job
-- that always fails isn't chosen repeatedly.
with other as materialized (
    select state, queue_id, job_type_ids, probe_ids
    from pgbroker.breaker
    where state > {{ breaker.closed }} and id <> %(breaker_id)s::bigint
),
fleet as materialized (
    select distinct
        queues,
        paused_queues,
        array(
            select id
            from unnest(job_type_ids) as id
            where (%(queue_id)s::bigint is not null or id = any (%(job_type_ids)s::bigint[]))
              and id <> all (array(select id from pgbroker.job_type where quarantined_at is not null))
        ) as job_type_ids
    from pgbroker.worker
    where stopped_at is null and draining_at is null
),
served as materialized (
    select distinct queue.id as queue_id, job_type_id
    from fleet
    cross join lateral jsonb_object_keys(fleet.queues) as share (queue)
    join pgbroker.queue as queue on queue.name = share.queue
    cross join lateral unnest(fleet.job_type_ids) as job_type_id
    where not fleet.paused_queues @> to_jsonb(queue.name)
      and queue.paused_at is null
      and queue.id = coalesce(%(queue_id)s::bigint, queue.id)
),
parked as materialized (
    select looked_at.id
    from (
        select distinct -job_type_id as key from served where job_type_id = any (%(job_type_ids)s::bigint[])
    ) as job_type
    cross join lateral (
        select claim_order as oldest_at
        from pgbroker.job
        where state = {{ job.parked }} and parked_on = job_type.key
        order by claim_order, id
        limit 1
    ) as oldest
    cross join lateral (
        select claim_order as newest_at
        from pgbroker.job
        where state = {{ job.parked }} and parked_on = job_type.key
        order by claim_order desc, id desc
        limit 1
    ) as newest
    cross join lateral (
        (
            select id
            from pgbroker.job
            where state = {{ job.parked }} and parked_on = job_type.key
            order by claim_order, id
            limit 1 + %(head)s::bigint / greatest(cardinality(%(job_type_ids)s::bigint[]), 1)
        )
        union all
        (
            select id
            from pgbroker.job
            where state = {{ job.parked }}
              and parked_on = job_type.key
              and claim_order >= (select oldest_at + random() * (newest_at - oldest_at))
            order by claim_order, id
            limit 1 + %(head)s::bigint / greatest(cardinality(%(job_type_ids)s::bigint[]), 1)
        )
    ) as looked_at
),
waiting as materialized (
    select id from parked
    union
    select unnest(probe_ids) from other
    union
    (
        select id
        from pgbroker.job
        where queue_id = %(queue_id)s::bigint and state = {{ job.pending }}
        order by claim_order, id
        limit %(head)s::bigint
    )
),
fit as materialized (
    select job.id, job.queue_id, job.attempt, guarded.is_unnamed
    from pgbroker.job as job
    cross join lateral (
        select
            coalesce(bool_or(state = {{ breaker.open }}), false) as is_barred,
            coalesce(bool_or(job.id <> all (probe_ids)), false) as is_unnamed
        from other
        where other.queue_id = job.queue_id or job.job_type_id = any (other.job_type_ids)
    ) as guarded
    where job.id = any (array(select id from waiting))
      and (job.queue_id, job.job_type_id) in (select queue_id, job_type_id from served)
      and (job.state not in ({{ job.running }}, {{ job.scheduled }}, {{ job.blocked }}, {{ job.parked }}) or (job.parked_reason in ({{ parked.quarantine }}, {{ parked.breaker }}) and job.parked_on = -job.job_type_id))
      and job.expires_at > pgbroker.clock()
      and (job.sequence_id is null or job.id = {{ sequence_head(job.sequence_id) }})
      and job.id <> all (%(excluded)s::bigint[])
      and not guarded.is_barred
),
ranked as materialized (
    select array(
        select fit.id
        from fit
        cross join (
            select max(queue_id) as queue_id from pgbroker.job where id = any (%(excluded)s::bigint[])
        ) as last
        order by
            is_unnamed, fit.queue_id <= last.queue_id, case when last.queue_id > 0 then fit.queue_id end, fit.attempt, fit.id
        limit %(batch)s::bigint * 4
    ) as ids
),
chosen as materialized (
    select id
    from pgbroker.job
    where id = any ((select ids from ranked)::bigint[]) and state not in ({{ job.running }}, {{ job.scheduled }}, {{ job.blocked }})
    order by array_position((select ids from ranked), id)
    limit %(batch)s::bigint
    for no key update skip locked
),
let_through as (
    update pgbroker.job
    set {{ unpark }}, max_attempts = least(max_attempts + 1, 1000)
    where id = any (array(select id from chosen))
    returning id, queue_id
)
select let_through.id, (select name from pgbroker.queue where queue.id = let_through.queue_id)
from let_through
order by 1
