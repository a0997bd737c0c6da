-- purpose: read the busiest keys of each limit: those with the most parked jobs, then those with the most running jobs
-- params:  ids bigint[], shown int (keys for each limit), most_keys int, most_parked int
-- returns: limit_id, its keys, its parked jobs, whether those are all; key, tenant, running, room, parked
-- moves:
-- locks:   none
-- index:   limit_key_limit, job_parked
-- The more keys a limit has, the fewer parked jobs are counted on each to rank them. The shown keys are counted again.
select
    wanted.id, total.keys, busiest.all_parked, not busiest.is_capped and total.keys <= %(most_keys)s::int,
    busiest.key, (select name from pgbroker.tenant where tenant.id = busiest.tenant_id),
    cardinality(usage.job_ids), usage.room,
    (
        select count(*) from (
            select from pgbroker.job where state = {{ job.parked }} and parked_on = busiest.id
            order by claim_order limit %(most_parked)s::int + 1
        ) as parked
    )
from unnest(%(ids)s::bigint[]) as wanted (id)
cross join lateral (
    select count(*) as keys, least(greatest(500000 / (count(*) + 1), 10), %(most_parked)s::int + 1) as cap
    from (select from pgbroker.limit_key where limit_id = wanted.id limit %(most_keys)s::int + 1) as keys
) as total
cross join lateral (
    select id, key, tenant_id, (sum(parked) over ())::bigint as all_parked, bool_or(parked = total.cap) over () as is_capped
    from (select * from pgbroker.limit_key where limit_id = wanted.id limit %(most_keys)s::int + 1) as candidate
    cross join lateral (
        select count(*) as parked from (
            select from pgbroker.job where state = {{ job.parked }} and parked_on = candidate.id
            order by claim_order limit total.cap
        ) as parked
    ) as counted
    order by parked desc, cardinality(job_ids) desc, used_at desc, id
    limit %(shown)s::int
) as busiest
cross join lateral (
    {{ key_usage(limit_key.id = busiest.id) }}
    offset 0
) as usage
