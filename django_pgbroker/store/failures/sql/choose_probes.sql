-- purpose: choose jobs that try whether what a breaker guards works again, and make them pending; it costs them nothing
-- params:  breaker_id bigint, queue_id bigint (what it guards; or null), job_type_ids bigint[] (likewise, may be empty),
--          batch bigint, head bigint (rows looked at), excluded bigint[] (ids of jobs)
-- returns: id, queue name
-- moves:   parked -> pending
-- locks:   job rows, skipping rows that others hold
-- index:   job_parked, job_claim, job_pkey
-- Only jobs that a live worker would claim: of a type that it knows, in a queue that it serves and that is not paused, and
-- that no other open breaker guards. What another half-open one guards comes last, unless it names that very job: so those
-- that guard the same jobs agree on one. After a probe that nobody took it is the next queue's turn.
-- What waits for a guarded type is parked: the oldest are looked at, and those after some random moment, so that jobs that
-- nobody would claim do not hide the others for long. A probe that fails has spent an attempt in vain, so it gets one more;
-- those with fewest attempts come first, so that a job that fails whatever the service does is not tried again and again.
-- What a quarantine of its type has parked counts too once that is over: nothing else wakes it behind a tripped breaker.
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
