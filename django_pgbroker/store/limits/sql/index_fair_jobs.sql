-- purpose: add the jobs that a queue had before it became fair to the index of fair claims, one range of IDs at a time
-- params:  queue_ids bigint[], after bigint, batch bigint
-- returns: the last id of the range; null at the end
-- moves:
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
select max(id) from seen
