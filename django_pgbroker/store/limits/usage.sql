-- The SQL for usage.py: read limits and the usage of their keys, for operators.


-- name: find_limits
-- purpose: read the limits that have one name
-- params:  name text
-- returns: id, scope, target_id, whether an operator has set it, kind, maximum, per_seconds, burst
-- index:   job_limit_name_key
select id, scope, target_id, overridden_at is not null, kind, maximum, per_seconds, burst
from pgbroker.job_limit
where name = %(name)s::text
order by kind;


-- name: find_limit_targets
-- purpose: list the names that a limit can be set on, to suggest one
-- params:  most int (of each kind)
-- returns: name
(select name from pgbroker.job_limit limit %(most)s::int)
union (select name from pgbroker.job_type limit %(most)s::int)
union (select 'queue:' || name from pgbroker.queue limit %(most)s::int)
union (select 'tenant:' || name from pgbroker.tenant limit %(most)s::int);


-- name: find_limit_usage
-- purpose: read the busiest keys of each limit: paused ones, then those with the most parked jobs, then the most running jobs
-- params:  ids bigint[], shown int (keys for each limit), most_keys int, most_parked int
-- returns: limit_id, its keys, its parked jobs, whether those are all; key, tenant, running, room, parked, the seconds
--          until a pause ends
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
    ),
    date_part('epoch', usage.paused_until - pgbroker.clock())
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
    order by (paused_until > pgbroker.clock()) is true desc, parked desc, cardinality(job_ids) desc, used_at desc, id
    limit %(shown)s::int
) as busiest
cross join lateral (
    {{ key_usage(array[busiest.id], true) }}
    offset 0
) as usage;


-- name: find_job_limits
-- purpose: read the limits and the sequence that apply to one job, with the usage of its keys
-- params:  id bigint, most_parked int
-- returns: whether the job is parked on the key, limit_id, key, tenant, running, room, the tokens that the job needs,
--          tokens per second, the parked jobs ahead of it, and for a sequence the job that it waits for,
--          the seconds until a pause ends
-- index:   job_pkey, job_parked, job_sequence
-- The usage is null if no worker has needed the key yet.
select
    coalesce(own.parked_on = job_key.key_id, false), job_key.limit_id, left(job_key.key, 200),
    (select name from pgbroker.tenant where tenant.id = job_key.tenant_id),
    coalesce(cardinality(usage.job_ids), 0), usage.room, least(job_key.cost, usage.burst), usage.rate,
    (
        select count(*) from (
            select from pgbroker.job
            where state = {{ job.parked }} and parked_on = job_key.key_id and (claim_order, id) < (own.claim_order, own.id)
            order by claim_order limit %(most_parked)s::int + 1
        ) as ahead
    ),
    case when job_key.limit_id is null then coalesce(nullif(usage.head_id, own.id), nullif(usage.job_ids[1], own.id)) end,
    date_part('epoch', usage.paused_until - pgbroker.clock())
from (
    {{ job_keys(array[%(id)s::bigint]) }}
    offset 0
) as job_key
cross join lateral (
    select id, parked_on, claim_order from pgbroker.job where id = job_key.job_id offset 0
) as own
left join lateral (
    {{ key_usage(array[job_key.key_id], true) }}
    offset 0
) as usage on true
order by job_key.limit_id;
