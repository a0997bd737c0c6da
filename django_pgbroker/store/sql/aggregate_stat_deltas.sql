-- purpose: move rows of stat_delta to stat_total; the caller holds the maintenance task's lock
-- params:  batch bigint
-- returns: count (rows moved)
-- moves:
-- locks:   stat_delta and stat_total rows
-- index:   stat_delta_pkey, stat_total_pkey
with taken as (
    delete from pgbroker.stat_delta
    where id = any (array(select id from pgbroker.stat_delta order by id limit %(batch)s::bigint))
    returning queue_id, job_type_id, 'state' as measure, state as bucket, jobs, 0 as microseconds
),
totalled as (
    {{ add_to_totals(taken) }}
)
select count(*) from taken
