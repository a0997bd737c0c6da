-- purpose: index the jobs at the head of each fair queue that were enqueued while it was becoming fair
-- params:  batch bigint (pending jobs scanned per queue)
-- returns: queue name, count
-- moves:
-- locks:   job rows, skipping locked rows
-- index:   job_claim
with missed as materialized (
    select head.id
    from pgbroker.queue
    cross join lateral (
        select id, fair_tenant_id
        from pgbroker.job
        where queue_id = queue.id and state = {{ job.pending }}
        order by claim_order, id
        limit %(batch)s::bigint
    ) as head
    where is_fair and fair_tenant_id is null
),
indexed as (
    update pgbroker.job
    set fair_tenant_id = tenant_id
    where id = any (array(select id from pgbroker.job where id = any (array(select id from missed)) for no key update skip locked))
    returning queue_id
)
select (select name from pgbroker.queue where queue.id = queue_id), count(*) from indexed group by queue_id
