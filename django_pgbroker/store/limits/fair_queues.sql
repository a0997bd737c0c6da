-- The SQL for fair_queues.py: mark queues as fair, and keep their jobs in the index of fair claims.


-- name: set_fair_queues
-- purpose: store which of the declared queues are fair
-- params:  queues text[] (all declared ones), fair text[]
-- returns: the id of each queue that has become fair
-- locks:   the rows of the queues that change
-- index:   queue_name_key
with changed as (
    update pgbroker.queue
    set is_fair = not is_fair
    where name = any (%(queues)s::text[]) and is_fair <> (name = any (%(fair)s::text[]))
    returning id, is_fair
)
select id from changed where is_fair;


-- name: index_fair_jobs
-- purpose: add the jobs that a queue had before it became fair to the index of fair claims, one range of IDs at a time
-- params:  queue_ids bigint[], after bigint, batch bigint
-- returns: the last id of the range; null at the end
-- locks:   job rows, skipping locked rows
-- index:   job_pkey
with seen as materialized (
    select id from pgbroker.job where id > %(after)s::bigint order by id limit %(batch)s::bigint
),
indexed as (
    update pgbroker.job
    set fair_tenant_id = tenant_id
    where id = any (
        array(
            select id
            from pgbroker.job
            where id = any (array(select id from seen)) and queue_id = any (%(queue_ids)s::bigint[]) and fair_tenant_id is null
            for no key update skip locked
        )
    )
)
select max(id) from seen;


-- name: index_fair_heads
-- purpose: index the jobs at the head of each fair queue that were enqueued while it was becoming fair
-- params:  batch bigint (pending jobs scanned per queue)
-- returns: queue name, count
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
select (select name from pgbroker.queue where queue.id = queue_id), count(*) from indexed group by queue_id;
