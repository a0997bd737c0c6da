-- The CTE `sample`: bounded counts and the oldest pending time of the queues in the CTE `stale`.
-- A count that reaches the bound means "at least". Pending and scheduled rows are counted queue by queue. Running,
-- blocked and parked ones have no index by queue: the first rows of all queues together are counted, up to the bound.
-- The age is that of the oldest row among the head of the claim order: exact while a queue uses one priority, else off
-- by the ageing of the priorities in use at most, because that order lets nothing wait longer.
-- Each scan has two limits, because pages run this without a worker's planner settings. The planner can't evaluate the
-- inner one, so it walks the index even if it expects few rows. The outer one keeps the estimate too low for JIT.
spread as materialized (
    select queue_id,
           count(*) filter (where state = {{ job.running }}) as running,
           count(*) filter (where state = {{ job.blocked }}) as blocked,
           count(*) filter (where state = {{ job.parked }}) as parked
    from (
        (select * from (select queue_id, state from pgbroker.job where state = {{ job.running }} order by id
            limit (select %(bound)s::bigint)) as walked limit %(bound)s::bigint)
        union all
        (select * from (select queue_id, state from pgbroker.job where state = {{ job.blocked }} order by id
            limit (select %(bound)s::bigint)) as walked limit %(bound)s::bigint)
        union all
        (select * from (select queue_id, state from pgbroker.job where state = {{ job.parked }} order by parked_on, claim_order, id
            limit (select %(bound)s::bigint)) as walked limit %(bound)s::bigint)
    ) as seen
    where exists (select 1 from stale)
    group by queue_id
),
sample as materialized (
    select stale.id, pending.count as pending, scheduled.count as scheduled, head.oldest,
           coalesce(spread.running, 0) as running, coalesce(spread.blocked, 0) as blocked,
           coalesce(spread.parked, 0) as parked
    from stale
    cross join lateral (
        select count(*)
        from (select * from (select 1 from pgbroker.job where queue_id = stale.id and state = {{ job.pending }} order by claim_order
            limit (select %(bound)s::bigint)) as walked limit %(bound)s::bigint) as r
    ) as pending
    cross join lateral (
        select count(*)
        from (select * from (select 1 from pgbroker.job where queue_id = stale.id and state = {{ job.scheduled }} order by available_at
            limit (select %(bound)s::bigint)) as walked limit %(bound)s::bigint) as r
    ) as scheduled
    cross join lateral (
        select min(available_at) as oldest
        from (
            select available_at
            from (
                select available_at
                from pgbroker.job
                where queue_id = stale.id and state = {{ job.pending }}
                order by claim_order
                limit (select %(head)s::bigint)
            ) as walked
            limit %(head)s::bigint
        ) as r
    ) as head
    left join spread on spread.queue_id = stale.id
)
