-- purpose: recalculate claim_order from a queue's ageing, for its jobs among the next live jobs by ID
-- params:  queue text, after bigint (the ID to start after), batch bigint (jobs to scan, from any queue)
-- returns: the last ID scanned (or null), the number of jobs out of order, and the number moved; the others were locked
--          or have finished
-- moves:
-- locks:   job rows, skipping locked rows
-- index:   job_pkey
with seen as materialized (
    select job.id, own.id is not null
        and claim_order <> {{ front_of_queue }}
        and claim_order <> {{ claim_order(available_at, priority, own.ageing_seconds) }} as is_astray
    from (
        select id, queue_id, claim_order, available_at, priority
        from pgbroker.job
        where id > %(after)s::bigint
        order by id
        limit %(batch)s::bigint
    ) as job
    left join (select id, ageing_seconds from pgbroker.queue where name = %(queue)s) as own on own.id = job.queue_id
),
held as materialized (
    select id
    from pgbroker.job
    where id = any (array(select id from seen where is_astray))
    for no key update skip locked
),
moved as (
    update pgbroker.job as job
    set claim_order = {{ claim_order(available_at, priority, {{ queue_ageing }}) }}
    where id = any (array(select id from held))
    returning id
)
select
    (select max(id) from seen),
    (select count(*) from seen where is_astray),
    (select count(*) from moved);
