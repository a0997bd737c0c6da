-- purpose: list the next keys that have parked jobs
-- params:  after bigint, batch bigint
-- returns: their IDs in order, the IDs of those that have room for a parked job, and of the limits among these that no
--          claim has used for two seconds
-- moves:
-- locks:   none
-- index:   job_parked
with recursive waited_for (id) as (
    select %(after)s::bigint
    union all
    select (
        select parked_on
        from pgbroker.job
        where state = {{ job.parked }} and parked_on > waited_for.id
        order by parked_on
        limit 1
    )
    from waited_for
    where id is not null
),
seen as materialized (
    select id from waited_for where id > %(after)s::bigint limit %(batch)s::bigint
)
select
    array(select id from seen),
    coalesce(array_agg(id), '{}'),
    coalesce(array_agg(id) filter (where not is_sequence and used_at < pgbroker.clock() - interval '2 seconds'), '{}')
from (
    {{ key_usage(limit_key.id = any (array(select id from seen))) }}
) as usage
where room >= next_cost
  and (not is_sequence or (select parked_on from pgbroker.job where job.id = head_id) = usage.id)
